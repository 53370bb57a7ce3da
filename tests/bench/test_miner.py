"""`tasksprint bench miner` reports every kernel, and each figure as soon as it is known."""

import json
import os
import pty
import subprocess
import sys

import pytest

from tasksprint.client.host.processor import processor_kind
from tasksprint.native import nonce

COMMAND = [sys.executable, "-m", "tasksprint", "bench", "miner", "--bare", "--rounds", "1", "--seconds", "0.1"]


@pytest.mark.slow
def test_the_benchmark_names_the_processor_and_the_rate_of_every_kernel(tmp_path):
    lines = subprocess.run(COMMAND, cwd=tmp_path, capture_output=True, text=True, check=True).stdout.splitlines()
    assert lines[0] == f"processor: {processor_kind()}"
    assert [line.split()[0] for line in lines if line.endswith("MH/s, one core")] == list(nonce.kernels()[:-1])


@pytest.mark.integration
def test_a_pipe_gets_each_figure_before_the_next_measurement_and_no_progress(tmp_path):
    peer = "grep 'on one core' output"  # The other miner's rate is the one that has been printed before it starts.
    with (tmp_path / "output").open("w") as output:
        command = [*COMMAND, "--kernel", nonce.PLAIN, "--peer", peer]
        done = subprocess.run(command, cwd=tmp_path, stdout=output, stderr=subprocess.PIPE, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    own, other = (tmp_path / "output").read_text().splitlines()[2:4]
    assert other.startswith("round 1 of 1: the other miner") and other.split()[-2:] == own.split()[-2:]


@pytest.mark.integration
def test_a_terminal_shows_progress_while_json_stays_one_line(tmp_path):
    screen, terminal = pty.openpty()
    os.set_blocking(screen, False)
    with open(screen, "rb") as shown:
        command = [*COMMAND, "--kernel", nonce.PLAIN, "--json"]
        done = subprocess.run(command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=terminal, check=True)
        progress = shown.read1()
        os.close(terminal)
    assert json.loads(done.stdout)["kernel"] == nonce.PLAIN
    assert b"round 1 of 1: measuring a hashlib loop" in progress
    assert progress.endswith(b"\r\x1b[K\r")
