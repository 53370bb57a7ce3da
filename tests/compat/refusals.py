"""List the `raise` statements whose message the previous release lacks: `python -m tests.compat.refusals [VERSION]`."""

from __future__ import annotations

import ast
import sys
import tempfile
from pathlib import Path

from tests.compat.releases import HERE, PREVIOUS, checkout


def refusals(project: Path) -> dict[str, str]:
    """Return a description of each statement, by the constant text of its message, which survives a move."""
    found = {}
    for path in sorted(project.glob("src/tasksprint/**/*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Raise) and isinstance(node.exc, ast.Call):
                text = "".join(str(each.value) for each in ast.walk(node.exc) if isinstance(each, ast.Constant))
                source = ast.unparse(node.exc)
                found[text or source] = f"{path.relative_to(project)}:{node.lineno}: {source}"
    return found


def main(version: str = PREVIOUS) -> None:
    with tempfile.TemporaryDirectory() as folder:
        old = refusals(checkout(version, Path(folder)))
    print(*(line for text, line in refusals(HERE.parents[1]).items() if text not in old), sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
