"""Calls and actors that call actors, through handles that they were given."""

import asyncio
import concurrent.futures
import os
import pickle
import time

import pytest
from tests.cluster.actors.classes import Counter, Node, Service, add_all, note, notes
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import ActorFailed, CallFailed
from tasksprint.executor.actors.letters import Letters
from tasksprint.worker import current_call
from tasksprint.worker.letters import mailbox, sending


@pytest.fixture(scope="module")
def cluster_options():
    return {"clients": 2, "slots": 2}


@pytest.mark.slow
def test_calls_share_an_actor(ex):
    counter = ex.actor(Counter)
    totals = list(ex.map(add_all, [counter] * 4, [[1, 1, 1]] * 4))
    assert sorted(total for each in totals for total in each) == list(range(1, 13))

    def use(handles):
        (counter,) = handles
        failed, large = counter.add_and_raise(0), counter.run(bytes.upper, b"a" * 100_000)
        concurrent.futures.wait([failed, large])
        counter.add(counter.get())  # Nobody waits for this call.
        return repr(failed.exception()), large.result() == b"A" * 100_000, hasattr(counter, "total"), counter

    assert ex.submit(use, {counter}).result() == ("KeyError(12)", True, False, counter)
    assert counter.get().result() == 24

    def nested(executor, counter):
        return sorted(total for (total,) in executor.map(add_all, [counter] * 3, [[1]] * 3))

    assert ex.submit(nested, ex, counter).result() == [25, 26, 27]
    ex.kill(counter)
    with pytest.raises(ActorFailed, match="has been stopped"):
        ex.submit(add_all, counter, [1]).result()


def test_a_method_is_a_function_and_its_future_is_awaitable(ex):
    class Front:
        async def add(self, method):
            return await method(1)

    async def add_in_script():
        with pytest.raises(TypeError, match="wrap_future"):
            await asyncio.wait([counter.get()])
        return await asyncio.gather(counter.add(1), counter.add(1))

    counter = ex.actor(Counter)
    assert ex.actor(Front).add(counter.add).result() == 1
    assert asyncio.run(add_in_script()) == [2, 3]
    assert sorted(ex.map(counter.add, [1, 1])) == [4, 5]
    assert isinstance(ex.submit(counter.add_and_raise, 0).exception(), KeyError)
    with pytest.raises(AttributeError, match=r"as in actor\.add\("):
        counter.add.remote(1)


@pytest.mark.slow
def test_a_call_knows_the_grace_time_once_its_first_letter_is_accepted(cluster):
    def read_grace(counter):
        counter.get()
        return float((mailbox.folder_of(current_call.current.task) / sending.GRACE).read_bytes())

    with cluster.executor(grace_s=900) as ex:
        assert ex.submit(read_grace, ex.actor(Counter)).result() == 900


@pytest.mark.slow
@pytest.mark.warns
def test_a_call_that_runs_again_gets_the_recorded_answers(ex, cluster, journal):
    def crash_once(counter, first, second):
        is_first = not notes(journal)
        totals = add_all(counter, first if is_first else second)
        note(journal, totals[0] if totals else 0)
        if is_first:
            os._exit(1)
        return totals

    counter, patient = ex.actor(Counter), ex.options(retries=1)
    assert patient.submit(crash_once, counter, [1, 2], [1, 2, 3]).result() == [1, 3, 6]
    for second, message in [([1, 5], "called Counter.add with other arguments"), ([1], "returned where it first")]:
        journal.unlink()
        with pytest.raises(CallFailed, match=message):
            patient.submit(crash_once, counter, [1, 2], second).result()
    assert counter.get().result() == 12


@pytest.mark.slow
@pytest.mark.parametrize("is_reversed", [False, True])
def test_actors_that_wait_for_each_other_get_an_error(ex, monkeypatch, is_reversed):
    reports, wait = [], Letters._wait

    def in_reverse(*report):
        """Handle the first two reports that an actor is waiting in the opposite order."""
        reports.append(report)
        for each in reversed(reports) if len(reports) == 2 else reports[2:][-1:]:
            wait(*each)

    if is_reversed:
        monkeypatch.setattr(Letters, "_wait", in_reverse)
    first, second = ex.actor(Node, []), ex.actor(Node, [])
    first.adopt(second), second.adopt(first).result()
    with pytest.raises(CallFailed, match=r"cycle: Node\.add waits for Node\.add waits for Node\.add"):
        first.add(1).result(TIMEOUT_S)
    assert first.tell(first, "count").result() is None  # A cycle in which nobody waits is fine.
    assert (first.count().result(), second.count().result()) == (2, 1)


@pytest.mark.slow
def test_shutdown_waits_for_the_calls_that_running_calls_make(cluster, journal):
    def later(counter):
        time.sleep(0.3)
        counter.run(note, journal, len(bytes(100_000)))
        counter.run(len, bytes(100_000))

    with cluster.executor() as executor:
        future = executor.submit(later, executor.actor(Counter))
    assert (future.result(), notes(journal)) == (None, ["100000"])


@pytest.mark.slow
def test_a_handle_works_only_with_its_own_executor(ex, cluster):
    data = pickle.dumps(ex.actor(Counter))
    with cluster.executor() as other, pytest.raises(ActorFailed, match="comes from another Executor"):
        other.submit(lambda own: pickle.loads(data).add(1), other.actor(Counter)).result()


@pytest.mark.slow
def test_named_actors_call_each_other_in_a_later_script(cluster):
    with cluster.executor(name="tree") as executor:
        assert executor.named_actor("root", Node, [executor.named_actor("leaf", Counter)]).add(1).result() == 1
    with cluster.executor(name="tree") as executor:
        with pytest.raises(ActorFailed, match="has not called get_actor"):
            executor.get_actor("root").add(1).result()
        executor.get_actor("leaf")
        assert executor.get_actor("root").add(1).result() == 2
        executor.end()


@pytest.mark.slow
@pytest.mark.warns
def test_an_async_actor_has_one_loop_and_its_reads_overlap(ex):
    service, counter = ex.actor(Service), ex.actor(Counter)
    assert service.is_same_loop().result()
    wait_until(lambda: service.count().result() > 10, "the loop does not run between calls")
    early = service.meet(5, counter)
    wait_until(early.running, "the call did not start")
    futures = [early, *(service.meet(5, counter) for _ in range(4))]
    assert sorted(future.result(TIMEOUT_S) for future in futures) == [1, 2, 3, 4, 5]
    assert "it has started the task Service._tick" in str(ex.save(service).exception())
