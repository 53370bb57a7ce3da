"""Tests of the dashboard's searchable list of tasks."""

from msgspec import Raw

from tasksprint.dashboard.watch import ROWS_SHOWN, attempt_rows, search
from tasksprint.wire.task_log import JobLine, TaskLine, encode


def line(task, name="fit", **fields):
    return encode(TaskLine(task, 1, name, 0, Raw(b"null"), **fields)) + b"\n"


LOG = b"".join(
    [
        encode(JobLine("id", "job", [], "", 0)) + b"\n",
        line(1, "$modules", digest="ab"),
        line(2, digest="ab", peak_bytes=900),
        line(3, digest="ab", raised="KeyError: 2"),
        line(4, error="killed", peak_bytes=5),
        line(5),
        line(6),
    ]
)
ROWS = attempt_rows(LOG, "mars", {5})


def found(text, **options):
    return [row["task"] for row in search(ROWS, text, **options)["tasks"]]


def test_a_returned_exception_counts_as_a_failure_and_internal_tasks_are_left_out():
    assert {row["task"]: row["state"] for row in ROWS} == {
        2: "done",
        3: "failed",
        4: "failed",
        5: "running",
        6: "queued",
    }
    assert attempt_rows(LOG + b"damaged\n", "mars", {5}) == ROWS


def test_every_word_must_match_and_a_lone_number_is_a_task():
    assert (found("MARS keyerror"), found("2"), found("keyerror 2"), found("venus")) == ([3], [2], [3], [])


def test_failed_tasks_or_the_largest_come_first():
    assert (found(""), found("", by_memory=True)) == ([3, 4, 5, 6, 2], [2, 4, 3, 5, 6])
    many = search(ROWS * ROWS_SHOWN, "failed")
    assert (len(many["tasks"]), many["matching"], many["all"]) == (ROWS_SHOWN, 2 * ROWS_SHOWN, 5 * ROWS_SHOWN)
