"""Tests of following a job: its requests, stall reports, fetches and outcome."""

import asyncio
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tasksprint.submitter import job_watch, new_jobs
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.job_watch import STALL_S, Outcome, StallDetector
from tasksprint.submitter.outputs import FetchFailure
from tasksprint.transfer.fetch import FetchRequest
from tasksprint.view.operations import JobSpec
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece

HEALTHY_REPORT = {"unplaceable": [], "held_back": False, "idle": "", "events": 5, "answered": 5}


def update(done: int = 0, started: int = 1, state: str = "running") -> wire.JobUpdate:
    return wire.JobUpdate(1, "j", 1, state, "", started, done, 0, 0, 1, b"", [], False)


def test_a_stall_is_reported_once_per_interval() -> None:
    detector = StallDetector(0)
    assert not detector.is_stalled(update(), 1)
    assert not detector.is_stalled(update(), 1 + STALL_S - 0.1)
    assert detector.is_stalled(update(), 1 + STALL_S)
    assert not detector.is_stalled(update(), 1 + STALL_S + 0.1)
    assert detector.is_stalled(update(), 1 + 2 * STALL_S)
    assert not detector.is_stalled(update(done=1), 1 + 3 * STALL_S)
    assert not detector.is_stalled(update(done=1, state="finishing"), 1 + 9 * STALL_S)
    assert detector.is_stalled(update(done=1, state="finishing"), 1 + 10 * STALL_S)
    assert not detector.is_stalled(update(done=1, state="finishing"), 1 + 11 * STALL_S, fetched=1)


class Scripted:
    """A fake connection and watcher that returns scripted answers and records the requests."""

    patience_ms = 20

    def __init__(self, updates: list[wire.JobUpdate], statuses: list[dict[str, Any] | ClusterError]) -> None:
        self.updates, self.statuses = updates, statuses
        self.requests: list[str] = []
        self.reports: list[dict[str, Any]] = []  # The status report of each stall.
        self.troubles: list[FetchFailure] = []

    async def watch(self, job_id: str, known: int, first: int = 0, published: int = 0) -> wire.JobUpdate:
        self.requests.append("watch")
        return self.updates.pop(0) if len(self.updates) > 1 else self.updates[0]

    query = ClusterConnection.query

    async def answer(self, make: Any) -> bytes:
        message = make(1)
        other = "cancel" if isinstance(message, wire.CancelRequest) else "program"
        self.requests.append(message.what if isinstance(message, wire.StatusRequest) else other)
        status = self.statuses.pop(0) if len(self.statuses) > 1 else self.statuses[0]
        if isinstance(status, ClusterError):
            raise status
        return json.dumps(status).encode()

    def update(self, update: wire.JobUpdate) -> None: ...

    def on_stall(self, report: dict[str, Any], troubles: Sequence[FetchFailure]) -> None:
        self.reports.append(report)
        self.troubles = list(troubles)

    def follow(self, folder: Path, gone: tuple[str, str] = ("", ""), **options: bool) -> Outcome:
        """Follow the job with a fetcher that fails every fetch with the (kind, reason) in `gone`."""

        class Fetcher:
            def fetch(self, fetch_request: FetchRequest) -> None:
                fetch_request.on_failed(*gone)

        return asyncio.run(job_watch.follow(self, "j", folder, Fetcher(), self, **options))  # type: ignore[arg-type]


@pytest.fixture
def _at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(job_watch, "STALL_S", 0)
    monkeypatch.setattr(job_watch, "PROGRESS_MS", 0)


def test_a_job_is_not_submitted_if_its_program_is_refused() -> None:
    script = Scripted([], [ClusterError("the program x is refused: it has another hash")])
    spec = JobSpec("name", ["s"], ["n"], b"{}", 1, "x")
    with pytest.raises(ClusterError, match="the program x is refused"):
        asyncio.run(new_jobs.submit(script, "j", spec, b"program"))  # type: ignore[arg-type]
    assert script.requests == ["program"]


@pytest.mark.usefixtures("_at_once")
def test_the_status_of_a_stalled_job_is_queried(tmp_path: Path) -> None:
    script = Scripted(
        [update(), update(), update(), update(state="failed")], [{**HEALTHY_REPORT, "idle": "nothing moves"}]
    )
    script.follow(tmp_path)
    assert set(script.requests) == {"watch", "job:j"}
    assert script.reports == 3 * [{**HEALTHY_REPORT, "idle": "nothing moves"}]


def finishing(*holders: tuple[str, str], name: str = "w") -> wire.JobUpdate:
    output = wire.Output(1, "nokey", 1, list(holders), name)
    return msgspec.structs.replace(update(state="finishing"), outputs=[output], files=1)


@pytest.mark.usefixtures("_at_once")
@pytest.mark.parametrize(("name", "task"), [("w", "task 1 (w)"), ("", "task 1")])
def test_a_missing_output_fails_and_cancels_the_job(tmp_path: Path, name: str, task: str) -> None:
    script = Scripted([finishing(("c", "host:1"), name=name)], [ClusterError("it has ended meanwhile")])
    outcome = script.follow(tmp_path, ("missing_key", "task 1 has no piece 'nokey'; it made v"))
    assert (outcome.state, outcome.error) == ("failed", f"its output names piece 'nokey' of {task}; it made v")
    assert script.requests == ["watch", "cancel"]


@pytest.mark.usefixtures("_at_once")
def test_an_output_that_always_arrives_damaged_is_an_error_and_the_job_stays(tmp_path: Path) -> None:
    script = Scripted([finishing(("c", "host:1"))] * 3 + [update(state="failed")], [HEALTHY_REPORT])
    with pytest.raises(ClusterError, match="output 'nokey' of job j cannot be fetched: 9 transfers"):
        script.follow(tmp_path, ("mismatch", "9 transfers have arrived damaged"))
    assert script.requests == ["watch"]


@pytest.mark.usefixtures("_at_once")
def test_the_status_of_a_stalled_finishing_job_is_queried(tmp_path: Path) -> None:
    script = Scripted(
        [finishing()] * 3 + [update(state="failed")], [{**HEALTHY_REPORT, "unplaceable": ["task 1 waits"]}]
    )
    script.follow(tmp_path)
    assert [report["unplaceable"] for report in script.reports] == 3 * [["task 1 waits"]]


@pytest.mark.usefixtures("_at_once")
def test_outputs_that_cannot_be_fetched_are_named(tmp_path: Path) -> None:
    script = Scripted([finishing(("c", "host:1"))] * 3 + [update(state="failed")], [HEALTHY_REPORT])
    script.follow(tmp_path, ("unreachable", "host:1: connection refused"))
    assert [(each.kind, each.reason) for each in script.troubles] == [("unreachable", "host:1: connection refused")]


@pytest.mark.usefixtures("_at_once")
def test_a_watch_is_retried_if_a_majority_knows_the_job(tmp_path: Path) -> None:
    """A deposed leader may not know the job, so only the status query, which a majority confirms, is trusted."""
    script = Scripted([update(state="unknown"), update(state="unknown"), update(state="failed")], [HEALTHY_REPORT])
    assert script.follow(tmp_path).state == "failed"
    assert script.requests[:5] == ["watch", "job:j", "watch", "job:j", "watch"]


@pytest.mark.usefixtures("_at_once")
def test_a_job_unknown_to_a_majority_fails_immediately(tmp_path: Path) -> None:
    script = Scripted([update(state="unknown")], [ClusterError("no job j here")])
    with pytest.raises(ClusterError, match="no job j here"):
        script.follow(tmp_path)
    assert script.requests == ["watch", "job:j"]


@pytest.mark.usefixtures("_at_once")
def test_lasting_disagreement_between_coordinators_ends_with_an_error(tmp_path: Path) -> None:
    script = Scripted([update(state="unknown")], [HEALTHY_REPORT])
    with pytest.raises(ClusterError, match="the coordinators disagree on whether there is a job j"):
        script.follow(tmp_path)
    assert script.requests.count("watch") > 1


@pytest.mark.usefixtures("_at_once")
@pytest.mark.parametrize(
    ("files", "message"), [(1, "its output file is no longer held"), (2, "its 2 output files are")]
)
def test_following_a_job_whose_outputs_were_already_collected_fails(tmp_path: Path, files: int, message: str) -> None:
    outputs = [wire.Output(task, "key", 0, []) for task in range(files)]
    script = Scripted(
        [msgspec.structs.replace(update(state="done"), outputs=outputs, files=len(outputs))], [HEALTHY_REPORT]
    )
    with pytest.raises(ClusterError, match=message) as failure:
        script.follow(tmp_path)
    assert "\n" not in str(failure.value)


def test_outputs_are_awaited_while_their_retaining_client_restarts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_watch, "PROGRESS_MS", 0)
    away = msgspec.structs.replace(finishing(), state="done", keepers=["c"])
    script = Scripted([away, away, update(state="failed")], [HEALTHY_REPORT])
    script.follow(tmp_path, explain_early=True)
    assert script.requests == 3 * ["watch"]


@pytest.mark.usefixtures("_at_once")
def test_a_finished_job_without_outputs_can_always_be_followed(tmp_path: Path) -> None:
    assert Scripted([update(state="done")], [HEALTHY_REPORT]).follow(tmp_path).state == "done"


@pytest.mark.usefixtures("_at_once")
def test_many_outputs_are_fetched_page_by_page(tmp_path: Path) -> None:
    outputs = [wire.Output(task, "out", 1, [("c", "host:1")]) for task in range(1, 6)]
    requests: list[int] = []

    class Paged(Scripted):
        async def watch(self, job_id: str, known: int, first: int = 0, published: int = 0) -> wire.JobUpdate:
            requests.append(first)
            return msgspec.structs.replace(update(state="finishing"), outputs=outputs[first : first + 2], files=5)

    class Fetcher:
        def fetch(self, fetch_request: FetchRequest) -> None:
            fetch_request.on_piece(b"", Piece(value=b"1", size=1, digest=b"", is_file=False))

    script = Paged([], [HEALTHY_REPORT])
    outcome = asyncio.run(job_watch.follow(script, "j", tmp_path, Fetcher()))  # type: ignore[arg-type]
    assert requests == [0, 2, 4]
    assert outcome.update.outputs == outputs
    assert [path.name for _, path in outcome.files] == [f"{place:05}" for place in range(5)]
