"""Rewrites a page of a package index so that its links reveal nothing but the names of its files.

See https://packaging.python.org/en/latest/specifications/simple-repository-api/.
"""

import html
import json
from html.parser import HTMLParser
from typing import NamedTuple
from urllib.parse import quote, unquote, urljoin, urlsplit

JSON = "application/vnd.pypi.simple.v1+json"
ACCEPTED = f"{JSON}, text/html;q=0.5"


class Page(NamedTuple):
    kind: str  # Its content type.
    text: str  # Its links are relative.
    files: dict[str, str]  # The URL of each file, by name.


def rewritten(url: str, kind: str, text: str) -> Page:
    """Rewrite the page at `url`. Raises ValueError, LookupError or TypeError if it is malformed."""
    files: dict[str, str] = {}

    def relative(link: str) -> str:
        parts = urlsplit(link)
        files[name := unquote(parts.path.rpartition("/")[2])] = link
        return f"./{quote(name, safe='+!')}" + (parts.fragment and f"#{parts.fragment}")

    if kind == JSON:
        page = json.loads(text)
        listed = [each | {"url": relative(urljoin(url, each["url"])), "provenance": None} for each in page["files"]]
        return Page(JSON, json.dumps(page | {"files": listed}), files)
    (parser := _Anchors(url)).feed(text)
    tags = (attributes | {"href": relative(link)} for link, attributes in parser.found)
    lines = ("<a " + " ".join(f'{name}="{html.escape(it)}"' for name, it in tag.items()) + "></a>" for tag in tags)
    return Page("text/html", "<!DOCTYPE html>\n" + "\n".join(lines), files)


class _Anchors(HTMLParser):
    def __init__(self, base: str) -> None:
        super().__init__()
        self._base = base
        self.found: list[tuple[str, dict[str, str]]] = []  # The URL of each link, and what the page says about it.

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if not (link := dict(attrs).get("href")):
            return
        if tag == "base":
            self._base = urljoin(self._base, link)
        elif tag == "a":
            facts = {name: it or "" for name, it in attrs if name.startswith("data-") and name != "data-provenance"}
            self.found.append((urljoin(self._base, link), facts))
