"""Links between the pages, and the names of pages in the code, lead somewhere."""

import re
from pathlib import Path

import pytest
from tests.documents.blocks import FENCED

PROJECT = Path(__file__).resolve().parents[2]
PATTERNS = ("*.md", "docs/**/*.md", "examples/*/README.md", "nodes/*/README.md")
PAGES = sorted(page for pattern in PATTERNS for page in PROJECT.glob(pattern))


def prose(page):
    return FENCED.sub("", page.read_text())


def anchors(page):
    headings = re.findall(r"^#+ (.*)", prose(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def exists(target, anchor):
    return target.exists() and (not anchor or anchor in anchors(target))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(PROJECT)))
def test_the_links_of_a_page_lead_somewhere(page):
    links = re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", prose(page))
    assert [(name, anchor) for name, anchor in links if not exists(page.parent / (name or page.name), anchor)] == []


def test_the_pages_that_the_code_names_exist():
    code = "\n".join(path.read_text() for path in (PROJECT / "src").rglob("*.py"))
    names = set(re.findall(r"docs/([\w/-]+)\.md", code))
    assert [name for name in names if not (PROJECT / "docs" / f"{name}.md").exists()] == []


def test_the_table_of_contents_lists_every_page_under_its_title():
    index = PROJECT / "docs" / "index.md"
    listed = set(re.findall(r"^\| \[(.+?)\]\(([\w/-]+\.md)\)", index.read_text(), re.MULTILINE))
    pages = set(index.parent.rglob("*.md")) - {index}
    assert listed == {(page.read_text().splitlines()[0][2:], str(page.relative_to(index.parent))) for page in pages}


def test_the_readme_links_to_every_page():
    linked = set(re.findall(r"\]\((docs/[\w/-]+\.md)", prose(PROJECT / "README.md")))
    assert linked == {str(page.relative_to(PROJECT)) for page in PROJECT.glob("docs/**/*.md")}
