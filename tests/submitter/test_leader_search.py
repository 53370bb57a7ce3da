"""Tests of the search for the leader."""

import pytest

from tasksprint.submitter.leader_search import LeaderSearch
from tasksprint.transport import LinkAbsent, LinkRefused
from tasksprint.wire.messages import NotLeader

REFUSED, DOWN = LinkRefused("revoked"), LinkAbsent("nothing listens")


@pytest.mark.parametrize(
    ("errors", "expected"),
    [
        ([REFUSED, DOWN, REFUSED], "a: revoked; c: revoked"),
        ([REFUSED, DOWN, DOWN], ""),
        ([REFUSED, REFUSED], ""),
        ([REFUSED, REFUSED, None], ""),
    ],
)
def test_refusals_are_final_when_a_majority_refuses_and_the_others_are_down(errors, expected):
    search = LeaderSearch(list("abc"))
    for error in errors:
        search.connected() if error is None else search.failed(error)
    assert search.final_refusal() == expected


def test_a_redirect_is_followed_even_to_an_unknown_address():
    search, tried = LeaderSearch(list("abc")), []
    for step in (DOWN, NotLeader(0, "d"), DOWN, NotLeader(0, "")):
        search.redirected(step) if isinstance(step, NotLeader) else search.failed(step)
        tried.append(search.address)
    assert tried == list("bdab")
