"""The dashboard's record of machines that died, with the answers of the clients given by the tests."""

import time
from unittest import mock

import pytest

from tasksprint.client.logs.recent_activity import Answer, Load, Running, Span
from tasksprint.dashboard.machines import ActivityMonitor

NOW_S = time.time()


@pytest.fixture
def poll(play):
    monitor = ActivityMonitor(None)

    def poll(incarnation=1, **answers):
        """Poll the clients with the given names. Each gives its running tasks and spans, or None if it is silent."""

        async def answer(reader, clients, record, since_ms):
            for row in clients:
                tasks = answers[row["client"]]
                running = [each for each in tasks or () if isinstance(each, Running)]
                spans = {1: [each for each in tasks or () if isinstance(each, Span)]}
                record(row, None if tasks is None else Answer(time.time(), spans, running, load=Load(row["client"])))

        rows = [{"client": name, "address": "host:1", "slots": 2, "incarnation": incarnation} for name in answers]
        with mock.patch("tasksprint.dashboard.machines.poll_client_activity", answer):
            play(monitor.poll(rows))
        tasks = [task for loss in monitor.losses.rows() for task in loss["tasks"]]
        return {task["call"]: task["again"] and task["again"][0] for task in tasks}

    poll.monitor = monitor
    return poll


def running(task, began_s=-5):
    return Running(task, 1, task, "fit", NOW_S + began_s, f"call {task}")


def test_the_tasks_of_a_dead_machine_are_followed_to_their_next_run(poll):
    assert poll(a=[running(1), running(2), running(3)], b=[running(4)]) == {}
    assert poll(a=None, b=[]) == {}, "silence is not death"
    assert poll(b=[running(1, 2)]) == {"call 1": "b", "call 2": None, "call 3": None}
    ended = Span(1, "fit", NOW_S + 3, NOW_S + 4, 1, 1, task=2)
    of_another_job = Span(2, "fit", NOW_S + 4, NOW_S + 5, 1, 1, task=3)
    assert poll(b=[ended, of_another_job]) == {"call 1": "b", "call 2": "b", "call 3": None}
    (row,) = poll.monitor.departed([{"client": "a", "silent_ms": 4_000, "address": "host:1", "slots": 2}])
    assert (row["name"], row["drained"]) == ("a", False)


def test_a_client_that_returns_has_lost_only_the_tasks_that_it_starts_again(poll):
    poll(a=[running(1), running(2)])
    assert poll(2, a=[running(1), running(2, 3)]) == {"call 2": "a"}


def test_a_drained_machine_has_lost_nothing(poll):
    poll(a=[running(1)])
    poll()
    rows = [{"client": name, "silent_ms": 1_000, "address": "host:1", "drained": True} for name in ("a", "unseen")]
    assert [row["client"] for row in poll.monitor.departed(rows)] == ["a"]
    assert poll() == {}
