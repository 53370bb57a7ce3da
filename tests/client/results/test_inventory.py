"""Tests of a client that holds more results than fit in one message."""

import pytest
from tests.client.harness import INFO, JOB, JOB_ID, ClientHarness, assign, keep, result

from tasksprint.client.core import effects
from tasksprint.client.results import inventory, result_table
from tasksprint.view.client_changes import Drop, JobEnded
from tasksprint.view.operations import Held
from tasksprint.wire import messages as wire
from tasksprint.wire.results import StoredResult, pack_small, result_key

DIGEST = b"r" * 16


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inventory, "PART_RESULTS", 2)


def earlier(tasks: int) -> dict[int, StoredResult]:
    packed = pack_small(result())
    assert packed is not None
    return {result_key(task, 1): packed for task in range(1, tasks + 1)}


def tasks_of(held: list[Held]) -> list[int]:
    return [task for each in held for task, _, _ in each.results]


def offers(harness: ClientHarness) -> list[tuple[int, list[int]]]:
    return [(each.part, tasks_of(each.held)) for each in harness.sent(wire.OfferResults)]  # type: ignore[union-attr]


def registered(harness: ClientHarness) -> list[int]:
    """Register the client, and return the tasks whose results the registration lists."""
    harness.connect()
    (register,) = harness.sent(wire.RegisterClient)
    harness.receive(wire.Registered(1, 7))
    return tasks_of(register.held)  # type: ignore[union-attr]


def test_newest_results_go_with_the_registration_and_the_rest_follow_oldest_first() -> None:
    harness = ClientHarness(held={JOB_ID: earlier(9)})
    assert registered(harness) == [8, 9]
    assert offers(harness) == [(1, [2, 1]), (2, [4, 3])], "only two batches are outstanding at a time"
    harness.receive(wire.Offered(7, 1))
    assert offers(harness) == [(3, [6, 5])]
    harness.receive(wire.Offered(7, 1))
    harness.receive(wire.Offered(6, 2))
    assert offers(harness) == [], "duplicate acknowledgements and those of another session are ignored"
    harness.receive(wire.Offered(7, 2))
    assert offers(harness) == [(4, [7])]


def test_unacknowledged_batch_is_resent_after_a_reconnect() -> None:
    harness = ClientHarness(held={JOB_ID: earlier(9)})
    registered(harness)
    offers(harness)
    harness.receive(wire.Offered(7, 1))
    harness.client.disconnected(harness.dial.number, harness.now)
    harness.take()
    harness.connect()
    assert offers(harness) == [(2, [4, 3]), (3, [6, 5])]


def test_a_drop_waits_for_the_full_update_that_follows_the_inventory() -> None:
    """The coordinators may drop a result, then learn that this client holds it, and rely on it."""
    harness = ClientHarness(held={JOB_ID: earlier(5)})
    registered(harness)
    harness.view(INFO, keep(5, 4), whole=True)
    harness.take()
    harness.view(Drop(JOB, 3, 1), Drop(JOB, 5, 1))
    harness.receive(wire.Offered(7, 1))
    harness.view(Drop(JOB, 1, 1))  # An acknowledgement can overtake an earlier change.
    harness.receive(wire.Offered(7, 2))
    harness.view(Drop(JOB, 2, 1))
    assert not harness.take(effects.DropResult)
    harness.view(INFO, keep(4, 2, 1), whole=True)
    assert [each.task for each in harness.take(effects.DropResult)] == [3, 5]  # type: ignore[union-attr]
    harness.view(Drop(JOB, 4, 1))
    assert [each.task for each in harness.take(effects.DropResult)] == [4]  # type: ignore[union-attr]


def test_nothing_is_dropped_before_the_inventory_is_complete() -> None:
    """The first full update covers only the results that were listed in the registration."""
    harness = ClientHarness(held={JOB_ID: earlier(5), "over": earlier(1)})
    assert registered(harness) == [1, 5]
    harness.take()
    harness.view(INFO, keep(5), whole=True)
    harness.receive(wire.Offered(7, 1))
    assert not harness.take(effects.DropResult, effects.DropLeftovers, effects.DropJob)
    harness.receive(wire.Offered(7, 2))
    (poll,) = harness.sent(wire.Poll)
    assert poll.known == 0, "a complete inventory triggers a request for a full update"  # type: ignore[union-attr]
    harness.client.disconnected(harness.dial.number, harness.now)
    harness.take()
    harness.connect()
    (poll,) = harness.sent(wire.Poll)
    assert poll.known == 0, "the full update is requested until it arrives"  # type: ignore[union-attr]
    harness.view(INFO, keep(5, 4, 2), whole=True)
    found = harness.take(effects.DropResult, effects.DropLeftovers)
    assert [each.task for each in found if isinstance(each, effects.DropResult)] == [1, 3]
    assert effects.DropLeftovers((JOB_ID,)) in found
    harness.client.disconnected(harness.dial.number, harness.now)
    harness.take()
    harness.connect()
    (poll,) = harness.sent(wire.Poll)
    assert poll.known == harness.index  # type: ignore[union-attr]


def test_result_created_during_a_full_update_is_kept() -> None:
    harness = ClientHarness(slots=3)
    harness.join(assign(1), assign(2), assign(3))
    runs = harness.run()
    harness.finish(runs[0], result())
    harness.finish(runs[1], result())
    harness.take()
    harness.receive(wire.View(500, 0, True, [INFO, assign(2)], more=True))
    harness.finish(runs[2], result())
    harness.receive(wire.View(500, 0, True, [keep()]))
    assert [each.task for each in harness.take(effects.DropResult)] == [1]  # type: ignore[union-attr]
    assert harness.client.results.of_job(JOB) == [(2, 1), (3, 1)], (
        "task 2 was still assigned, and task 3 finished during the update"
    )


def test_many_results_are_dropped_incrementally(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inventory, "PART_RESULTS", 100)
    monkeypatch.setattr(result_table, "CLEANUP_BATCH", 10)
    harness = ClientHarness(held={JOB_ID: earlier(35)})
    registered(harness)
    harness.take()
    harness.view(INFO, whole=True)
    counts = [len(harness.take(effects.DropResult)) for _ in range(5)]
    assert counts == [10, 10, 10, 5, 0]


def test_full_update_from_a_deposed_leader_does_not_revive_a_job() -> None:
    harness = ClientHarness()
    registered(harness)
    harness.view(INFO, whole=True)
    old = harness.index
    harness.view(JobEnded(JOB))
    harness.receive(wire.View(old, 0, True, [INFO]))
    assert not harness.client.jobs


def test_copied_result_survives_a_full_update_until_its_report_is_acknowledged() -> None:
    harness = ClientHarness()
    registered(harness)
    harness.view(INFO, whole=True)
    harness.client.copied((JOB, 5, 1), result(), harness.now)
    harness.take()
    harness.view(INFO, whole=True, acked=0)
    assert not harness.take(effects.DropResult)
    harness.view(INFO, whole=True)
    assert harness.take(effects.DropResult)
