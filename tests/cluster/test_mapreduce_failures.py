"""MapReduce with real processes that die, hang, or lack something: the bytes of the undisturbed run."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from tests.cluster import jobs

pytestmark = pytest.mark.cluster


def counted(folder: Path, trouble: str, phase: str) -> list[bytes]:
    """Four maps and four reduces on two clients.  A record may be skipped, and none must be."""
    (folder / "text").write_text("".join(f"word{number % 999:030}\n" for number in range(110_000)) + "word-last\n")
    command = [sys.executable, "-m", "tasksprint", "run", "mapreduce", str(jobs.PROGRAMS / "troubled_count.py"), "text"]
    command += ["--clients=2", "--slots=1", "--parts=4", "--skip-bad-records=1", "--data-dir=data", "--output=out"]
    command += [f"--set=trouble={trouble}", f"--set=phase={phase}", f"--set=folder={folder}"]
    done = subprocess.run(command, cwd=folder, capture_output=True, check=False, timeout=150, text=True)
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
