"""`.ci/nightly` runs every test, with new examples and away from the account's home, and knows what has passed."""

import os
import pwd
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests import nightly

from tasksprint.basics.home import home

needs_git = pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")


@pytest.mark.parametrize("table", [nightly.SLOW, nightly.FAULTS], ids=["slow", "faults"])
def test_each_test_file_is_in_one_part_of_each_tier(table):
    parts = nightly.divided(table)
    files = [path.relative_to(nightly.PROJECT).as_posix() for path in nightly.PROJECT.glob("tests/**/test_*.py")]
    assert all(parts.values()) and sorted(name for each in parts.values() for name in each) == sorted(files)


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a project's parts, and returns the exit code and the parts that have run."""
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    (tmp_path / ".gitignore").write_text("build\n")
    commands = {"one": "echo one >>build/ran", "two": "echo two >>build/ran; test -e fixed"}

    def run(*arguments, **more):
        (ran := tmp_path / "build" / "ran").unlink(missing_ok=True)
        code = nightly.main(tmp_path, commands | more, arguments, ["true"])
        return code, ran.read_text().split() if ran.exists() else []

    return run


@needs_git
def test_only_the_parts_run_that_have_not_passed_at_the_present_source(run, tmp_path, capsys):
    assert [run("--list"), run(), run()] == [(1, []), (1, ["one", "two"]), (1, ["two"])]
    assert capsys.readouterr().out.endswith("Not passed at the present source: two\n")
    (tmp_path / "fixed").touch()
    assert [run(), run(), run("one"), run("--list")] == [(0, ["one", "two"]), (0, []), (0, ["one"]), (0, [])]


@needs_git
@pytest.mark.parametrize("command", ["touch edited", "mkdir -p ~/.tasksprint/running"])
def test_a_part_has_not_passed_if_the_source_or_the_accounts_home_has_changed(run, command, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "build"))
    assert run("one", one=command)[0] == 1


def test_the_tests_have_a_home_of_their_own():
    account = Path(pwd.getpwuid(os.geteuid()).pw_dir)
    assert Path.home() != account and home().parent == Path.home()


PROPERTY = """
from hypothesis import given, settings, strategies

@given(strategies.integers())
@settings(max_examples=20)
def test_it(number):
    with open("numbers", "a") as file:
        print(number, file=file)
"""


@pytest.mark.integration
def test_the_thorough_profile_tries_new_examples_that_its_printed_seed_repeats(tmp_path):
    (tmp_path / "test_a.py").write_text(PROPERTY)

    def examples(*options):
        command = [sys.executable, "-m", "pytest", "-p", "tests.seed", "--hypothesis-profile", "thorough", *options]
        variables = os.environ | {"PYTHONPATH": str(nightly.PROJECT)}
        printed = subprocess.check_output(command, cwd=tmp_path, env=variables, text=True)
        numbers = (tmp_path / "numbers").read_text()
        (tmp_path / "numbers").unlink()
        return re.search(r"--hypothesis-seed=\d+", printed)[0], numbers

    option, first = examples("-n", "1")
    assert examples()[1] != first and examples(option) == (option, first)
