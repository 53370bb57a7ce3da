"""Files that a call leaves in its machine's namesake of the script's temporary directory are an error."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from tests.trees.two_sides import Worker, in_child

from tasksprint.trees.delivery import Refused


def by_python(folder):
    os.makedirs(f"{folder}/parts", exist_ok=True)
    Path(folder, "parts/a").write_text("1")


def by_program(folder):
    Path(folder).mkdir(exist_ok=True)
    subprocess.run(["touch", f"{folder}/a"], check=True)


def as_scratch(folder):
    by_python(folder)
    os.remove(f"{folder}/parts/a")


def on_other_machine(script, worker, call, folder):
    """Run a call twice while the directory is missing, and apply the second change once it is back."""
    os.rename(folder, aside := f"{folder}-aside")
    changes = [worker.run(lambda: call(folder))[1] for _ in range(2)]
    shutil.rmtree(folder)
    os.rename(aside, folder)
    script.apply(changes[1])


@pytest.mark.parametrize("call", [by_python, by_program])
@in_child
def test_a_file_that_the_script_will_not_find_is_an_error(new_script, call):
    worker = Worker(script := new_script())
    with tempfile.TemporaryDirectory() as folder:
        with pytest.raises(Refused, match=rf"has written '{folder}/.*a' on its own machine.* outputs="):
            on_other_machine(script, worker, call, folder)
        _, change = worker.run(lambda: call(folder))  # A machine may share the directory,
        subprocess.run(["find", folder, "-type", "f", "-delete"], check=True)  # and the file may be gone by now.
        script.apply(change)


@in_child
def test_scratch_files_and_the_directories_of_machines_are_none(new_script):
    worker = Worker(script := new_script())
    with tempfile.TemporaryDirectory() as folder:
        on_other_machine(script, worker, as_scratch, folder)
        os.chmod(folder, 0o755)  # This is no longer a directory of `mkdtemp`, but a cache that each machine has.
        on_other_machine(script, worker, by_python, folder)

    def in_own_directory():
        by_python(own := tempfile.mkdtemp(dir=script.folder))
        return own

    assert worker.run(in_own_directory)[1] == b""
    assert worker.run(lambda: by_python(script.folder / "machine/journals"))[1] == b""
