"""A script submits calls under a name and leaves. Nothing is lost with any one machine afterwards."""

import random
import time
import zlib

import pytest
from tests.sim.scripts.events import event
from tests.sim.scripts.planned_faults import LEADER, crash

from tasksprint.executor.executor import submission_of
from tasksprint.view.results import second_copies

pytestmark = pytest.mark.integration
DATA_BYTES = 2 << 20  # It is too large for the log.


def named(ex, **options):
    return type(ex)("simulated:1", name="scan", **options)


def leave(ex):
    """Do what the end of the script does, and return the failure that it would report."""
    (session := submission_of(ex).session).leave()
    return session.files.failures.take()


def submit_and_collect(ex, losses):
    def checksum(data, number):
        event("started")
        time.sleep(5)
        return zlib.crc32(data) + number

    first, data = named(ex), random.Random(0).randbytes(DATA_BYTES)
    shared = first.put(data)
    for number in range(6):
        first.submit(checksum, shared, number)
    assert leave(first) is None
    for loss in range(losses):
        event(f"loss {loss}")
        time.sleep(4)
    time.sleep(60)
    event("morning")
    with named(ex) as later:
        assert [future.result() - zlib.crc32(data) for future in later.futures()] == list(range(6))
        later.end()


def crash_holder(cluster):
    """Crash the first holder of the first large result."""
    job = next(job for job in cluster.shadow.running_jobs() if job.spec.name == "scan")
    task = next(task for task in range(1, job.next_task) if job.tasks[task].size >= DATA_BYTES)
    crash(cluster.shadow.held(job.number, task)[1][0][0])(cluster)


@pytest.mark.parametrize(
    "faults", [[crash_holder], [[crash_holder, crash(LEADER)]], [crash_holder] * 2], ids=["one", "leader", "in turn"]
)
@pytest.mark.slow
def test_the_calls_run_without_the_machine_that_got_their_data(simulate, faults):
    plan = {f"loss {number}": fault for number, fault in enumerate(faults)}
    events = simulate(submit_and_collect, plan, coordinators=3, losses=len(faults))
    assert events[-1] == "morning"


@pytest.mark.slow
def test_the_calls_are_lost_with_the_planted_bug_that_one_copy_counts_as_safe(simulate, monkeypatch):
    monkeypatch.setattr(second_copies, "is_safe", lambda holders, machines: True)
    with pytest.raises(AssertionError, match="prerequisite_"):
        simulate(submit_and_collect, {"loss 0": crash_holder}, losses=1)


@pytest.mark.slow
def test_a_finished_call_does_not_run_again_when_its_machine_is_lost(simulate):
    def script(ex):
        def large():
            time.sleep(1)
            event("computed")
            return random.Random(0).randbytes(DATA_BYTES)

        (first := named(ex)).submit(large)
        assert leave(first) is None
        time.sleep(10)
        event("night")
        time.sleep(10)
        with named(ex) as later:
            assert [future.result() for future in later.futures()] == [random.Random(0).randbytes(DATA_BYTES)]
            later.end()

    assert simulate(script, {"night": crash("computed")}) == ["computed", "night"]


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [0, 0.05, 0.2])
def test_the_script_sends_its_data_again_if_the_only_copy_is_lost_while_it_leaves(simulate, after_s):
    def script(ex, after_s):
        first, data = named(ex), random.Random(0).randbytes(DATA_BYTES)
        first.submit(lambda data: time.sleep(30) or len(data), data)
        time.sleep(after_s)
        event("leaving")
        assert leave(first) is None
        time.sleep(10)
        event("gone")
        with named(ex) as later:
            assert [future.result() for future in later.futures()] == [DATA_BYTES]
            later.end()

    simulate(script, {"leaving": crash("client-1"), "gone": crash("client-2")}, after_s=after_s)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"limit": ("db", 5)}], ids=["without the script", "with its own limit"])
def test_max_workers_holds(simulate, options):
    def script(ex, options):
        first = named(ex, max_workers=2)
        first.options(**options).map(lambda _: (event("+"), time.sleep(1), event("-")), range(8))
        assert leave(first) is None
        event("gone")
        time.sleep(10)

    events = simulate(script, {}, options=options)
    assert events.count("-") == 8 and (options or events.index("gone") < events.index("-"))
    assert max(events[:end].count("+") - events[:end].count("-") for end in range(len(events))) == 2


@pytest.mark.slow
def test_the_script_fails_if_no_second_machine_takes_its_data(simulate, monkeypatch):
    def script(ex):
        from tasksprint.executor.runtime.unread_failures import unreported

        (first := named(ex)).submit(lambda data: time.sleep(100), bytes(DATA_BYTES))
        leave(first)
        (error,) = [each.take() for each in list(unreported)]
        assert str(error) == "only one machine has the data of the calls, because its disk is full"

    monkeypatch.setattr(second_copies, "_copy", lambda *_: None)
    monkeypatch.setattr(second_copies, "_obstacle", lambda *_: "its disk is full")
    simulate(script, {})


def test_small_results_are_not_copied(simulate, monkeypatch):
    def script(ex):
        with named(ex) as first:
            assert sum(first.map(abs, range(20))) == 190
            time.sleep(1)

    copied = []
    monkeypatch.setattr(second_copies, "_copy", lambda state, job, task, *_: copied.append(task.spec.name))
    simulate(script, {})
    assert "abs" not in copied


@pytest.mark.slow
def test_the_calls_of_an_actor_are_not_lost_behind_one_that_waits_for_a_future(simulate):
    def script(ex):
        from tests.sim.scripts.classes import Counter

        actor = (first := named(ex)).named_actor("counter", Counter)
        actor.run(first.submit(lambda: time.sleep(3) or int))
        for _ in range(20):
            actor.run(lambda: (time.sleep(0.1), event("ran")))
        assert leave(first) is None
        time.sleep(60)

    assert simulate(script, {}).count("ran") == 20
