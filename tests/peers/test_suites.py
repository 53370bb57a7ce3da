"""Run other projects' test suites on real clusters: CPython's executor and pool tests, joblib's and Dask's.

This module runs CPython's tests and a sample of the others. `python -m tests.peers.suites` runs each suite in full.
"""

import asyncio
import gc
import re
import unittest
from unittest import mock

import pytest
from tests.cluster.harness import running_cluster
from tests.peers import suites

from tasksprint import Executor
from tasksprint.executor.pool.pool import Pool

cpython = suites.python_tests()
SKIP_REASON = cpython if isinstance(cpython, str) else ""
# The first two tests expect a script to wait at exit for its pending calls, but TaskSprint cancels them. The third
# joins an internal thread of CPython's executor.
LEFT_OUT = ("test_interpreter_shutdown", "test_hang_gh83386", "test_shutdown_deadlock_pickle")
RUN_WITH_KILLS = ("test_map", "test_map_exception", "test_submit", "test_submit_keyword", "test_free_reference")
CALLS_BETWEEN_KILLS = 5  # The number of calls that must finish between two rounds of kills.
MIXINS = (
    "ExecutorTest",
    "WaitTests",
    "AsCompletedTests",
    "ExecutorShutdownTest",
    "InitializerMixin",
    "FailingInitializerMixin",
    "ExecutorDeadlockTest",
)


def with_executor(mixin, kind):
    """Return a test case that runs CPython's test mixin `mixin` with the executor class `kind`."""

    class TaskSprintMixin(cpython.ExecutorMixin):
        executor_type = kind

        def get_context(self):
            """Return None, because TaskSprint has only one start method."""

        def setUp(self):
            super().setUp()
            # Start the workers first. These tests depend on completion order and a 5 s limit, which startup time would
            # disturb.
            if mixin == "WaitTests":
                for warm in [self.executor.submit(cpython.sleep_and_print, 0.2, "") for _ in range(self.worker_count)]:
                    warm.result()

    case = type(
        f"Test{mixin}", (getattr(cpython, mixin), TaskSprintMixin, cpython.BaseTestCase), {"__module__": __name__}
    )
    for name in LEFT_OUT:
        if hasattr(case, name):
            setattr(case, name, None)
    return case


if not SKIP_REASON:
    for mixin in MIXINS:
        globals()[f"Test{mixin}"] = with_executor(mixin, Executor)


@pytest.mark.faults
@pytest.mark.skipif(bool(SKIP_REASON), reason=SKIP_REASON)
def test_executor_tests_pass_while_coordinators_and_clients_are_killed(tmp_path):
    async def scenario():
        async with running_cluster(tmp_path / "cluster", replicas=3, clients=2, slots=3) as harness:

            class RemoteExecutor(Executor):
                def __init__(self, **options):
                    secret = harness.cluster.folder / "secret"
                    connection = {"cluster": harness.cluster.identity.cluster, "secret_file": secret}
                    super().__init__(",".join(harness.cluster.coordinators), **connection, **options)

            def run():
                result = unittest.TestResult()
                unittest.TestSuite(map(with_executor("ExecutorTest", RemoteExecutor), RUN_WITH_KILLS)).run(result)
                return result

            running = asyncio.create_task(asyncio.to_thread(run))
            kills = done = 0
            while not running.done():
                # A call fails after three of its clients have died, so let some calls finish between the kills.
                before, done = done, sum(job["done"] for job in await harness.status("jobs"))
                if done < before + CALLS_BETWEEN_KILLS:
                    done = before
                    await asyncio.wait([running], timeout=0.1)
                    continue
                leader = await harness.leader()
                for name in (f"coordinator-{leader['id']}", f"client-{kills % 2 + 1}"):
                    await harness.wait_for_restart(name, harness.send_sigkill(name))
                kills += 1
            result = running.result()
            assert result.testsRun == len(RUN_WITH_KILLS)
            assert kills >= 2
            assert not result.failures + result.errors, "\n".join(text for _, text in result.failures + result.errors)

    # One CPython test runs the garbage collector thirty times. That can take minutes unless the objects left by earlier
    # tests are frozen.
    gc.freeze()
    try:
        asyncio.run(scenario())
    finally:
        gc.unfreeze()


cpython_pool = suites.python_pool_tests()
# `TestInitializers.test_pool_initializer` is left out too. It expects the initializer to run although no call is made.
POOL_CASES = ("_TestPool", "_TestPoolWorkerErrors", "_TestPoolWorkerLifetime")
# tests/cluster/executor/test_pool.py checks the behaviour behind each of these in another way.
POOL_LEFT_OUT = {
    "test_make_pool": "it reads the standard pool's private list of processes",
    "test_pool_worker_lifetime": "it reads the standard pool's private list of processes",
    "test_unpickleable_result": "it expects that a lambda cannot be returned",
}


def with_pool(name):
    """Return CPython's test case `name`, changed to use TaskSprint's Pool."""
    theirs = getattr(cpython_pool, name)
    run_script = cpython_pool.script_helper.assert_python_ok

    def run_with_our_class(option, script):
        assert "from multiprocessing import Pool" in script
        return run_script(option, script.replace("from multiprocessing import", f"from {Pool.__module__} import"))

    def set_up(self):
        self.enterContext(mock.patch("multiprocessing.Pool", Pool))
        self.enterContext(mock.patch("test.support.script_helper.assert_python_ok", run_with_our_class))

    members = {"__module__": __name__, "Pool": Pool, "setUp": set_up}
    members |= {test: None for test in POOL_LEFT_OUT if hasattr(theirs, test)}
    # The workers call these class methods. Keep them bound to CPython's class, so that no worker imports this module.
    members |= {each: getattr(theirs, each) for each in vars(theirs) if each.startswith("_test_")}
    return type(name.removeprefix("_"), (theirs, cpython_pool.ProcessesMixin, unittest.TestCase), members)


if isinstance(cpython_pool, str):

    @pytest.mark.skip(reason=cpython_pool)
    class TestPool:
        def test_with_cpythons_tests(self):
            """Show the reason for the skip in pytest's summary."""

else:
    globals().update({case.__name__: case for case in map(with_pool, POOL_CASES)})


def assert_passed_on_tasksprint(done):
    assert done.returncode == 0, done.stdout
    assert re.search(r"reached TaskSprint, [1-9]\d* passed and 0 failed", done.stdout), done.stdout


def test_joblib():
    chosen = "tasksprint and (nested_loop or memmap or nesting_level or initializer_parallel)"
    assert_passed_on_tasksprint(suites.run_joblib(chosen=chosen))


def test_dask():
    modules = [module for each in suites.DASK_MODULES.values() for module in each]
    chosen = "test_delayed_errors or test_operators or test_fold or test_store_regions or (test_merge and disk-inner)"
    assert_passed_on_tasksprint(suites.run_dask(modules, chosen=chosen))
