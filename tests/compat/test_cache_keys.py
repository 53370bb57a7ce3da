"""Cached calls find the entries of releases that pickled a class method or packed `files=` in another way."""

import py_compile
import random

import pytest
from tests.compat.releases import LONG_TIMEOUT, Installation, checkout

TOOLS = """
def run(*_):
    with open("run") as file:
        return file.read()

class Model:
    @classmethod
    def fit(cls, *_):
        return run()

class Derived(Model):
    pass
"""
SCRIPT = """
import dataclasses, fractions, functools, tools
from tasksprint import Executor

@dataclasses.dataclass
class Options:
    rate: int

for settings in {}, {"environment": {"MODE": "fast"}}:
    with Executor(1, folder="data", **settings) as ex:
        cached = ex.options(cache="v1")
        calls = [cached.submit(each, 1) for each in (tools.Model.fit, tools.Derived.fit)]
        calls += cached.submit(functools.partial(tools.Model.fit, 2)), cached.submit(tools.Model.fit, Options(1))
        calls += cached.submit(tools.run, fractions.Fraction.from_float), cached.submit(tools.run, calls[0])
        print(*(call.result() for call in calls))
"""
WITH_FILES = """
import os
from tasksprint import Executor

with Executor(os.environ["TASKSPRINT_COORDINATORS"], files=["input"]) as ex:
    print(ex.options(cache="v1").submit(os.urandom, 8).result())
"""


@pytest.mark.warns
@pytest.mark.parametrize("version", ["0.4", *(pytest.param(each, marks=pytest.mark.slow) for each in ("0.3", "0.5"))])
def test_no_call_of_a_class_method_is_computed_again(version, tmp_path):
    (tmp_path / "tools.py").write_text(TOOLS)
    py_compile.compile(tmp_path / "tools.py")  # The old keys differ between compiled and cached bytecode.
    (tmp_path / "script.py").write_text(SCRIPT)
    for run, release in ("stored", checkout(version, tmp_path / "release")), ("again", None):
        (tmp_path / "run").write_text(run)
        assert Installation(tmp_path, release).python("script.py").stdout.split() == ["stored"] * 12


@pytest.mark.slow
@pytest.mark.warns
def test_no_call_with_files_is_computed_again(tmp_path):
    (tmp_path / "input").write_text(random.Random(0).randbytes(10 << 20).hex())
    (tmp_path / "script.py").write_text(WITH_FILES)
    printed = []
    for release in checkout("0.5", tmp_path / "release"), None:
        with Installation(tmp_path, release) as installation:  # A local Executor would not pack its files.
            installation.start_coordinator(*LONG_TIMEOUT)
            installation.start("client", "client", "--slots", 1)
            printed.append(installation.python("script.py").stdout)
    assert printed[0] == printed[1]


WITH_HELPER = """
import os
from tasksprint import Executor

def helper(): return {}
def work(): return helper(), os.urandom(8)

with Executor(1, folder="data") as ex:
    print(*ex.options(cache="v1").submit(work).result())
"""


@pytest.mark.slow
@pytest.mark.warns
def test_an_entry_that_has_been_found_once_notices_an_edit_to_a_helper(tmp_path):
    printed = []
    for release, value in (checkout("0.7", tmp_path / "release"), 1), (None, 1), (None, 1), (None, 2):
        (tmp_path / "script.py").write_text(WITH_HELPER.format(value))
        printed.append(Installation(tmp_path, release).python("script.py").stdout)
    assert printed[0] == printed[1] == printed[2] and printed[3].startswith("2 ")
