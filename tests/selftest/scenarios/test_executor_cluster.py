"""Generated programs run on the production Executor and its nodes, under the simulator's faults."""

import psutil
import pytest
from tests.selftest.seeds import find

from tasksprint.selftest.campaign import run_seed
from tasksprint.selftest.executor_programs.generator import KINDS, NAMED, OUTPUTS
from tasksprint.selftest.plant_registry import EXECUTOR
from tasksprint.selftest.scenarios.executor_cluster import ExecutorCluster
from tasksprint.sim.lockstep.puppet_process import SERVER


@pytest.mark.slow
@pytest.mark.parametrize("kind", [*KINDS, NAMED, OUTPUTS])
def test_a_program_of_each_kind_gives_the_outcomes_of_plain_python(kind):
    outcome = run_seed(3, about=(EXECUTOR, kind))
    assert outcome.ok, outcome.failure
    assert outcome.counters["attempt started"] > 5


@pytest.mark.slow
def test_a_script_uploads_its_data_although_the_clients_have_a_firewall():
    for seed in range(19, 60, 8):  # These have a firewall. Whether a run needs a relay depends on its schedule.
        outcome = run_seed(seed, build=ExecutorCluster)
        assert outcome.ok, outcome.failure
        if outcome.counters["connection relayed"]:
            break
    assert outcome.counters["connection relayed"]


@pytest.mark.slow  # It searches for a seed, like the other tests of planted bugs.
def test_a_bug_is_planted_in_the_script_and_its_failure_is_reproducible():
    one = find("started-call-cancelled")  # Which seeds find it depends on the version of Python.
    other = run_seed(one.seed, plant="started-call-cancelled")
    assert "has run, although cancel() returned True" in one.failure
    assert (one.failure, one.trace_hash) == (other.failure, other.trace_hash)
    servers = [child for child in psutil.Process().children() if SERVER in child.cmdline()]
    assert servers
    assert not [puppet for server in servers for puppet in server.children()], "a failed run must end its processes"
