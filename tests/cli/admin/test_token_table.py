"""Tests of the record of tokens in the membership table."""

import pytest

from tasksprint.basics.members import TOKENS_LISTED, IssuedToken, founders, is_revoked
from tasksprint.coordinator.core.membership import requested_table
from tasksprint.wire.messages import ChangeMembers


def issued(id, user="anna"):
    return IssuedToken(id, "submitter", user, 1, 0, 0)


def test_revoking_a_user_covers_unlisted_tokens_but_not_later_ones_or_other_users():
    table = founders([1]).with_token(issued("old")).with_token(issued("bobs", "bob")).revoking_user("anna")
    table = table.with_token(issued("new"))
    assert [id for id in ("old", "unlisted", "new") if is_revoked(table.revocations, id, "anna")] == ["old", "unlisted"]
    assert not is_revoked(table.revocations, "bobs", "bob")
    assert "old" in table.revocations, "a client of release 0.2 looks only for the id"
    assert is_revoked(table.revoking_user("anna").revocations, "new", "anna")


@pytest.mark.parametrize("change", [{"issued": issued("id")}, {"revoke_user": "anna"}])
def test_a_repeated_request_changes_nothing(change):
    request = ChangeMembers(1, 0, **change)
    table = requested_table(request, founders([1]))
    assert table is not None and requested_table(request, table) is None


def test_a_full_record_drops_a_revoked_token_first_and_else_the_oldest():
    table = founders([1])
    for number in range(TOKENS_LISTED):
        table = table.with_token(issued(str(number)))
    table = table.revoking("1").with_token(issued("a"))
    assert [token.id for token in table.tokens[:2]] == ["0", "2"]
    table = table.with_token(issued("b"))
    assert (table.tokens[0].id, len(table.tokens)) == ("2", TOKENS_LISTED)
