"""A call that uses a credential file which stays behind raises. An import that the script has made need not."""

import importlib
import os
import subprocess
import sys
from contextlib import suppress

import pytest
from tests.trees.two_sides import Worker, in_child, write

SETTINGS = """
import functools, os
def limit():
    return open("backend/.env").read() if os.path.isfile("backend/.env") else "10"
get_settings = functools.cache(lambda: {"limit": limit()})
"""


@pytest.fixture
def imported(new_script):
    def imported(text, *, is_mirrored):
        def call():
            sys.path.insert(0, os.getcwd())
            with worker.copy.sparing(is_mirrored=is_mirrored):
                return importlib.import_module("settings")

        write(".", {"backend/.env": "70", "settings.py": SETTINGS + text})
        return (worker := Worker(new_script())), worker.call(call)

    return imported


@pytest.mark.parametrize(("text", "is_mirrored"), [("LIMIT = limit()", True), ("load_dotenv = limit; limit()", False)])
@in_child
def test_an_import_does_without_the_file_if_its_values_come_from_the_script(imported, text, is_mirrored):
    worker, module = imported(text, is_mirrored=is_mirrored)
    assert worker.call(int) == 0
    with pytest.raises(RuntimeError, match=r"does not have 'backend/\.env'.* files="):
        worker.call(module.limit)


@in_child
def test_with_the_mirror_that_holds_for_any_file(imported):
    write(".", {"../rate": "2"})
    assert imported("HAS_RATE = os.path.exists('../rate')", is_mirrored=True)[0].call(int) == 0


@in_child
def test_an_import_that_raises_for_lack_of_a_file_names_it(imported):
    write(".", {"../rate": "2"})
    with pytest.raises(RuntimeError, match=r"does not have '.*rate'"):
        imported("open('../rate')", is_mirrored=True)


@in_child
def test_so_does_one_that_raises_for_lack_of_a_program(new_script):
    worker = Worker(new_script())

    def call():
        with suppress(FileNotFoundError), worker.copy.sparing(is_mirrored=True):
            subprocess.run(["absent-program"], check=False)
        return worker.copy.sentry.misses.programs()

    assert worker.call(call) == ["absent-program"]


@in_child
def test_any_other_import_fails(imported):
    with pytest.raises(RuntimeError, match=r"backend/\.env"):
        imported("LIMIT = limit()", is_mirrored=False)


@in_child
def test_a_cached_result_of_an_import_is_dropped(imported):
    worker, module = imported("get_settings()", is_mirrored=True)
    with pytest.raises(RuntimeError, match=r"backend/\.env"):
        worker.call(module.get_settings)


@in_child
def test_it_stays_if_a_module_holds_it(imported):
    worker, module = imported("settings = get_settings()", is_mirrored=True)
    assert worker.call(module.get_settings) is module.settings
