"""Which of the two tables beside its journal a coordinator starts with."""

from __future__ import annotations

import pytest

from tasksprint.members import Member, first_table, founders


@pytest.mark.parametrize("is_original", [False, True])
def test_a_removal_that_is_not_decided_never_counts(is_original: bool) -> None:
    decided = founders([1, 2, 3])
    assert first_table(decided.without(3), decided, is_original=is_original) is decided


def test_a_newcomer_that_is_not_decided_counts_where_the_journal_is_lost() -> None:
    decided = founders([1])
    last = decided.with_member(Member(2))
    assert first_table(last, decided, is_original=True) is decided
    assert first_table(last, decided, is_original=False) is last
