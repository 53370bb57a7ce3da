"""A job numbers the sessions of its clients, from which the numbers of its nodes follow."""

import pytest
from tests.view.stage import ViewHarness, task

from tasksprint.view.client_changes import JobInfo


@pytest.mark.parametrize(("rules", "expected"), [(12, [1, 2, 3, 1]), (11, [0] * 4)])
def test_a_machine_that_joins_or_restarts_gets_a_new_number_and_the_others_keep_theirs(rules, expected):
    def number(client):
        client.known = 0
        return [each.machine for each in client.poll() if isinstance(each, JobInfo)][-1]

    stage = ViewHarness(rules=rules)
    first = stage.join("a")
    stage.start(stage.submit(), *map(task, range(1, 41)))
    found = [number(first), number(second := stage.join("b"))]
    second.restart()
    assert [*found, number(stage.join("b")), number(first)] == expected
