"""The report of a job's time, in which every moment of every slot is attributed to exactly one kind."""

import re

import pytest

from tasksprint.dashboard.breakdown import breakdown_of
from tasksprint.dashboard.report import page
from tasksprint.dashboard.timeline import MachineTimeline, Timeline
from tasksprint.wire.task_times import DONE, FAILED, FETCHED, Span


def ran(task: int, node: int, began_s: float, ended_s: float, waited_s: float = 0.0, queued_s: float = 0.0) -> Span:
    return Span(DONE, task, 1, node, "work", began_s, ended_s, waited_s, queued_s)


@pytest.fixture
def timeline() -> Timeline:
    one = MachineTimeline("one", slots=2)
    one.tasks = [ran(1, 1, 0, 4), ran(2, 2, 1, 4, queued_s=1), ran(3, 1, 6, 10, waited_s=2)]
    two = MachineTimeline("two", slots=1)
    two.tasks = [ran(4, 1, 0, 4), Span(FAILED, 5, 1, 1, "work", 6.0, 7.0)]
    one.fetches = [Span(FETCHED, 4, 1, 0, "two", 5.0, 6.0, size=9)]
    return Timeline("1" * 32, "<b>name</b>", [one, two], deciding=[("c", 4.0, 4.5, 1)])


def test_each_moment_of_each_slot_has_one_reason(timeline: Timeline) -> None:
    breakdown = breakdown_of(timeline)
    assert (breakdown.slots, breakdown.span_s) == (3, 10)
    assert sum(breakdown.seconds.values()) == pytest.approx(30)
    assert sum(sum(column.values()) for column in breakdown.columns) == pytest.approx(30)
    assert {kind: round(seconds, 3) for kind, seconds in breakdown.seconds.items()} == {
        "computing": 15,  # Tasks 1 to 4.
        "lost": 1,  # Task 5.
        "retried": 0,
        "stopped": 0,
        "script": 0,
        "machine": 0,
        "leftover": 0,
        "outage": 0,
        "starting": 1,  # Task 2 waits for its node.
        "inputs": 1,  # Task 3 waits from 4 to 5.
        "transfer": 1,  # Task 3's input is fetched from 5 to 6.
        "deciding": 1,  # The other two slots, from 4 to 4.5.
        "coordination": 3,  # The other two slots, from 4.5 to 6.
        "nothing": 7,  # One slot of `one` while task 3 runs, and `two` after task 5.
    }
    assert breakdown.advice[0].startswith("23% of the time: no task for this slot")
    assert "fewer machines" not in breakdown.advice[0], "all three slots were needed at first"
    timeline.machines[0].slots = 3
    assert breakdown_of(timeline).advice[0].endswith("or use fewer machines.")


def test_the_report_is_self_contained_and_escapes_names(timeline: Timeline) -> None:
    text = page(timeline)
    assert "50%" in text
    assert "&lt;b&gt;name" in text
    assert "<b>" not in text
    assert not re.search(r"https?:|src=|<link|<script|url\(", text)


@pytest.mark.parametrize(("total", "is_advised"), [(1, True), (100, False)])
def test_more_calls_are_advised_only_if_none_were_waiting(total: int, is_advised: bool) -> None:
    machine = MachineTimeline("one", slots=2)
    machine.tasks = [ran(1, 1, 0, 10)]
    timeline = Timeline("1" * 32, "", [machine], noun="call")
    timeline.status = {"calls": {"stages": {"work": [total, 1, 0]}, "has_more": False}}
    assert ("more calls" in " ".join(breakdown_of(timeline).advice)) == is_advised


def test_cores_failed_calls_and_the_start_of_a_machine_decide_the_shares() -> None:
    early, late = MachineTimeline("early", slots=3), MachineTimeline("late", slots=1, started_s=8)
    early.tasks = [Span(DONE, 1, 1, 1, "work", 0, 10, cores=2, calls=20, raised=5)]
    late.tasks = [ran(2, 1, 8, 9)]
    breakdown = breakdown_of(Timeline("1" * 32, "", [early, late], outages=[(9, 11)], noun="call"))
    assert {kind: seconds for kind, seconds in breakdown.seconds.items() if seconds} == {
        "computing": 16, "lost": 5, "leftover": 10, "outage": 1,
    }  # fmt: skip
    assert (breakdown.stages[0].count, breakdown.stages[0].failed) == (21, 5)
    assert "task" not in " ".join(breakdown.advice).replace("tasksprint", "")


def test_the_gaps_between_calls_get_the_causes_that_the_script_has_recorded() -> None:
    machine = MachineTimeline(
        "one", slots=1, tasks=[ran(number, 1, 10 * number, 10 * number + 1) for number in (1, 2, 3)]
    )
    waits = [
        {"cause": "machine", "began_ms": 5_000, "ended_ms": 10_500, "total_ms": 5_500, "reason": "needs {a} <b>"},
        {"cause": "script", "began_ms": 11_000, "ended_ms": 30_000, "total_ms": 12_000},  # It stands for two pauses.
    ]
    timeline = Timeline("1" * 32, "", [machine], [MachineTimeline("unused", slots=1)], noun="call")
    timeline.status = {"state": "done", "error": "", "calls": {"stages": {}, "has_more": False, "waits": waits}}
    seconds = {kind: seconds for kind, seconds in breakdown_of(timeline).seconds.items() if seconds}
    assert seconds == pytest.approx({"computing": 3, "nothing": 3, "machine": 10, "script": 24, "coordination": 12})
    assert "A call needs {a} &lt;b&gt;" in page(timeline)
