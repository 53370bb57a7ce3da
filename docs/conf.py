"""How Sphinx makes the site: `make docs`.

The source folder is the whole project and not this one, so that links from a page to an example, to SECURITY.md or to a
file of the code lead to the same place here and where the repository is read.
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
suppress_warnings = ["myst.header"]  # a page may begin a section below a smaller heading
nitpicky = True
nitpick_ignore_regex = [("py:.*", r".*")]  # types of the standard library: their pages are on another host

default_role = "literal"  # docstrings write `name`, as Markdown does
autodoc_member_order = "bysource"
autodoc_typehints = "none"  # the signature's arguments say what they are in the text

html_theme = "furo"
html_title = "TaskSprint"
html_additional_pages = {"index": "to_the_first_page.html"}
html_copy_source = False
html_show_sourcelink = False
copybutton_exclude = ".linenos, .gp, .go"
copybutton_prompt_text = r"[a-e]?\$ "
copybutton_prompt_is_regexp = True


def with_every_page(app, page, source):
    """A page that the first one does not name is in the menu, too."""
    if page == root_doc:
        named = {posixpath.normpath(f"docs/{line}") for line in source[0].splitlines()}
        others = sorted(each for each in app.env.found_docs if each != root_doc and each not in named)
        lines = ["", "```{toctree}", ":hidden:", ":caption: More", "", *(f"/{each}" for each in others), "```", ""]
        source[0] += "\n".join(lines) if others else ""


def as_written(app, context, lines):
    """Help texts are plain: `*.png` is no emphasis."""
    lines[:] = [line if line.startswith(".. ") else re.sub(r"([*|])", r"\\\1", line) for line in lines]


def setup(app):
    app.connect("source-read", with_every_page)
    for part in ("description", "options", "arguments"):
        app.connect(f"sphinx-click-process-{part}", as_written)
