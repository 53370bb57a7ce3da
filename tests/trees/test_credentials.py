"""A call that uses a credential file which stays behind raises. An import that the script has made need not."""

import os
import shutil
import subprocess
from functools import cache
from pathlib import Path

import pytest
from tests.trees.two_sides import Worker, in_child, write

FILES = {".env": "70", "backend/.env": "70", "backend/.aws/key": "70", "backend/.git/HEAD": "x", "backend/a.csv": "1"}


def limit(path="backend/.env"):
    return Path(path).read_text() if os.path.isfile(path) else "10"


def load_dotenv():
    return limit()


@cache
def get_settings():
    return {"limit": limit()}


@pytest.fixture
def script(new_script):
    write(".", FILES)
    return new_script()


@pytest.mark.parametrize("may_mount", [False, True])
@pytest.mark.parametrize("path", [".env", "backend/.env", "backend/.aws/key"])
@in_child
def test_a_reader_that_would_take_a_default_raises(script, path, may_mount):
    worker = Worker(script, may_mount=may_mount)
    for read in limit, lambda path: subprocess.run(["cat", path], capture_output=True, check=False):
        with pytest.raises(RuntimeError, match=rf"does not have '{path}', because credentials .* files="):
            worker.call(lambda read=read: read(path))
    assert worker.call(lambda: [each.read_text() for each in Path().rglob("*.csv")]) == ["1"]


@in_child
def test_a_call_may_delete_their_directory(script):
    shutil.rmtree("backend/.git")
    Worker(script).call(lambda: shutil.rmtree("backend"))
    assert not (script.here / "backend").exists()


def imported(worker, code, *, is_mirrored):
    def call():
        with worker.copy.sparing(is_mirrored=is_mirrored):
            return code()

    return worker.call(call)


@in_child
def test_an_import_does_without_the_file_only_if_its_values_come_from_the_script(script):
    worker = Worker(script)
    assert imported(worker, load_dotenv, is_mirrored=False) == imported(worker, limit, is_mirrored=True) == "10"
    with pytest.raises(RuntimeError, match="credentials"):
        imported(worker, limit, is_mirrored=False)


@in_child
def test_a_cached_result_of_an_import_stays_only_if_a_module_holds_it(script):
    imported(worker := Worker(script), get_settings, is_mirrored=True)
    with pytest.raises(RuntimeError, match="credentials"):
        worker.call(get_settings)
    imported(worker, lambda: globals().update(settings=get_settings()), is_mirrored=True)
    assert worker.call(get_settings) is globals()["settings"]
