"""The Sphinx configuration for `make docs`.

The source directory is the project root, so that links to examples, SECURITY.md and source files work both on the site
and in the repository.
"""

import posixpath
import re

import tasksprint

project = "TaskSprint"
author = copyright = "The TaskSprint authors"
release = version = tasksprint.__version__

extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon", "sphinx_click", "sphinx_copybutton"]
root_doc = "docs/index"
include_patterns = ["*.md", "docs/**.md", "examples/**/README.md", "nodes/**/README.md"]
exclude_patterns = ["README.md", ".*", "bench", "build", "dist", "src", "tests", "**/node_modules"]
templates_path = ["_templates"]

myst_enable_extensions = ["colon_fence"]
myst_heading_anchors = 4
suppress_warnings = ["myst.header"]  # Pages may skip heading levels.
nitpicky = True
# References to standard library types cannot be resolved, because the build does not contact other hosts.
nitpick_ignore_regex = [("py:.*", r".*")]

default_role = "literal"  # Docstrings use single backticks for code, as Markdown does.
autodoc_member_order = "bysource"
autodoc_typehints = "none"  # The docstrings describe the parameters.

html_theme = "furo"
html_title = "TaskSprint"
html_additional_pages = {"index": "to_the_first_page.html"}
html_copy_source = False
html_show_sourcelink = False
copybutton_exclude = ".linenos, .gp, .go"
copybutton_prompt_text = r"[a-e]?\$ "
copybutton_prompt_is_regexp = True


def add_menu(app, page, source):
    """Build the menu from the table in the index. The pages that it does not list go into a final section."""
    if page != root_doc:
        return
    _, *parts = re.split(r"^\| \*\*(.+)\*\* \|", source[0], flags=re.MULTILINE)
    sections = {
        caption: [posixpath.normpath(f"docs/{name}") for name in re.findall(r"\]\((\S+)\.md\)", rows)]
        for caption, rows in zip(parts[::2], parts[1::2], strict=True)
    }
    sections["More"] = sorted(app.env.found_docs.difference([root_doc], *sections.values()))
    for caption, pages in sections.items():
        lines = ["", "```{toctree}", ":hidden:", f":caption: {caption}", "", *(f"/{each}" for each in pages), "```", ""]
        source[0] += "\n".join(lines) if pages else ""


def escape_markup(app, context, lines):
    """Escape `*` and `|` in help texts, so that `*.png` is not parsed as emphasis."""
    lines[:] = [line if line.startswith(".. ") else re.sub(r"([*|])", r"\\\1", line) for line in lines]


def setup(app):
    app.connect("source-read", add_menu)
    for part in ("description", "options", "arguments"):
        app.connect(f"sphinx-click-process-{part}", escape_markup)
