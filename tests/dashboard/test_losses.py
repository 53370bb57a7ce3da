"""The dashboard's record of machines that died, with the answers of the leader and the clients given by the tests."""

import time
from unittest import mock

import pytest

from tasksprint.client.logs.recent_activity import Answer, Load, Running, Span
from tasksprint.dashboard.machines import ActivityMonitor


@pytest.fixture
def poll(play):
    monitor = ActivityMonitor(None)

    def poll(lost=(), **answers):
        """Poll the clients with the given names. The leader says that client "a" has lost the tasks `lost`."""

        async def answer(reader, clients, record, since_ms):
            for row in clients:
                tasks = answers[row["client"]]
                running = [each for each in tasks or () if isinstance(each, Running)]
                spans = {1: [each for each in tasks or () if isinstance(each, Span)]}
                record(row, None if tasks is None else Answer(time.time(), spans, running, load=Load(row["client"])))

        poll.rows = [{"client": name, "address": "host:1", "slots": 2, "incarnation": 1} for name in answers]
        with mock.patch("tasksprint.dashboard.machines.poll_client_activity", answer):
            play(monitor.poll(poll.rows))
        tasks = [{"job": 1, "task": task, "name": "fit", "call": f"call {task}"} for task in lost]
        (loss,) = monitor.losses([{"client": "a", "session": 1, "silent_ms": 0, "is_certain": True, "tasks": tasks}])
        return {task["call"]: (len(task["bars"]), task["again"]) for task in loss["tasks"]}

    def watch(**answers):
        poll(**answers)
        monitor.losses([])
        return [row["share"] for row in poll.rows]

    poll.monitor, poll.watch = monitor, watch
    return poll


def running(task, cores=1):
    return Running(task, 1, task, "fit", time.time() - 5, f"call {task}", cores)


def test_the_tasks_that_the_leader_names_are_followed_to_their_next_run(poll):
    poll.watch(a=[running(1), running(2)], b=[])
    assert poll([2, 3], b=[running(2)]) == {"call 2": (1, "b"), "call 3": (0, "")}, "call 1 has ended in time"
    now_s = time.time()
    assert poll([2, 3], b=[Span(2, "fit", now_s, now_s + 1, 1, 1, task=3)])["call 3"] == (0, ""), "it is another job's"
    assert poll([2, 3], b=[Span(1, "fit", now_s + 1, now_s + 2, 1, 1, task=3)])["call 3"] == (0, "b")
    (row,) = poll.monitor.departed([{"client": "a", "silent_ms": 4_000, "address": "host:1", "slots": 2}])
    assert (row["name"], row["drained"]) == ("a", False)


def test_a_task_fills_a_slot_for_each_core_and_a_silent_machine_has_no_share(poll):
    assert poll.watch(a=[running(1, cores=2)], b=[running(2, cores=0)], c=None) == [1, 0, None]
    assert poll([1]) == {"call 1": (2, "")}


def test_a_drained_machine_stays_only_if_its_timeline_is_known(poll):
    poll.watch(a=[running(1)])
    rows = [{"client": name, "silent_ms": 1_000, "address": "host:1", "drained": True} for name in ("a", "unseen")]
    assert [row["client"] for row in poll.monitor.departed(rows)] == ["a"]


def test_a_machine_that_dies_during_its_poll_keeps_its_bars(poll):
    poll.watch(a=[running(1)], b=[])
    assert poll([1], a=None, b=[]) == {"call 1": (1, "")}
