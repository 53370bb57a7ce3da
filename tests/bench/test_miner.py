"""`tasksprint bench miner` reports every kernel."""

import subprocess
import sys

import pytest

from tasksprint.client.host.processor import processor_kind
from tasksprint.native import nonce


@pytest.mark.integration
def test_the_benchmark_names_the_processor_and_the_rate_of_every_kernel(tmp_path):
    command = [sys.executable, "-m", "tasksprint", "bench", "miner", "--bare", "--rounds", "1", "--seconds", "0.1"]
    lines = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout.splitlines()
    assert lines[0] == f"processor: {processor_kind()}"
    assert [line.split()[0] for line in lines if line.endswith("MH/s, one core")] == list(nonce.kernels()[:-1])
