"""What happens to calls, maps, checkpoints and streams when they take long, or a node, client or leader dies."""

import logging.handlers
import os
import random
import time
from itertools import islice

import pytest
from tests.sim.scripts.events import event, machine
from tests.sim.scripts.planned_faults import LEADER, crash, kill_nodes, later, restart, stall

import tasksprint
from tasksprint.limits import CLIENT_STALLS

pytestmark = pytest.mark.integration


def pausing(make):
    """Yield three items at once, and three more after a while."""
    for number in range(6):
        if number == 3:
            event("pausing")
            time.sleep(10)
        yield make()


def draw():
    return random.random()


@pytest.mark.slow
def test_a_call_runs_again_when_its_machine_dies(simulate):
    def script(ex):
        logging.getLogger("tasksprint").addHandler(handler := logging.handlers.BufferingHandler(9))
        # The call may start before the leader knows that its context is stored, and only then does it count as running.
        assert ex.submit(lambda: time.sleep(1) or event("started") or 1).result() == 1
        ex.shutdown()
        (record,) = handler.buffer
        assert "restarts, because the client client" in record.getMessage() and "2 more of its" in record.getMessage()

    assert simulate(script, {"started": crash("started")}) == ["started", "started"]


@pytest.mark.slow
def test_a_joblib_loop_needs_no_retries_when_its_machine_dies(simulate):
    pytest.importorskip("joblib")

    def script(ex):
        import joblib

        import tasksprint.joblib

        tasksprint.joblib.register()
        with joblib.parallel_config("tasksprint", address="simulated:1"):
            assert joblib.Parallel(2)([joblib.delayed(lambda: time.sleep(1) or event("started") or 1)()]) == [1]

    assert simulate(script, {"started": crash("started")}) == ["started", "started"]


def test_the_first_call_does_not_wait_for_a_dead_machine_to_say_whether_it_shares_the_directory(simulate):
    def script(ex):
        event("one is left")
        time.sleep(5)
        event("none is left")
        began_s = time.monotonic()  # This clock is virtual.
        assert ex.submit(machine).result() == "client-2"
        assert time.monotonic() - began_s < 5

    faults = {"one is left": crash("client-2"), "none is left": [crash("client-1"), later(1, restart("client-2"))]}
    assert simulate(script, faults, clients=2) == list(faults)


@pytest.mark.slow
def test_clients_that_stall_again_and_again_fail_no_call(simulate):
    def script(ex):
        logging.getLogger("tasksprint").addHandler(handler := logging.handlers.BufferingHandler(99))
        calls = [ex.submit(lambda number: time.sleep(40) or number, number) for number in range(6)]
        for turn in range(3):
            for client in (1, 2, 3):  # The calls move from each client to the next, before the first has returned.
                time.sleep(2)
                event(f"{turn} {client}")
            time.sleep(8)
        assert [call.result() for call in calls] == list(range(6))
        warnings = [record.getMessage() for record in handler.buffer if "restart" in record.getMessage()]
        assert warnings and all("--client-timeout" in text and "memory" not in text for text in warnings), warnings

    simulate(script, {f"{turn} {client}": stall(f"client-{client}", 7) for turn in range(3) for client in (1, 2, 3)})


@pytest.mark.slow
def test_a_call_that_kills_its_machines_fails_and_spares_the_others(simulate):
    def script(ex):
        def deadly(path):
            time.sleep(0.5)  # A death counts against a call only once the log knows that the call's inputs exist.
            with open(path, "ab", buffering=0) as tries:
                event(f"try {tries.write(b'.') and tries.tell()}")
            time.sleep(99)

        began_s = time.monotonic()
        error = str(ex.submit(deadly, os.path.abspath("tries")).exception())
        assert "client_died: 3 clients died" in error and "--client-timeout" in error
        assert time.monotonic() - began_s < 45 and ex.submit(abs, -1).result() == 1

    assert len(simulate(script, {f"try {n}": crash(f"try {n}") for n in (1, 2, 3)}, clients=4)) == 3


def test_a_test_fails_if_its_script_does_or_its_fault_never_happens(simulate):
    def script(ex, expected):
        assert ex.submit(abs, -1).result() == expected

    with pytest.raises(AssertionError, match="Traceback"):
        simulate(script, {}, expected=2)
    with pytest.raises(AssertionError, match=r"did not happen: \['never'\]"):
        simulate(script, {"never": crash("client-1")}, expected=1)


@pytest.mark.slow
def test_nested_calls_are_distributed_over_the_cluster(simulate):
    def script(ex):
        def outer():
            with tasksprint.Executor() as inner:
                return list(inner.map(lambda seconds: time.sleep(seconds) or machine(), [2] * 4))

        # The first call may keep its nested calls, and so may a client that has seen only short calls of this job.
        for future in [ex.options(labels=[name]).submit(time.sleep, 5) for name in ("client-1", "client-2")]:
            future.result()
        first = ex.submit(outer)
        assert ex.submit(set, first).result() == set(first.result()) == {"client-1", "client-2"}, first.result()

    simulate(script, {}, clients=2)


@pytest.mark.slow
@pytest.mark.parametrize("victim", ["outer", "inner", LEADER])
def test_nested_calls_survive_the_loss_of_a_machine(simulate, victim):
    def script(ex):
        def leaf(number):
            time.sleep(2)
            if number == 1:
                event("inner")
            time.sleep(2)
            return number

        def outer():
            event("outer")
            return list(tasksprint.Executor().map(leaf, range(6)))

        assert ex.submit(outer).result() == list(range(6))

    events = simulate(script, {"inner": crash(victim)}, coordinators=3 if victim == LEADER else 1)
    assert events.count("outer") == 1 or victim != LEADER


@pytest.mark.slow
def test_a_waiting_call_continues_after_its_client_was_declared_dead(simulate):
    def script(ex):
        def outer():
            event("outer")
            leaves = tasksprint.Executor().map(lambda it: (it == 1 and event("inner"), time.sleep(3), it)[2], range(6))
            return sum(leaves)

        assert ex.submit(outer).result() == 15

    simulate(script, {"inner": stall("outer", 7)}, clients=2)


@pytest.mark.slow
def test_a_map_is_complete_when_a_machine_dies_during_a_slow_item(simulate):
    def script(ex):
        def slow_at_150(number):
            if number == 150:
                event("slow")
                time.sleep(5)
                event("nearly done")
            return number

        assert list(ex.map(slow_at_150, range(300))) == list(range(300))

    assert simulate(script, {"nearly done": crash("nearly done")}, clients=2).count("slow") > 1


@pytest.mark.slow
def test_checkpoints_and_reports_survive_a_killed_client(simulate):
    def script(ex):
        def train():
            first, weights = tasksprint.restored((0, b""))
            for epoch in range(first, 5):
                tasksprint.report(epoch=epoch)
                if epoch == 2:
                    tasksprint.checkpoint((epoch + 1, b"w" * 800_000))
                    time.sleep(5)
                    event("copied")
            return first, weights.count(b"w")

        future = ex.submit(train)
        assert future.result() == (3, 800_000)
        assert future.reports == [{"epoch": epoch} for epoch in range(5)]

    simulate(script, {"copied": crash("copied")}, clients=2)


@pytest.mark.slow
def test_a_call_and_its_reports_survive_the_leader(simulate):
    def script(ex):
        def work():
            tasksprint.report(step="first")
            event("halfway")
            time.sleep(5)
            tasksprint.report(step="last")
            return 1

        future = ex.submit(work)
        assert (future.result(), future.reports) == (1, [{"step": "first"}, {"step": "last"}])

    simulate(script, {"halfway": crash(LEADER)}, coordinators=3)


@pytest.mark.parametrize("fault", [kill_nodes, crash])
@pytest.mark.slow
def test_items_arrive_before_a_later_slow_one_and_survive_a_failure(simulate, fault):
    """The items are random, so the generator must get the same seed again, and keep it from step to step."""

    def script(_):
        with tasksprint.Executor("simulated:1", seed=5) as ex:
            expected = list(ex.stream(pausing, draw))
        with tasksprint.Executor("simulated:1", seed=5) as ex:
            stream, began_s = ex.stream(pausing, draw), time.monotonic()
            first = list(islice(stream, 3))
            assert time.monotonic() < began_s + 5
            time.sleep(1)
            event("received")
            assert first + list(stream) == expected and len(set(expected)) == 6

    assert simulate(script, {"received": fault("pausing")}) == ["pausing", "pausing", "received", "pausing"]


@pytest.mark.slow
def test_a_generator_that_yields_other_items_after_a_failure_fails_its_stream(simulate):
    def script(ex):
        stream = ex.stream(pausing, time.time_ns)
        assert len(list(islice(stream, 3))) == 3
        time.sleep(1)
        event("received")
        with pytest.raises(tasksprint.ActorFailed, match="yielded different items"):
            next(stream)

    simulate(script, {"received": kill_nodes("pausing")})


@pytest.mark.slow
@pytest.mark.parametrize(("clients", "slots"), [(3, 4), (1, 3)])
def test_calls_keep_all_slots_busy_and_start_once(simulate, clients, slots):
    def script(ex, workers):
        def nap(seconds, _data):
            event("nap")
            time.sleep(seconds)

        data = ex.put(bytes(100))
        ex.submit(nap, 0, data).result()  # The clients now expect such calls to be short.
        began = time.monotonic()
        for call in [ex.submit(nap, 3 * (n < 2 * workers), ex.submit(int) if n % 2 else data) for n in range(60)]:
            call.result()
        assert time.monotonic() - began < 7.5

    assert simulate(script, {}, clients=clients, slots=slots, workers=clients * slots) == ["nap"] * 61


def test_a_second_executor_gets_a_name_only_when_the_first_has_given_it_up(simulate):
    def script(ex):
        from concurrent.futures.process import BrokenProcessPool

        with type(ex)("simulated:1", name="scan") as first:
            with pytest.raises(BrokenProcessPool, match="the name 'scan' is in use"):
                type(ex)("simulated:1", name="scan").futures()
            assert first.submit(abs, -1).result() == 1
        with type(ex)("simulated:1", name="scan") as later:
            assert [future.result() for future in later.futures()] == [1]
            later.end()

    simulate(script, {})


@pytest.mark.parametrize("kind", ["side_effects", "actor"])
@pytest.mark.parametrize("stalls", [CLIENT_STALLS - 1, CLIENT_STALLS])
@pytest.mark.slow
def test_a_call_fails_only_if_its_machine_stalls_again_and_again(simulate, kind, stalls):
    def script(ex, kind, fails):
        from tests.sim.scripts.classes import Counter

        def heavy():
            event("started")
            time.sleep(6)

        submit = ex.actor(Counter).run if kind == "actor" else ex.options(side_effects=True).submit
        error = submit(heavy).exception()
        assert "--client-timeout" in str(error) if fails else error is None
        assert submit(abs, -1).result() == 1

    def stall_again(cluster):
        stall("started", 3)(cluster)
        if [name for name, _ in cluster.events].count("started") < stalls:
            cluster.plan["started"] = stall_again

    events = simulate(script, {"started": stall_again}, kind=kind, fails=stalls == CLIENT_STALLS)
    assert stalls <= events.count("started") <= stalls + 1
