"""What `tasksprint run` says about its input when the job fails, and what it leaves when the input is empty."""

import subprocess
import sys

import pytest
from tests.data.reading import saved


def run(folder, *words):
    command = [sys.executable, "-m", "tasksprint", "run", "mapreduce", *words, "--slots", "1", "--output", "out"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=200, check=False)


def test_a_failed_job_shows_the_totals_and_the_warnings_of_its_listing_and_of_its_finished_tasks(tmp_path):
    saved(tmp_path / "in/a.csv", "name,count\npen,1\nink\n")
    saved(tmp_path / "in/_SUCCESS", "")
    job = "def map(row):\n    yield 0, row['count']\ndef reduce(key, counts):\n    yield key, max(counts)\n"
    done = run(tmp_path, saved(tmp_path / "job.py", job), "in")
    assert done.returncode == 1 and "TypeError" in done.stderr and "input: 1 file, 21 B\n" in done.stderr
    hidden, short = (line for line in done.stderr.splitlines() if line.startswith("warning: "))
    assert "skipped 1 hidden file" in hidden and "a.csv: short rows get None" in short


@pytest.mark.slow
def test_an_empty_input_replaces_the_earlier_output(tmp_path):
    for text, parts in (("error\n", 1), ("", 0)):
        assert run(tmp_path, "grep", saved(tmp_path / "log", text), "--set", "pattern=error").returncode == 0
        assert len(list((tmp_path / "out").glob("part-*"))) == parts
