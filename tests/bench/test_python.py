"""Tests for the child processes of `tasksprint bench python`."""

import asyncio

from tasksprint.bench.python import measure_library

# It stands in for an interpreter that has Ray, and reports what Ray reads to decide whether to contact other machines.
INTERPRETER = """#!/bin/sh
read -r config <"$HOME/ray_bootstrap_config.yaml"
printf 'measured {"config": %s, "reports": %s, "looks_up_address": %s}\\n' \\
    "$config" "$RAY_USAGE_STATS_ENABLED" "$RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"
"""


def test_ray_is_configured_to_contact_no_other_machine(tmp_path):
    (python := tmp_path / "python").write_text(INTERPRETER)
    python.chmod(0o755)
    assert asyncio.run(measure_library(str(python), "ray")) == {"config": {}, "reports": 0, "looks_up_address": 0}
