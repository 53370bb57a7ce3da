"""Generated programs must give the same outcomes, and make the same calls, on the standard pool and on ours."""

import json
import os
import subprocess
import sys

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.differential.comparison import TIMEOUT_S
from tests.differential.pool_programs import generate

CASES = 80


def assert_like_the_standard_pool(seed, folder, kind, environment):
    source, cases = generate(seed, CASES)
    script = folder / "program.py"
    script.write_text(source)

    def run(kind, record):
        options = {"cwd": folder, "env": os.environ | environment, "timeout": TIMEOUT_S, "check": False}
        done = subprocess.run([sys.executable, script, kind, record], capture_output=True, text=True, **options)
        assert (done.returncode, done.stderr) == (0, "")
        return json.loads(done.stdout), sorted(record.read_text().splitlines())

    expected, expected_calls = run("standard", folder / "standard")
    outcomes, calls = run(kind, folder / "ours")
    for case, ours, theirs in zip(cases, outcomes, expected, strict=True):
        assert ours == theirs, case
    assert calls == expected_calls


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 6))])
def test_a_generated_program_behaves_as_on_the_standard_pool(tmp_path, seed):
    assert_like_the_standard_pool(seed, tmp_path, "local", {})


@pytest.mark.slow
def test_a_generated_program_behaves_the_same_on_a_remote_cluster(tmp_path):
    with isolated_cluster(tmp_path) as cluster:
        assert_like_the_standard_pool(0, cluster.shared, cluster.address, cluster.variables)
