"""Run a program on a process pool and on TaskSprint, and compare the outcomes."""

import json
import os
import subprocess
import sys

from hypothesis import HealthCheck, Phase, given, seed, settings
from tests.differential.programs import programs

TIMEOUT_S = 280


def generate(number, case_count, *, is_large):
    """Return the program for a seed."""
    found = []

    @seed(number)
    @settings(max_examples=6, database=None, phases=[Phase.generate], suppress_health_check=list(HealthCheck))
    @given(programs(case_count, is_large=is_large))
    def collect(program):
        found.append(program)

    collect()
    # Hypothesis starts with trivial examples, so take the most varied one.
    return max(found, key=lambda program: len(set(program.cases)))


def differences(program, folder, cluster, timeout_s=TIMEOUT_S):
    """Return a description of each case in which an Executor differs from the pool."""
    script = program.write(folder)

    def outcomes(where):
        options = {"cwd": folder, "env": os.environ | cluster.variables, "timeout": timeout_s}
        done = subprocess.run([sys.executable, script, where], capture_output=True, text=True, check=False, **options)
        assert done.returncode == 0 and "in the workers as in the script" not in done.stderr, (
            f"{script} {where}:\n{done.stderr}"
        )
        return json.loads(done.stdout)

    expected = outcomes("pool")
    return [
        f"{where}: {case}\n  gave {next(pair for pair in zip(ours, theirs, strict=True) if pair[0] != pair[1])}"
        for where in ("local", cluster.address)
        for case, ours, theirs in zip(program.cases, outcomes(where), expected, strict=True)
        if ours != theirs
    ]
