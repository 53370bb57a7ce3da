"""Tests of what a command prints about a job's progress, stalls and failure."""

import sys
from typing import Any

import pytest

from tasksprint import JobFailed
from tasksprint.api.jobs.results import result_of
from tasksprint.cli.commands import run_program
from tasksprint.cli.progress_display import PlainDisplay, ProgressDisplay, hint
from tasksprint.submitter.job_watch import Outcome
from tasksprint.submitter.outputs import FetchFailure
from tasksprint.wire import messages as wire

HEALTHY_REPORT = {"unplaceable": [], "held_back": False, "idle": "", "events": 5, "answered": 5}


@pytest.mark.parametrize(
    ("report", "message"),
    [
        ({}, ""),
        ({"unplaceable": ["task 1 waits"]}, "task 1 waits"),
        ({"unplaceable": ["task 1 waits", "b", "c"]}, "task 1 waits (and 2 more kinds of task)"),
        ({"idle": "nothing moves"}, "nothing moves"),
        ({"held_back": True, "events": 9}, "no new tasks are being assigned: 4 events wait for the scheduler's answer"),
    ],
)
def test_the_stall_reason_comes_from_the_status_report(report: dict[str, Any], message: str) -> None:
    assert hint({**HEALTHY_REPORT, **report}) == message
    assert not hint({}), "the stored status of an ended job may lack these fields"


class RecordingDisplay(ProgressDisplay):
    def __init__(self) -> None:
        super().__init__()
        self.notes: list[str] = []

    def note(self, text: str) -> None:
        self.notes.append(text)


def test_each_stall_reason_is_printed_once() -> None:
    shown = RecordingDisplay()
    for idle in ("nothing moves", "nothing moves", "", "nothing moves", "no client is there"):
        shown.on_stall({**HEALTHY_REPORT, "idle": idle}, [])
    assert shown.notes == ["note: nothing moves", "note: no client is there"]


def test_outputs_that_cannot_be_fetched_are_named() -> None:
    shown, output = RecordingDisplay(), wire.Output(1, "out", 1, [("c", "host:1")])
    gone, silent = (
        FetchFailure(output, "gone", "dropped"),
        FetchFailure(output, "unreachable", "host:1: connection refused"),
    )
    shown.on_stall(HEALTHY_REPORT, [gone])
    shown.on_stall(HEALTHY_REPORT, [gone, silent, silent])
    reason = "host:1: connection refused (and 1 more outputs)"
    assert shown.notes == [f"note: cannot fetch 'out' of task 1: {reason}; retrying"]


def test_plain_output_prints_only_changes_and_slows_down_over_time(capsys: pytest.CaptureFixture[str]) -> None:
    now = [0.0]
    shown = PlainDisplay(lambda: now[0])

    def lines(done: list[int]) -> int:
        """Send one update per second with these counts of finished tasks, and return the number of lines printed."""
        for number in done:
            now[0] += 1
            shown.update(wire.JobUpdate(1, "j", 1, "running", "", 1_000_000, number, 0, 0, 1, b"", [], False))
        return len(capsys.readouterr().err.splitlines())

    assert lines([0] * 100) == 1
    assert 20 < lines([*range(36_000)]) < 100


def test_the_error_of_a_failed_or_cancelled_job_does_not_repeat_itself() -> None:
    def text(state: str, error: str) -> str:
        update = wire.JobUpdate(1, "j", 1, state, "", 1, 0, 0, 0, 1, b"", [], False)
        with pytest.raises(JobFailed) as failure:
            result_of(Outcome("j", state, error, b"", [], update))
        return str(failure.value)

    assert text("cancelled", "it was cancelled") == "the job was cancelled"
    assert text("failed", "no luck") == "the job failed: no luck"


@pytest.mark.parametrize("words", [[], ["bench"]])
def test_without_a_command_the_help_is_shown(
    words: list[str], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["tasksprint", *words])
    with pytest.raises(SystemExit) as ended:
        run_program()
    assert ended.value.code == 2
    message = capsys.readouterr().err
    assert message.startswith("Usage: tasksprint")
    assert "(see" not in message
