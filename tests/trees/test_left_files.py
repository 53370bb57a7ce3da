"""A file that a call leaves outside its copy is an error if the script would look for it on its own machine."""

import os
import shutil
import subprocess
import tempfile
from functools import partial
from pathlib import Path

import pytest
from tests.trees.two_sides import Worker, in_child

from tasksprint.trees.delivery import Refused


def by_python(folder):
    os.makedirs(f"{folder}/parts", exist_ok=True)
    Path(folder, "parts/a").write_text("1")


def by_program(folder):
    subprocess.run(f"mkdir -p {folder}; touch {folder}/a", shell=True, check=True)


def as_scratch(folder):
    by_python(folder)
    os.remove(f"{folder}/parts/a")


def on_other_machine(script, worker, call, folder):
    """Run a call twice while the directory is missing, and apply the second change once it is back."""
    os.rename(folder, aside := f"{folder}-aside")
    changes = [worker.run(call)[1] for _ in range(2)]
    shutil.rmtree(folder)
    os.rename(aside, folder)
    script.apply(changes[1])


@pytest.fixture
def given(tmp_path):
    (tmp_path / "given").mkdir()
    return tmp_path / "given"


@pytest.mark.parametrize("call", [by_python, by_program])
@pytest.mark.parametrize("inner", ["", "/new"])
@in_child
def test_a_file_in_a_directory_that_the_call_was_given_is_an_error(new_script, given, call, inner):
    worker, call = Worker(script := new_script()), partial(call, f"{given}{inner}")
    with pytest.raises(Refused, match=rf"has written '{given}/.*a' on its own machine.* name '{given}' in outputs="):
        on_other_machine(script, worker, call, given)
    _, change = worker.run(call)  # A machine may share the directory,
    subprocess.run(["find", given, "-type", "f", "-delete"], check=True)  # and the file may be gone by now.
    script.apply(change)


@in_child
def test_scratch_files_and_the_directories_of_machines_are_none(new_script, given):
    worker = Worker(script := new_script())
    on_other_machine(script, worker, partial(as_scratch, given), given)
    on_other_machine(script, worker, lambda: by_python(script.folder / "given"), given)  # Nothing has named it.
    _, change = worker.run(partial(by_python, only_there := script.folder / "scratch"))
    shutil.rmtree(only_there)
    script.apply(change)
    assert worker.run(partial(by_python, script.folder / "machine/journals"))[1] == b""


@in_child
def test_a_temporary_file_is_an_error_only_if_the_call_returns_its_name(new_script):
    worker = Worker(script := new_script())
    scratch, change = worker.run(lambda: tempfile.mkstemp()[1].encode())
    os.remove(scratch)
    assert change == b""
    value, change = worker.run(lambda: {"part": Path(tempfile.mkstemp()[1])})
    script.apply(change)  # The machines share their temporary directory.
    value["part"].unlink()
    with pytest.raises(Refused, match="on its own machine.* return its contents"):
        script.apply(change)
