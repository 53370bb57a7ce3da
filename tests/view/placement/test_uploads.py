"""Tests that an upload is placed on the client to which its caller has already sent the data."""

import pytest
from tests.view.stage import ViewHarness, spec

from tasksprint.view import RULES
from tasksprint.view.operations import GIVEN, Adopt, Calls, StartTask, given_arguments, pack_actions


@pytest.mark.parametrize(
    ("rules", "named", "placed"), [(RULES.newest, "b", "b"), (RULES.newest, "gone", "a"), (6, "b", "a")]
)
def test_an_upload_goes_to_the_client_that_it_names(rules, named, placed):
    stage = ViewHarness(rules=rules)
    clients = {name: stage.join(name) for name in "ab"}
    upload = StartTask(1, GIVEN, given_arguments(b"digest", named), cores=0)
    stage.apply(Adopt("job", 1, spec(caller="attached")), Calls(1, 1, 1, 0, pack_actions([upload])))
    assert [name for name, client in clients.items() if client.numbers()] == [placed]
