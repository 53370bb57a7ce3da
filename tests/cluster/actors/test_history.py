"""Tests that a named Executor keeps the outcomes of its calls for later scripts, but not those of its actors' steps."""

import contextlib
import gc
import os
import re
import time

import pytest
from tests.waiting import wait_until

from tasksprint.executor.actors import saving
from tasksprint.submitter.caller_job import CallerJob


@pytest.fixture(scope="module")
def cluster_options():
    return {"clients": 1, "slots": 2}


@pytest.mark.slow
def test_a_later_script_gets_the_calls_but_not_the_steps_of_an_earlier_one(cluster, monkeypatch):
    with cluster.executor(name="shop") as executor:
        executor.submit(abs, -1).result()
        orders = executor.named_actor("orders", list)
        for number in range(200):
            orders.append(number).result()
            if number == 100:
                executor.submit(abs, -2).result()

    names, ends = [], CallerJob.ends

    async def recording(self, **options):
        found = await ends(self, **options)
        names.extend(end.name for end in found)
        return found

    monkeypatch.setattr(CallerJob, "ends", recording)
    with cluster.executor(name="shop") as executor:
        assert [future.result() for future in executor.futures()] == [1, 2]
        assert len(names) < 10
        assert executor.get_actor("orders").copy().result() == list(range(200))
        assert len(executor.futures()) == 2


def test_the_large_arguments_of_an_actor_are_released_once_it_is_saved(cluster, monkeypatch):
    monkeypatch.setattr(saving, "INTERVAL_S", 1_000)

    class Sizes:
        total = 0

        def add(self, data):
            self.total += len(data)

    def stored_arguments():
        with contextlib.suppress(FileNotFoundError):  # A file was removed just now.
            return sum(path.stat().st_size >= 4 << 20 for path in cluster.folder.glob("client-1/data/jobs/*/tasks/*/*"))

    with cluster.executor(name="sizes") as executor:
        sizes = executor.options(saves="periodic").named_actor("sizes", Sizes)
        for _ in range(5):
            sizes.add(bytes(4 << 20)).result()
        assert stored_arguments() != 0
        executor.save(sizes).result()
        wait_until(lambda: stored_arguments() == 0, "the arguments were not released")


@pytest.mark.slow
@pytest.mark.warns
def test_a_later_script_continues_with_the_calls_behind_one_that_has_failed_without_a_script(cluster, caplog):
    class Log(list):
        def add(self, item, gate=None):
            while gate and not gate.exists():
                time.sleep(0.01)
            self.append(item) if item else os._exit(1)

    executor = cluster.executor(name="log")
    log = executor.named_actor("log", Log)
    log.add(1).result()
    for item in 2, 0, 3:  # These may share a step.
        log.add(item, cluster.shared / "gate")
    log.extend(range(4, 9)), log.add(0), log.add(9)
    executor.__exit__(SystemExit, SystemExit(), None)
    (cluster.shared / "gate").touch()
    for _ in range(2):
        with cluster.executor(name="log") as executor:
            assert executor.get_actor("log").copy().result() == list(range(1, 10))
    gc.collect()
    assert len(re.findall(r"CallFailed: an actor call .*Log.add. failed: the node exited", caplog.text)) == 2
