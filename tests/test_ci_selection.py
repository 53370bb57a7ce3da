"""Which slow tests CI chooses for a change, and how it keeps them within its time."""

import os
import shutil
import subprocess
import sys

import pytest
from tests import changed, ledger
from tests.changed import PROJECT, SOURCE

needs_git = pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")


def files_for(*names):
    return [name for files in changed.choose(PROJECT, names).values() for name in files]


def test_the_tables_name_only_paths_that_exist():
    tables = changed.OF_SOURCE | changed.OF_OTHER_FILES
    places = [*changed.NIGHTLY_ONLY, *(place for places in tables.values() for place in places)]
    paths = [*(SOURCE + name for name in changed.OF_SOURCE), *changed.OF_OTHER_FILES, *(f"tests/{it}" for it in places)]
    assert [path for path in paths if not (PROJECT / path).exists()] == []


def test_every_package_has_tests():
    packages = [path.parent.name for path in (PROJECT / SOURCE).glob("*/__init__.py")]
    for name in packages:
        assert any((PROJECT / "tests" / place).is_dir() for place in changed.places_for(f"{SOURCE}{name}/a.py")), name


@pytest.mark.parametrize("package", ["executor", "worker", "client", "coordinator", "view", "submitter"])
def test_the_simulated_faults_come_first(package):
    chosen = changed.choose(PROJECT, ["docs/api.md", f"{SOURCE}{package}/a.py"])
    assert next(iter(chosen)) == "tests/sim/scripts"
    assert len(chosen["tests/sim/scripts"]) == len(list(PROJECT.glob("tests/sim/scripts/test_*.py")))


def test_a_subpackage_has_its_own_tests_before_those_of_its_package():
    places = list(changed.choose(PROJECT, [f"{SOURCE}executor/actors/chain.py"]))
    assert places.index("tests/cluster/actors") < places.index("tests/cluster/executor")
    assert "tests/cluster/actors" not in changed.choose(PROJECT, [f"{SOURCE}executor/session.py"])


def test_the_files_that_are_named_after_a_changed_module_come_first():
    files = changed.choose(PROJECT, [f"{SOURCE}executor/resume/record.py"])["tests/cluster/executor"]
    count = sum("_resume" in name for name in files)
    assert count > 2 and all("_resume" in name for name in files[:count])


def test_a_changed_test_always_runs_once_and_a_changed_harness_runs_its_directory():
    names = ["tests/view/test_random.py", "tests/peers/test_suites.py", "tests/view/test_deleted.py"]
    assert changed.touched(PROJECT, names) == names[:2] and not files_for(*names)
    files = files_for("tests/view/stage.py", *names)
    assert names[0] not in files and len(files) == len(set(files)) > 10


def test_other_tests_that_need_downloads_are_left_to_the_nightly_run():
    files = files_for("tests/peers/fetching.py", "tests/cluster/harness.py")
    assert files and not {"tests/peers/test_suites.py", "tests/cluster/apps/test_object_storage.py"} & set(files)


@needs_git
@pytest.mark.parametrize(
    ("base", "edited", "says", "files"),
    [
        ("HEAD", f"{SOURCE}paxos/a.py", "for the changes since HEAD", ["tests/paxos/test_a.py"]),
        ("HEAD", "CHANGELOG.md", "Running no slow tests", []),
        ("0" * 40, "CHANGELOG.md", "git cannot compare", ["tests/data/test_a.py", "tests/paxos/test_a.py"]),
    ],
)
def test_the_choice_follows_from_git_and_is_printed(base, edited, says, files, tmp_path, capsys):
    for name in (f"{SOURCE}paxos/a.py", f"{SOURCE}data/a.py", "tests/paxos/test_a.py", "tests/data/test_a.py", edited):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    for words in ("init", "add .", "-c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -m first"):
        changed.git(tmp_path, *words.split())
    (tmp_path / edited).write_text("new")
    changed.main(tmp_path, base, tmp_path)
    first, *places = capsys.readouterr().out.splitlines()
    assert says in first and [each.strip() for each in places] == [os.path.dirname(name) for name in files]
    assert (tmp_path / "related").read_text().split() == files


TESTS = """
import pytest
from tests.budget import DEADLINE

pytestmark = pytest.mark.slow

@pytest.mark.timeout(1_000)
def test_long(): assert False

def test_in_time(request):
    request.config.stash[DEADLINE] -= 1_000
    assert {passes}

@pytest.fixture
def cluster(): assert False

def test_late(cluster): pass
"""


TOUCHED = """
import pytest

@pytest.mark.slow
@pytest.mark.timeout(1_000)
def test_long(): assert {passes}

@pytest.mark.faults
def test_fault(): pass
"""


def run_slow(folder, seconds, **texts):
    """Run `.ci/slow` with a file in each of its lists, and return its exit code and the summary of its ledger."""
    plugins = "-p tests.tiers -p tests.budget -p tests.ledger"
    (folder / "pytest.ini").write_text(f"[pytest]\ntimeout = 300\naddopts = {plugins}")
    for name, text in texts.items():
        (folder / f"test_{name}.py").write_text(text)
        (folder / name).write_text(f"{folder / f'test_{name}.py'}\n")
    (folder / "pytest").write_text(f'#!/bin/sh\nexec "{sys.executable}" -m pytest "$@"\n')
    (folder / "pytest").chmod(0o755)
    command = [PROJECT / ".ci" / "slow", folder, str(seconds), "0", "-n", "1", "-c", folder / "pytest.ini"]
    variables = {**os.environ, "PYTEST": str(folder / "pytest"), "PYTHONPATH": str(PROJECT)}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    return done.returncode, ledger.summary((folder / "ledger").read_text()).replace(" `.ci/nightly` runs all.\n", " ")


@pytest.mark.integration
@pytest.mark.parametrize(("passes", "code"), [(1, 0), (0, 1)])
def test_the_budget_leaves_out_late_and_long_tests_and_they_are_counted(passes, code, tmp_path):
    found = run_slow(tmp_path, 500, related=TESTS.format(passes=passes))
    assert found == (code, f"This run has left out 2 tests (2 slow). {passes} passed, {code} failed, 0 skipped")


@pytest.mark.integration
def test_a_touched_file_runs_whole_although_no_time_is_left(tmp_path):
    found = run_slow(tmp_path, -5, touched=TOUCHED.format(passes=True), related=TOUCHED.format(passes=False))
    assert found == (0, "This run has left out 2 tests (1 faults, 1 slow). 2 passed, 0 failed, 0 skipped")


@pytest.mark.integration
@pytest.mark.parametrize(("passes", "code"), [(False, 1), (None, 0)])
def test_a_touched_file_fails_the_run_only_if_one_of_its_tests_fails(passes, code, tmp_path):
    text = "def test_quick(): pass" if passes is None else TOUCHED.format(passes=passes)
    assert run_slow(tmp_path, 500, touched=text)[0] == code
