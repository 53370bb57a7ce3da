"""How actors, their futures and their handles behave while no machine fails."""

import gc
import os
import pickle
import threading
import time

import numpy
import psutil
import pytest
from tests.cluster.actors.classes import Counter, Locked, machine, notes
from tests.cluster.actors.real_kinds import Kind
from tests.waiting import wait_until

from tasksprint import ActorFailed, CallFailed, CallKilled, Executor


@pytest.mark.slow
def test_calls_run_in_order_in_a_process_of_their_own(ex):
    counter = ex.actor(Counter, start=10)
    futures = [counter.add(amount) for amount in range(2_000)]
    assert [future.result() for future in futures] == list(10 + numpy.cumsum(range(2_000)))
    before = futures[-1].result()

    with pytest.raises(KeyError, match=str(before + 1)):
        counter.add_and_raise(1).result()
    assert [future.result() - before for future in [counter.add_async(1) for _ in range(3)]] == [2, 3, 4]
    assert len({future.result() for future in [counter.run(numpy.random.random) for _ in range(20)]}) == 20

    process, host = counter.ask(os.getpid).result(), counter.ask(machine).result()
    assert ex.options(labels=[host]).submit(os.getpid).result() != process  # It has used the idle actor's slot.
    assert counter.ask(os.getpid).result() == process


@pytest.mark.slow
def test_futures_are_arguments_in_both_directions(ex):
    counter = ex.actor(Counter, ex.submit(abs, -3))
    assert counter.add(ex.submit(pow, counter.add(1), 2)).result() == 20
    assert counter.add(amount=counter.get()).result() == 40

    large = counter.run(numpy.ones, 100_000)
    large.result()[:] = 0  # Later calls get the outcome itself, and not this object.
    assert ex.submit(numpy.sum, large).result() == counter.run(numpy.sum, large).result() == 100_000
    assert counter.run(len, ex.submit(bytes, 100_000)).result() == counter.run(len, ex.put(bytes(100_000))).result()
    assert counter.run(sum, [counter.get() for _ in range(70)]).result() == 70 * 40

    failed = counter.add_and_raise(1)
    for future in (ex.submit(abs, failed), counter.add(failed), counter.add(ex.submit({}.__getitem__, 41))):
        with pytest.raises(KeyError, match="41"):
            future.result()
    assert counter.get().result() == 41


@pytest.mark.slow
def test_bad_calls_fail_alone(ex):
    counter = ex.actor(Counter)
    with pytest.raises(AttributeError, match="Counter has no method 'total'"):
        counter.total()
    with pytest.raises(TypeError, match="not callable"):
        counter()
    with pytest.raises(pickle.PicklingError):
        counter.add(threading.Lock()).result()
    with pytest.raises(pickle.PicklingError, match=r"the result of Counter\.run"):
        counter.run(lambda: threading.Lock()).result()
    with pytest.raises(SystemExit):
        counter.run(lambda: __import__("sys").exit(3)).result()
    with pytest.raises(ValueError, match="the option replicas does not apply to actors"):
        ex.options(replicas=2).actor(Counter)
    with pytest.raises(ValueError, match="needs an actor of this Executor"):
        ex.save(Counter())
    with pytest.raises(RuntimeError, match="only the script can create"):
        counter.run(lambda: Executor().actor(list)).result()
    assert counter.add(1).result() == 1


def test_a_constructor_that_raises_fails_all_calls(ex, caplog):
    counter = ex.actor(Counter, padding=-1)
    counter.add(1), counter.add(1)
    early = counter.add(1)
    for future in (early.exception() and early, counter.get(), ex.save(counter)):
        with pytest.raises(ActorFailed, match="its constructor raised ValueError") as caught:
            future.result()
        assert isinstance(caught.value.__cause__, ValueError)
    wait_until(lambda: caplog.text.count("its future was never read") == 1, "the failure was not logged once")


@pytest.mark.slow
def test_an_actor_stops_with_its_handle_or_when_it_is_killed(ex, cluster, journal, gate):
    dropped, killed = ex.actor(Counter), ex.actor(Counter, journal=journal)
    processes = [actor.ask(os.getpid).result() for actor in (dropped, killed)]
    last = dropped.add_after(5, gate)
    del dropped
    gc.collect()
    unfinished = [killed.add_after(1, gate), killed.add(1)]
    wait_until(lambda: "1" in notes(journal), "the call did not start")
    ex.kill(killed)
    for future in (*unfinished, killed.get()):
        with pytest.raises(ActorFailed, match="has been stopped"):
            future.result()
    gate.touch()
    assert last.result() == 5
    wait_until(lambda: not any(map(psutil.pid_exists, processes)), "the processes did not exit")
    assert not cluster.status()["actors"]


@pytest.mark.slow
def test_shutdown_waits_for_the_calls_and_stops_the_actor(cluster):
    with cluster.executor() as ex:
        counter = ex.actor(Counter)
        process, futures = counter.ask(os.getpid), [counter.add(1) for _ in range(500)]
    assert futures[-1].result(0) == 500
    wait_until(lambda: not psutil.pid_exists(process.result()), "the process did not exit")
    with pytest.raises(RuntimeError, match="after shutdown"):
        counter.add(1)


def test_a_killed_or_cancelled_call_has_no_effect(ex, journal, gate):
    counter = ex.actor(Counter, journal=journal)
    futures = [counter.add(1), counter.add_after(10, gate), *(counter.add(100) for _ in range(3))]
    blocker = ex.options(cores=0, labels=["nowhere"]).submit(int)
    cancelled, orphan, last = counter.add(blocker), counter.add(blocker), counter.add(1_000)
    wait_until(lambda: "10" in notes(journal), "the call did not start")
    assert cancelled.cancel()
    ex.kill(futures[1])
    ex.kill(blocker)
    with pytest.raises(CallKilled):
        futures.pop(1).result()
    with pytest.raises(CallFailed, match="an argument is missing"):
        orphan.result()
    assert [future.result() for future in (*futures, last)] == [1, 101, 201, 301, 1_301]


@pytest.mark.slow
@pytest.mark.parametrize(("retries", "runs"), [(0, 4), pytest.param(4, 5, marks=pytest.mark.slow)])
@pytest.mark.warns
def test_a_call_that_keeps_killing_its_process_has_no_effect(ex, journal, retries, runs):
    counter = ex.options(retries=retries).actor(Counter, journal=journal)
    # A call that crashes before the files of an earlier one have arrived is sent once more.
    assert type(counter.add_and_raise(1).exception()) is KeyError
    crashed, last = counter.add_and_crash(10), counter.add(100)
    assert type(crashed.exception()) is CallFailed
    assert (last.result(), notes(journal).count("10")) == (101, runs)


@pytest.mark.slow
@pytest.mark.warns
def test_no_effect_is_repeated_without_a_fault(ex, shared):
    """The calls span several automatic saves, of a small state, a large one, and one that cannot be pickled."""
    kinds = {"small": (Counter, 0), "large": (Counter, 100_000), "locked": (Locked, 0)}
    actors = {
        name: ex.options(cores=0, retries=2).actor(cls, padding=padding, journal=shared / name)
        for name, (cls, padding) in kinds.items()
    }
    expected = ["created"]
    for number in range(12):
        for actor in actors.values():
            futures = [actor.add(number), actor.get(), actor.add_and_raise(-1), actor.run(bytes, 100_000)]
            if number % 3 == 0:
                futures[-1].result()
        expected += [str(number), "get", "-1"]
        time.sleep(0.2)
    for name, actor in actors.items():
        assert actor.get().result() == 54
        assert notes(shared / name) == [*expected, "get"], name
    with pytest.raises(pickle.PicklingError, match=r"cannot be saved: .*lock"):
        ex.save(actors["locked"]).result()


@pytest.mark.slow
@pytest.mark.warns
def test_a_name_finds_its_actor_until_that_is_killed(ex):
    first = ex.named_actor("orders", Counter, 5)
    assert first.add(1).result() == 6
    del first
    gc.collect()
    assert ex.named_actor("orders", Counter, 100).add(1).result() == 7
    with pytest.raises(ValueError, match="belongs to an actor of the class Counter, not Locked"):
        ex.named_actor("orders", Locked)
    ex.kill(ex.get_actor("orders"))
    with pytest.raises(LookupError, match="there is no actor with the name 'orders'"):
        ex.get_actor("orders")
    assert ex.named_actor("orders", Locked, 100).add(1).result() == 101


def test_a_pool_that_other_calls_have_used_ends_without_a_warning(caplog):
    with Executor(1) as local:
        pool = local.options(cores=0).actor_pool(2, Kind)
        assert local.submit(lambda handle: handle.pid().result(), pool).result()
        wait_until(lambda: len({future.result() for future in [pool.pid(), pool.pid()]}) == 2)
    assert "the pool continues" not in caplog.text
