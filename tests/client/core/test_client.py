"""Tests of how the client's core turns updates from the coordinators into fetches, runs and reports."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.client.harness import JOB, JOB_ID, ClientHarness, assign, piece, result, supplier

from tasksprint import limits
from tasksprint.client.core import effects
from tasksprint.view.client_changes import Cancel, Drop, GiveBack, JobEnded, JobInfo
from tasksprint.view.operations import Done, Failed, Lost, NotReturned, Returned, Unreachable
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece, Result

# --- Inputs ---


def test_task_runs_when_its_inputs_arrive_and_the_report_lists_their_digests() -> None:
    harness = ClientHarness()
    harness.join(supplier(1), assign(2, (1, "a"), (1, "b"), keys=("value",)))
    assert harness.take(effects.FetchPieces) == [
        effects.FetchPieces(JOB, JOB_ID, "other", "other:1", [(1, 1, "a"), (1, 1, "b")])
    ]
    harness.client.fetched_piece((JOB, 1, 1, "a"), b"r" * 16, piece(), harness.now)
    assert not harness.run()
    harness.client.fetched_piece((JOB, 1, 1, "b"), b"r" * 16, piece(), harness.now)
    (run,) = harness.run()
    assert [each.key for each in run.inputs] == ["a", "b"]
    harness.finish(run, result())
    (done,) = harness.reported(Done)
    assert isinstance(done, Done)
    assert (done.task, done.values, done.inputs) == (2, {"value": b"1"}, [(1, 1, b"r" * 16)])


def test_local_chain_of_tasks_continues_without_a_message_from_the_leader() -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1), supplier(1, "me"), assign(2, (1, "value")))
    (first,) = harness.run()
    harness.finish(first, result())
    (second,) = harness.run()
    assert (first.assign.task, second.assign.task) == (1, 2)
    assert not harness.take(effects.FetchPieces)


def test_task_with_a_local_input_starts_immediately() -> None:
    """The task must not wait for another event: an idle client would next wake up only for a heartbeat."""
    harness = ClientHarness(slots=1)
    harness.join(assign(1))
    (first,) = harness.run()
    harness.finish(first, result())
    harness.take()
    harness.view(supplier(1, "me", done=True), assign(2, (1, "value")))
    assert [each.assign.task for each in harness.take(effects.Run) if isinstance(each, effects.Run)] == [2]


def test_fetch_is_redirected_when_the_supplier_changes() -> None:
    harness = ClientHarness()
    harness.join(supplier(1, "first"), assign(2, (1, "a")))
    harness.take()
    harness.view(supplier(1, "second", attempt=2))
    found = harness.take(effects.StopFetching, effects.FetchPieces)
    assert [type(effect).__name__ for effect in found] == ["StopFetching", "FetchPieces"]
    assert (found[1].client, found[1].pieces) == ("second", [(1, 2, "a")])  # type: ignore[union-attr]
    harness.client.fetched_piece((JOB, 1, 1, "a"), b"late" * 4, piece(), harness.now)
    assert harness.take(effects.DropFetched), "a late piece from the old supplier is discarded"
    assert not harness.run()


def test_marking_the_same_supplier_as_done_does_not_restart_the_fetch() -> None:
    harness = ClientHarness()
    harness.join(supplier(1), assign(2, (1, "a")))
    harness.take()
    harness.view(supplier(1, done=True))
    assert not harness.take(effects.StopFetching, effects.FetchPieces)


@pytest.mark.parametrize("where", ["local, finished later", "local, already finished", "elsewhere"])
def test_missing_pieces_fail_the_consumer_only_once(where: str) -> None:
    """Two pieces are missing. The first fails the attempt, and the second must not fail it again."""
    harness = ClientHarness()
    rows = (supplier(1, "other" if where == "elsewhere" else "me"), assign(2, (1, "a"), (1, "b")))
    if where == "elsewhere":
        harness.join(*rows)
        harness.take()
        harness.client.fetch_failed((JOB, 1, 1, "a"), "missing_key", "task 1 has no piece 'a'", harness.now)
        harness.client.fetch_failed((JOB, 1, 1, "b"), "missing_key", "task 1 has no piece 'b'", harness.now)
    else:
        harness.join(assign(1))
        (run,) = harness.run()
        if where == "local, already finished":
            harness.finish(run, result("c"))
            harness.view(*rows)
        else:
            harness.view(*rows)
            harness.finish(run, result("c"))
    harness.take()
    (failed,) = harness.reported(Failed)
    assert isinstance(failed, Failed)
    assert (failed.task, failed.kind) == (2, "missing_key")
    assert "no piece 'a'" in failed.error
    assert not harness.client.input_tracker.waiting(JOB)


def test_failed_fetch_is_reported_and_retried() -> None:
    harness = ClientHarness()
    harness.join(supplier(1), assign(2, (1, "a")))
    harness.take()
    harness.client.fetch_failed((JOB, 1, 1, "a"), "unreachable", "connection refused", harness.now)
    (progress_sent,) = harness.reported(Unreachable)
    assert progress_sent == Unreachable(JOB, 1, 1, "other", 2, 1, "connection refused", "unreachable")
    harness.advance(900)
    assert not harness.take(effects.FetchPieces)
    harness.advance(200)
    assert harness.take(effects.FetchPieces), "the fetch is retried, as there may be no other supplier"


def test_recorded_local_result_that_is_missing_is_reported_as_lost() -> None:
    harness = ClientHarness()
    harness.join(supplier(1, "me", done=True), assign(2, (1, "a")))
    assert harness.reported(Lost) == [Lost(JOB, 1, 1)]


def test_piece_is_fetched_once_and_dropped_with_its_job() -> None:
    harness = ClientHarness()
    harness.join(supplier(1), assign(2, (1, "a")))
    harness.take()
    harness.client.fetched_piece((JOB, 1, 1, "a"), b"r" * 16, piece(), harness.now)
    harness.view(assign(3, (1, "a")))
    assert not harness.take(effects.FetchPieces)
    harness.view(JobEnded(JOB))
    # This effect deletes the job's directory, including the fetched files.
    assert len(harness.take(effects.DropJob)) == 1
    assert not harness.client.input_tracker.fetched.bytes
    assert harness.client.input_tracker.fetched.bytes == 0 and not harness.client.jobs


# --- Cancelling and handing back attempts ---


def test_cancel_while_waiting_for_an_input() -> None:
    harness = ClientHarness()
    harness.join(supplier(1), assign(2, (1, "a")))
    harness.take()
    harness.view(Cancel(JOB, 2, 1))
    assert harness.take(effects.StopFetching)
    assert not harness.client.input_tracker.waiting(JOB)


def test_cancel_while_waiting_for_a_node() -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1), assign(2))
    (run,) = harness.run()
    harness.view(Cancel(JOB, 2, 1))
    assert not harness.take(effects.CancelRun)
    harness.finish(run, result())
    assert not harness.run()


def test_cancel_while_running_ignores_later_messages_from_the_node() -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1), assign(2))
    (run,) = harness.run()
    harness.view(Cancel(JOB, 1, 1))
    (cancel,) = harness.take(effects.CancelRun)
    assert (cancel.node, cancel.task) == (run.node, 1)  # type: ignore[union-attr]
    assert not harness.run(), "the node is not free yet"
    harness.client.node_stopped(run.node, (JOB, 1, 1), harness.now)
    (second,) = harness.run()
    harness.client.result_made((JOB, 1, 1), result(), harness.now)
    harness.client.node_failed(run.node, (JOB, 1, 1), "error", "too late", harness.now)
    harness.finish(second, result())
    assert [report.task for report in harness.reported(Done)] == [2]
    assert not harness.reported(Failed)


def test_cancel_between_node_completion_and_result_hashing() -> None:
    """The attempt is cancelled while its files are being hashed, so its result is discarded."""
    harness = ClientHarness()
    harness.join(assign(1))
    (run,) = harness.run()
    harness.client.node_done(run.node, (JOB, 1, 1), harness.now)
    harness.view(Cancel(JOB, 1, 1))
    assert not harness.take(effects.CancelRun)
    harness.client.result_made((JOB, 1, 1), result(), harness.now)
    assert not harness.reported(Done) and not harness.client.results.of_job(JOB)


def test_cancel_after_the_result_was_made() -> None:
    harness = ClientHarness()
    harness.join(assign(1))
    (run,) = harness.run()
    harness.finish(run, result())
    harness.view(Cancel(JOB, 1, 1))
    harness.view(Drop(JOB, 1, 1))
    assert harness.take(effects.DropResult)


def test_only_tasks_that_have_not_started_are_handed_back() -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1), assign(2), supplier(3), assign(4, (3, "a")))
    (run,) = harness.run()
    for task in (1, 2, 4):
        harness.view(GiveBack(JOB, task, 1))
    assert harness.reported(Returned) == [Returned(JOB, 2, 1, True), Returned(JOB, 4, 1, True)]
    harness.finish(run, result())
    assert [report.task for report in harness.reported(Done)] == [1]
    assert not harness.run()


@pytest.mark.parametrize("is_recall", [False, True])
@pytest.mark.parametrize("side_effects", [False, True])
@pytest.mark.parametrize("is_unstarted", [False, True])
def test_a_task_at_a_node_is_handed_back_once_the_node_gives_it_up(is_recall, side_effects, is_unstarted) -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1, side_effects=side_effects))
    (run,) = harness.run()
    harness.view(GiveBack(JOB, 1, 1, is_recall))
    assert harness.take(effects.RecallRun) == [effects.RecallRun(run.node, JOB, 1, 1, not side_effects, is_recall)]
    harness.client.run_not_recalled((JOB, 1, 1), harness.now)
    assert harness.reported(NotReturned) == [NotReturned(JOB, 1, 1)]
    harness.client.run_recalled((JOB, 1, 1), harness.now, is_unstarted=is_unstarted)
    assert harness.reported(Returned) == [Returned(JOB, 1, 1, is_unstarted)]


def test_an_attempt_whose_node_has_exited_is_not_reported_as_unstarted() -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1))
    (run,) = harness.run()
    harness.client.node_gone(run.node, "killed", harness.now)
    harness.view(GiveBack(JOB, 1, 1, is_recall=True))
    assert harness.reported(Returned) == [Returned(JOB, 1, 1, is_unstarted=False)]


# --- Nodes ---


def test_each_failed_node_start_fails_exactly_one_attempt() -> None:
    harness = ClientHarness(slots=2)
    harness.join(assign(1), assign(2), assign(3))
    starts = 0
    for _ in range(10):
        for node in harness.starts():
            starts += 1
            harness.client.node_gone(node, "cannot start: no such file", harness.now)
    assert starts == 3, "one start per attempt, after which nothing is left to run"
    assert [(report.task, report.kind) for report in harness.reported(Failed)] == [
        (1, "start"),
        (2, "start"),
        (3, "start"),
    ]  # type: ignore[union-attr]
    harness.view(assign(1, attempt=2))
    assert len(harness.starts()) == 1


def test_tasks_queued_on_a_crashed_node_run_on_another_node() -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1))
    (first,) = harness.run()
    harness.finish(first, result(run_us=10))
    harness.view(*(assign(task) for task in range(2, 6)))
    runs = harness.run()
    assert len(runs) > 1, "short tasks are queued on the node in advance"
    harness.client.node_failed(runs[0].node, (JOB, 2, 1), "crash", "SIGSEGV", harness.now)
    harness.client.node_gone(runs[0].node, "SIGSEGV", harness.now)
    again = harness.run()
    assert [run.assign.task for run in again][:1] == [3], "requeued tasks keep their order"
    assert {run.node for run in again} != {runs[0].node}
    assert [report.task for report in harness.reported(Failed)] == [2]


def test_a_refused_run_goes_to_another_node() -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1))
    (run,) = harness.run()
    harness.client.node_refused(run.node, (JOB, 1, 1), harness.now)
    harness.client.node_gone(run.node, "the node exited", harness.now)
    (again,) = harness.run()
    assert again.node != run.node and not harness.reported(Failed)


def test_tasks_with_zero_cores_need_no_slot() -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1), assign(2, cores=0), assign(3, cores=0))
    assert sorted(run.assign.task for run in harness.run()) == [1, 2, 3]


def test_missing_or_oversized_values_for_the_scheduler_fail_the_task() -> None:
    harness = ClientHarness(slots=3)
    harness.join(assign(1, keys=("other",)), assign(2, keys=("value",)))
    first, second = harness.run()
    harness.finish(first, result("value"))
    large = result("value")
    large.pieces["value"] = piece(b"x" * (limits.VALUES_BYTES + 1))
    harness.finish(second, large)
    errors = {report.task: report.error for report in harness.reported(Failed) if isinstance(report, Failed)}
    assert "requested the piece 'other'" in errors[1]
    assert "pass a file" in errors[2]


# --- Fetch requests from other clients ---


def fetch(harness: ClientHarness, request: int, task: int = 1, key: str = "value", job_id: str = JOB_ID) -> None:
    harness.client.fetches_requested(5, wire.Fetch(request, job_id, task, 1, key), harness.now)


def gone(harness: ClientHarness) -> list[tuple[int, str]]:
    return [(e.request, e.kind) for e in harness.take(effects.ServeGone) if isinstance(e, effects.ServeGone)]


def test_a_fetch_waits_until_the_attempt_is_done() -> None:
    harness = ClientHarness()
    harness.join(assign(1))
    (run,) = harness.run()
    fetch(harness, 1)
    fetch(harness, 2, key="none")
    fetch(harness, 3)
    harness.client.fetch_stopped(5, 3)
    harness.advance(10 * limits.FETCH_UNKNOWN_MS)
    assert not harness.take(effects.ServeTogether, effects.ServeGone), "the requests wait while the attempt is running"
    harness.finish(run, result())
    refused, served = harness.take(effects.ServeTogether, effects.ServeGone)
    assert isinstance(served, effects.ServeTogether) and isinstance(refused, effects.ServeGone)
    assert ([each.request for each in served.pieces], served.answers, refused.request) == ([1], False, 2)
    fetch(harness, 4)
    assert harness.take(effects.ServeTogether)


def test_fetch_of_an_unknown_attempt_is_refused_after_a_timeout() -> None:
    """The request waits first, because the requester may have received a newer update than this client."""
    harness = ClientHarness()
    harness.join()
    fetch(harness, 1)
    fetch(harness, 2, job_id="u" * 32)
    harness.advance(limits.FETCH_UNKNOWN_MS - 20)
    assert not gone(harness)
    harness.connect()
    harness.view(assign(1))
    harness.advance(40)
    assert gone(harness) == [(2, "unknown")], "request 1 keeps waiting, because its attempt has been assigned"
    assert harness.client.next_wake() <= harness.now + limits.FETCH_UNKNOWN_MS


def test_a_fetch_of_a_cancelled_attempt_or_an_ended_job_is_answered_at_once() -> None:
    harness = ClientHarness()
    harness.join(assign(1), assign(2))
    fetch(harness, 1, task=1)
    fetch(harness, 2, task=2)
    harness.view(Cancel(JOB, 1, 1))
    assert gone(harness) == [(1, "moved")]
    harness.view(JobEnded(JOB))
    assert [request for request, _ in gone(harness)] == [2]
    fetch(harness, 3)
    assert gone(harness) == [(3, "ended")]


def test_request_on_a_closed_connection_gets_no_response() -> None:
    harness = ClientHarness()
    harness.join(assign(1))
    (run,) = harness.run()
    fetch(harness, 1)
    harness.client.fetch_stopped(5, None)
    harness.finish(run, result())
    assert not harness.take(effects.ServeTogether)


def test_latest_progress_is_sent_once_with_the_next_heartbeat(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "PROGRESS_ROWS", 2)
    harness = ClientHarness(slots=3)
    harness.join(assign(1), assign(2), assign(3))
    harness.run()

    def progress_sent() -> list[list[tuple[int, int, int, int]]]:
        harness.view()
        harness.advance(limits.ALIVE_MS)
        return [message.progress for message in harness.sent(wire.Alive)]  # type: ignore[union-attr]

    for fraction in (0.1, 0.5, 7.0):
        harness.client.progressed((JOB, 1, 1), fraction, harness.now)
    for task in (2, 3, 4):
        harness.client.progressed((JOB, task, 1), 0.25 * task - 0.75, harness.now)
    assert progress_sent() == [[(JOB, 1, 1, 1_000), (JOB, 2, 1, 0)]]
    assert progress_sent() == [[(JOB, 3, 1, 0)]], "the overflow is sent next, and the unknown task 4 is ignored"
    assert progress_sent() == [[]]
    harness.client.disconnected(harness.dial.number, harness.now)
    harness.take()
    harness.connect()
    assert [*progress_sent(), *progress_sent()] == [[(JOB, 1, 1, 1_000), (JOB, 2, 1, 0)], [(JOB, 3, 1, 0)]], (
        "progress is resent after a reconnect"
    )
    harness.client.progressed((JOB, 1, 1), 0.5, harness.now)
    harness.receive(wire.Unregistered("me", harness.client.session.incarnation))
    harness.receive(wire.Registered(2, 99))
    assert progress_sent() == [[]], "progress from the expired session is discarded"


def test_the_store_is_told_which_results_are_copies() -> None:
    harness = ClientHarness()
    harness.join(assign(1))
    harness.finish(*harness.run(), result())
    harness.client.copied((JOB, 2, 1), result(), harness.now)
    assert [(each.task, each.is_copy) for each in harness.take(effects.KeepResult)] == [(1, False), (2, True)]


def test_a_fetch_of_a_lost_result_is_refused_at_once() -> None:
    """The requester may have asked for the holders before the loss was in the log."""
    harness = ClientHarness()
    harness.join(assign(1))
    (run,) = harness.run()
    harness.finish(run, result())
    harness.client.result_lost(JOB, 1, 1, harness.now)
    fetch(harness, 1)
    assert gone(harness) == [(1, "lost")]


def test_lost_input_does_not_count_as_a_task_failure() -> None:
    """The input file has disappeared, so both its producer and its consumer run again."""
    harness = ClientHarness()
    harness.join(assign(1), supplier(1, "me"), assign(2, (1, "value")))
    (run,) = harness.run()
    made = Result(b"r" * 16, {"value": Piece(1, b"p" * 16, True, path=Path("/folder/file"))}, 1, run_us=1_000_000)
    harness.finish(run, made)
    (run,) = harness.run()
    harness.client.node_done(run.node, (JOB, 2, 1), harness.now)
    harness.client.inputs_lost((JOB, 2, 1), ["/folder/file"], harness.now)
    assert harness.reported(Failed) == []
    assert harness.reported(Lost) == [Lost(JOB, 1, 1)]
    assert harness.reported(Returned) == [Returned(JOB, 2, 1)]
    assert harness.take(effects.CancelRun) == [], "the node is free"


def test_heartbeat_lists_a_job_as_starting_until_it_has_a_node() -> None:
    harness = ClientHarness()
    harness.join(assign(1))
    for starting in ([JOB], []):
        harness.advance(limits.ALIVE_MS)
        (alive,) = harness.sent(wire.Alive)
        assert isinstance(alive, wire.Alive) and alive.starting == starting
        harness.view()
        if starting:
            harness.client.node_ready(1, harness.now)
            harness.run()


def test_job_that_waits_for_a_slot_is_not_listed_as_starting() -> None:
    harness = ClientHarness(slots=1)
    harness.join(assign(1))
    harness.run()
    harness.view(JobInfo(JOB + 1, "other", "other", ["node"], "", 0, 0), replace(assign(1), job=JOB + 1))
    harness.advance(limits.ALIVE_MS)
    assert harness.client.slots.without_node() == []


def test_the_reports_of_a_chain_of_short_tasks_are_sent_together_when_it_runs_out() -> None:
    harness = ClientHarness(slots=1)
    harness.join(
        assign(1), *(change for n in range(1, 9) for change in (supplier(n, "me"), assign(n + 1, (n, "value"))))
    )
    batches = []
    for _ in range(9):
        (run,) = harness.run()
        batches.append(len(harness.sequences))
        harness.finish(run, result(run_us=1_000))
        harness.view()
    harness.take()
    assert batches[:5] == [0] * 5
    assert len(harness.reported(Done)) == 9


def test_a_report_is_not_delayed_by_tasks_that_wait_for_another_client() -> None:
    harness = ClientHarness()
    harness.join(
        assign(1), supplier(1, "me"), supplier(2), *(assign(n, (1, "value"), (2, "value")) for n in range(3, 9))
    )
    (run,) = harness.run()
    harness.finish(run, result(run_us=1_000))
    harness.take()
    assert [report.task for report in harness.reports] == [1]


def test_the_file_of_a_lost_result_does_not_condemn_its_new_copy() -> None:
    def stored_in(name: str) -> Result:
        return Result(b"r" * 16, {"value": Piece(1, b"d" * 16, True, None, Path(name))}, 1)

    harness = ClientHarness(slots=1)
    harness.join(assign(1), supplier(1, "me"), assign(2, (1, "value")))
    harness.finish(harness.run()[0], stored_in("old"))
    harness.run()
    harness.client.result_lost(JOB, 1, 1, harness.now)
    harness.client.copied((JOB, 1, 1), stored_in("new"), harness.now)
    harness.client.inputs_lost((JOB, 2, 1), ["old"], harness.now)
    assert harness.client.results.has(JOB, 1, 1)
    assert harness.reported(Returned) == [Returned(JOB, 2, 1)]


# --- Declined attempts ---


@pytest.mark.parametrize(("may_wait", "kinds"), [(True, ["declined"]), (False, ["unfit"])])
def test_an_attempt_is_declined_only_if_its_task_may_wait(may_wait: bool, kinds: list[str]) -> None:
    harness = ClientHarness(slots=1)
    harness.join()
    info = replace(harness.client.jobs[JOB].info, called=True, may_wait=may_wait)
    harness.view(JobEnded(JOB), info, assign(1), assign(2))
    first = harness.run()[0]
    harness.client.node_failed(first.node, (JOB, 1, 1), "declined", "not here", harness.now)
    assert [each.assign.task for each in harness.run()] == [2]
    assert [each.kind for each in harness.reported(Failed)] == kinds
