"""Other projects' tests on real clusters: CPython's of executors, joblib's of backends and Dask's of graphs.

All of CPython's run here, and a sample of the others.  `python -m tests.peers.suites` runs each suite in full.
"""

import asyncio
import gc
import re
import unittest

import pytest
from tests.cluster.harness import field
from tests.peers import suites

from tasksprint import Executor

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

theirs = suites.python_tests()
WHY_NOT = theirs if isinstance(theirs, str) else ""
# Two want a script to wait at its end for calls that it has forgotten: ours ends them.  One joins a thread of theirs.
LEFT_OUT = ("test_interpreter_shutdown", "test_hang_gh83386", "test_shutdown_deadlock_pickle")
SHOT_AT = ("test_map", "test_map_exception", "test_submit", "test_submit_keyword", "test_free_reference")
BETWEEN = 5  # calls that end between two shots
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
    """A class of their tests, run with this kind of executor."""

    class Ours(theirs.ExecutorMixin):
        executor_type = kind

        def get_context(self):
            """Ours starts them in one way."""

        def setUp(self):
            super().setUp()
            if mixin == "WaitTests":  # which call is first, or within 5 s, must not depend on processes that start
                for warm in [self.executor.submit(theirs.sleep_and_print, 0.2, "") for _ in range(self.worker_count)]:
                    warm.result()

    case = type(f"Test{mixin}", (getattr(theirs, mixin), Ours, theirs.BaseTestCase), {"__module__": __name__})
    for name in LEFT_OUT:
        if hasattr(case, name):
            setattr(case, name, None)
    return case


if not WHY_NOT:
    for mixin in MIXINS:
        globals()[f"Test{mixin}"] = with_executor(mixin, Executor)


@pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT)
def test_while_a_coordinator_and_a_client_are_killed(tmp_path):
    async def story():
        async with field(tmp_path / "cluster", replicas=3, clients=2, slots=3) as at:

            class Standing(Executor):
                def __init__(self, **options):
                    secret = at.cluster.folder / "secret"
                    where = {"cluster": at.cluster.identity.cluster, "secret_file": secret}
                    super().__init__(",".join(at.cluster.coordinators), **where, **options)

            def run():
                result = unittest.TestResult()
                unittest.TestSuite(map(with_executor("ExecutorTest", Standing), SHOT_AT)).run(result)
                return result

            running = asyncio.create_task(asyncio.to_thread(run))
            shots = done = 0
            while not running.done():
                # A call that three clients have died with is given up: so between two shots, some calls end.
                before, done = done, sum(job["done"] for job in await at.status("jobs"))
                if done < before + BETWEEN:
                    done = before
                    await asyncio.wait([running], timeout=0.1)
                    continue
                leader = await at.leader()
                for name in (f"coordinator-{leader['id']}", f"client-{shots % 2 + 1}"):
                    await at.replaced(name, at.shoot(name))
                shots += 1
            result = running.result()
            assert result.testsRun == len(SHOT_AT)
            assert shots >= 2
            assert not result.failures + result.errors, "\n".join(text for _, text in result.failures + result.errors)

    # One of their tests collects garbage thirty times.  With all that earlier tests have left, that may take minutes.
    gc.freeze()
    try:
        asyncio.run(story())
    finally:
        gc.unfreeze()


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
