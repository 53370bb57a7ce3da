"""MapReduce with real processes that die, hang, or lack something: the bytes of the undisturbed run."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cluster import jobs

pytestmark = pytest.mark.cluster

# No function of the job runs in the shuffle, so this goes into the clients.  On one machine they link what they fetch.
DIES_FETCHING = """
import contextlib, functools, os, pathlib, signal, sys

def heard(event, arguments):
    if event == "os.link" and sys._getframe(1).f_globals["__name__"] == "tasksprint.transfer.files":
        if pathlib.Path(arguments[0]).read_bytes()[:1] == b"\\x92":  # records of a map
            with contextlib.suppress(FileExistsError):
                pathlib.Path(__file__).with_name("reached").mkdir()
                os.kill(os.getpid(), signal.SIGKILL)

if "client" in sys.orig_argv:
    sys.addaudithook(heard)
elif "run" in sys.orig_argv:  # it would not pass on PYTHONPATH
    from tasksprint.local.cluster import LocalCluster
    LocalCluster.__init__ = functools.partialmethod(LocalCluster.__init__, environment=os.environ)
"""


def run(folder: Path, trouble: str, phase: str, skip: int = 1) -> subprocess.CompletedProcess[str]:
    """Four maps and four reduces on two clients.  A record may be skipped, and none must be but a poisoned one."""
    end = "poison\nword-last\n" if trouble == "poison" else "word-last\n"
    (folder / "text").write_text("".join(f"word{number % 999:030}\n" for number in range(110_000)) + end)
    command = [sys.executable, "-m", "tasksprint", "run", "mapreduce", str(jobs.PROGRAMS / "troubled_count.py"), "text"]
    command += ["--clients=2", "--slots=1", "--parts=4", f"--skip-bad-records={skip}", "--data-dir=data"]
    command += [f"--set=trouble={trouble}", f"--set=phase={phase}", f"--set=folder={folder}", "--output=out"]
    return subprocess.run(command, cwd=folder, capture_output=True, check=False, timeout=150, text=True)


def counted(folder: Path, trouble: str, phase: str) -> list[bytes]:
    done = run(folder, trouble, phase)
    assert done.returncode == 0, done.stderr
    return [path.read_bytes() for path in sorted((folder / "out").glob("part-*"))]


@pytest.fixture(scope="module")
def undisturbed(tmp_path_factory: pytest.TempPathFactory) -> list[bytes]:
    outputs = counted(tmp_path_factory.mktemp("undisturbed"), "none", "never")
    assert sum(map(int, b"".join(outputs).split()[1::2])) == 110_001
    return outputs


@pytest.mark.parametrize("phase", ["map", pytest.param("reduce", marks=pytest.mark.slow)])
@pytest.mark.parametrize("trouble", ["kill_client", "kill_node", "lack_memory", "lack_room", "hang"])
def test_trouble_changes_no_byte(trouble: str, phase: str, undisturbed: list[bytes], tmp_path: Path) -> None:
    assert counted(tmp_path, trouble, phase) == undisturbed
    assert (tmp_path / "reached").exists()


def test_damaged_pieces_change_no_byte(undisturbed: list[bytes], tmp_path: Path) -> None:
    assert counted(tmp_path, "damage_pieces", "reduce") == undisturbed
    assert (tmp_path / "damaged").exists()


@pytest.mark.slow
def test_a_client_killed_in_the_shuffle_changes_no_byte(
    undisturbed: list[bytes], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = tmp_path / "site"
    site.mkdir()
    (site / "sitecustomize.py").write_text(DIES_FETCHING)
    monkeypatch.setenv("PYTHONPATH", str(site), prepend=os.pathsep)
    assert counted(tmp_path, "none", "never") == undisturbed
    assert (site / "reached").exists()


def test_a_poisoned_record_that_is_skipped_changes_no_byte(undisturbed: list[bytes], tmp_path: Path) -> None:
    assert counted(tmp_path, "poison", "never") == undisturbed
    assert (tmp_path / "poisoned").exists()


@pytest.mark.slow
def test_a_poisoned_record_is_named_with_file_and_offset(tmp_path: Path) -> None:
    done = run(tmp_path, "poison", "never", skip=0)
    offset = (tmp_path / "text").read_text().index("poison")
    assert done.returncode != 0 and not (tmp_path / "out").exists()
    assert f"text, the line at byte {offset:,}" in done.stderr
