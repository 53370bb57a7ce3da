"""The advice for a call that has missed a file, with the exceptions that real libraries raise."""

import os
import subprocess
from importlib import import_module
from pathlib import Path

import pytest

from tasksprint.executor.files import missing
from tasksprint.trees.scope import Scope

FOR_OUTPUTS = "write there, name it in outputs="


@pytest.fixture
def advice(tmp_path, monkeypatch):
    """Return a function that runs a call in an empty directory, and returns the script's advice for its exception."""
    script, worker = tmp_path / "script", tmp_path / f"jobs/1/work-0/root{tmp_path}/script"
    for folder in (script / "my data", script / "data", script / "thumbs", worker):
        folder.mkdir(parents=True)
    for name in ("my data/a b.csv", "data/a.csv", "../outside.csv", ".env", "data/.env"):
        (script / name).touch()

    def run(call, files=()):
        monkeypatch.chdir(worker)
        with pytest.raises(Exception) as raised:
            call()
        monkeypatch.chdir(script)
        sent = None if files is None else [str(script / each) for each in files]
        return missing.advice(raised.value, Scope(str(script), [str(script)], sent))

    return run


def wrapped(path):
    try:
        os.stat(path)
    except OSError as error:
        raise RuntimeError("bad configuration") from error


def checked(path):
    raise ValueError(f"The image '{path}' does not exist.")


def asserted(path):
    raise AssertionError(path)


READERS = [open, asserted, lambda path: Path(path).resolve().read_text(), wrapped, checked]
READERS += [lambda path: import_module("numpy").loadtxt(path), lambda path: import_module("numpy").load(path)]


@pytest.mark.parametrize("read", READERS)
@pytest.mark.parametrize("path", ["data/a.csv", "./data/a.csv", "my data/a b.csv"])
def test_the_advice_has_the_files_to_write(advice, read, path):
    assert f"files=['thumbs', {Path(path).parts[0]!r}]" in advice(lambda: read(path), ["thumbs"])


@pytest.mark.integration
@pytest.mark.parametrize(("module", "name"), [("pandas", "read_csv"), ("pyarrow.csv", "read_csv")])
def test_the_errors_of_other_libraries(advice, module, name):
    read = getattr(pytest.importorskip(module), name)
    assert "files=['data']" in advice(lambda: read("data/a.csv"))


def test_a_missing_directory_for_a_new_file_leads_to_outputs(advice):
    assert FOR_OUTPUTS in advice(lambda: Path("thumbs/a.png").touch())


@pytest.mark.parametrize("name", ["../outside.csv", ".env", "data/.env"])
def test_what_the_default_leaves_behind_is_added_to_the_directory(advice, tmp_path, name):
    shown = name.replace("..", str(tmp_path))
    assert f"files=['.', {shown!r}]" in advice(lambda: os.stat(name), None)


@pytest.mark.parametrize(
    "call", [lambda: os.stat("nowhere.csv"), lambda: int("data/a.csv"), lambda: checked("nothing")]
)
def test_other_errors_get_no_advice(advice, call):
    assert advice(call) == ""


def test_a_file_that_was_sent_is_not_blamed(advice):
    assert advice(lambda: asserted("data/a.csv"), ["data"]) == ""


@pytest.mark.parametrize("command", [["sort", "data/a.csv", "-o", "thumbs/a"], "sort data/a.csv > thumbs/a"])
def test_the_words_of_a_failed_command_are_tried(advice, command):
    def run():
        subprocess.run(command, shell=isinstance(command, str), check=True, capture_output=True)

    assert "files=['data']" in advice(run)
    assert FOR_OUTPUTS in advice(run, ["data"])


@pytest.mark.integration
def test_pandas_names_only_the_directory_of_a_new_file(advice):
    assert FOR_OUTPUTS in advice(lambda: pytest.importorskip("pandas").DataFrame().to_csv("thumbs/a.csv"))
