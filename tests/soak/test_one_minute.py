"""One minute of the soak test."""

import subprocess
import sys

import pytest
from tests.soak import history
from tests.soak.corruptions import CORRUPTIONS, is_noticed
from tests.soak.faults import FAULTS
from tests.soak.hosts import unsupported_reason
from tests.soak.run import PROJECT

pytestmark = pytest.mark.faults

LONG_FAULTS = {"outage", "upgrade"}  # Either would take up most of the minute.


@pytest.mark.timeout(1_500)  # The run has its own deadlines, after which it explains what has stalled.
def test_a_minute_of_faults_changes_no_answer(tmp_path):
    if why := unsupported_reason():
        pytest.skip(f"cannot create virtual hosts on this machine: {why}")
    folder, names = tmp_path / "run", ",".join(FAULTS.keys() - LONG_FAULTS)
    # Other tests share the cores. With the default timeouts, their load would add faults of its own.
    options = ["--minutes", "1", "--seed", "1", "--slow", "2", "--faults", names, "--keep", folder]
    assert subprocess.run([sys.executable, "-m", "tests.soak", *options], cwd=PROJECT, check=False).returncode == 0
    operations, attempts = history.read_operations(folder), history.read_attempts(folder)
    assert [name for name in CORRUPTIONS if not is_noticed(name, operations, attempts)] == []
