"""The examples print their expected output."""

import json
import re
import shlex
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
from tests.documents.user import run

PROJECT = Path(__file__).resolve().parents[2]
EXAMPLES = sorted(path.parent.name for path in PROJECT.glob("examples/*/expected.txt"))

pytestmark = pytest.mark.integration


def first_command(document):
    """Return the arguments of the first `tasksprint run` command in a document's shell blocks."""
    found = re.search(r"```sh\n(?:.*/)?tasksprint (run .*)\n", document)
    assert found, "the document shows no command"
    return shlex.split(found[1])


@pytest.mark.slow
@pytest.mark.parametrize(
    "extra",
    [pytest.param([], marks=pytest.mark.slow), ["--clients", "2", "--slots", "1", "--replicas", "3"]],
    ids=["1 client", "2 clients"],
)
@pytest.mark.parametrize("name", EXAMPLES)
def test_an_example_prints_its_expected_output(name, extra, tmp_path, home):
    words = first_command((PROJECT / "examples" / name / "README.md").read_text())
    words = [str(PROJECT / word) if word.startswith("examples/") else word for word in words]
    output = run(["tasksprint", *words, *extra, "--output", str(tmp_path / "out")], tmp_path, home)
    assert output == (PROJECT / "examples" / name / "expected.txt").read_text()


@pytest.mark.slow  # The tests of the Executor cover what it shows.
def test_the_notebook_prints_its_stored_output(tmp_path, home, monkeypatch):
    """Run the cells as one script. An Executor treats `__main__` of a script and of a notebook alike."""
    cells = json.loads((PROJECT / "examples" / "scan" / "scan.ipynb").read_text())["cells"]
    code = [cell for cell in cells if cell["cell_type"] == "code"]
    # The plot is the last call, so leaving it out does not change the numbers of the other calls.
    if find_spec("matplotlib") is None:
        code = [cell for cell in code if "import matplotlib" not in "".join(cell["source"])]
    shown = "".join(text for cell in code for output in cell["outputs"] for text in output.get("text", ()))
    (tmp_path / "program.py").write_text("\n\n".join("".join(cell["source"]) for cell in code))
    monkeypatch.setenv("MPLBACKEND", "agg")
    assert run([sys.executable, "program.py"], tmp_path, home) == shown
