"""Tests that ranges of seeds pass, and that a seed replays exactly under any PYTHONHASHSEED."""

import gc
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from tasksprint.client.core import effects as client_effects
from tasksprint.coordinator.core import effects as coordinator_effects
from tasksprint.selftest.campaign import SCENARIOS, run_seed, run_seeds
from tasksprint.selftest.scenarios.checked_cluster import CheckedCluster
from tasksprint.sim.runtime.run_folder import run_folder


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "count"),
    [(0, 2), pytest.param(2, 10, marks=pytest.mark.integration), pytest.param(12, 18, marks=pytest.mark.slow)],
)
def test_the_first_seeds_pass_all_checks(first, count) -> None:
    totals = run_seeds(first, count)
    assert [f"seed {failed.seed}: {failed.failure}" for failed in totals.failures] == []
    assert totals.seeds == count
    assert totals.counters["election"] > count
    assert totals.counters["attempt started"] > 4 * count
    assert totals.virtual_ms > count * 2_000


@pytest.mark.slow  # `sim` replays a faulty program in another process too.
def test_the_same_seed_gives_the_same_trace_in_every_process() -> None:
    """The trace depends neither on PYTHONHASHSEED nor on whether its lines are recorded."""
    code = "from tasksprint.selftest.campaign import *\n"
    code += "for world in SCENARIOS: print(run_seed(6, build=world).trace_hash)"
    elsewhere = subprocess.run(
        [sys.executable, "-c", code],
        env={**os.environ, "PYTHONHASHSEED": "1", "PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True, text=True, check=True, timeout=250,
    )  # fmt: skip
    here = [run_seed(6, build=world, trace=True) for world in SCENARIOS]
    assert elsewhere.stdout.split() == [outcome.trace_hash for outcome in here]
    assert len({outcome.trace_hash for outcome in here}) == len(SCENARIOS)
    assert all(len(outcome.trace) > 100 for outcome in here)


@pytest.mark.slow
def test_the_trace_depends_on_no_temporary_name_or_inode() -> None:
    """Some of these seeds upload a caller's file, and some offer a file for linking."""
    hashes = [[run_seed(seed, build=CheckedCluster).trace_hash for seed in range(10)] for _ in range(2)]
    assert hashes[0] == hashes[1]


def test_concurrent_runs_of_a_seed_get_the_same_path_in_turn() -> None:
    def run(number):
        with run_folder(987_654) as folder:
            for name in range(50):
                (folder / f"{name}").touch(exist_ok=False)
            return folder

    with ThreadPoolExecutor(4) as pool:
        (folder,) = set(pool.map(run, range(20)))
    (folder / "0").mkdir(parents=True)  # As a killed run leaves it.
    assert run(0) == folder
    assert not folder.exists()
    with run_folder(987_654), run_folder(987_654, "other") as other, mock.patch(f"{run_folder.__module__}.WAIT_S", 0):
        assert len({str(folder), str(other), str(run(0))}) == 3, "other kinds do not wait, and none waits for ever"


def test_a_failure_names_its_checker_and_is_reproducible() -> None:
    one, other = (run_seed(0, plant="reply-before-sync") for _ in range(2))
    assert not one.ok
    assert one.checker == "synced"
    assert (one.failure, one.trace_hash) == (other.failure, other.trace_hash)
    assert run_seed(0).ok, "the planted bug should be inactive afterwards"


@pytest.mark.slow
def test_a_campaign_lists_the_events_that_never_occurred() -> None:
    assert "leader crashed" in run_seeds(4, 0).silent
    assert "election" not in run_seeds(4, 3).silent


def test_a_campaign_ends_when_its_cpu_time_is_used_up() -> None:
    assert run_seeds(0, 1_000, cpu_s=0).seeds == 1


@pytest.mark.parametrize("effects", [client_effects, coordinator_effects])
def test_the_garbage_collector_sees_the_error_of_a_defect(effects):
    """Otherwise the error's traceback keeps a whole simulated cluster alive, and long campaigns run out of memory."""
    error = RuntimeError()
    fields = dict.fromkeys(effects.Defect.__struct_fields__) | {"error": error}
    assert gc.is_tracked(effects.Defect(**fields))
