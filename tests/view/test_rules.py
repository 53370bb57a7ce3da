"""The rules change at the entry of the log that says so.  tests/compat replays the logs of each release."""

from __future__ import annotations

import pytest

from tasksprint.view import RULES, Machine, Rulebook, UnknownRules
from tasksprint.view.operations import NewRules, pack_entry, unpack_entry


def test_a_rule_changes_where_the_log_says_so() -> None:
    book = Rulebook({"window_per_slot": {1: 2, 2: 2, 3: 5}})
    machine = Machine(book)
    seen = []
    for version in (2, 3, 1):
        machine.apply(machine.index + 1, pack_entry([NewRules(version)]))
        seen.append((machine.rules, machine.world.rules.window_per_slot))
    assert seen == [(2, 2), (3, 5), (3, 5)]
    assert Machine.restore(machine.snapshot(), book).rules == 3
    for too_old in (lambda: Machine.restore(machine.snapshot(), Rulebook({"window_per_slot": {1: 2, 2: 3}})),
                    lambda: machine.apply(machine.index + 1, pack_entry([NewRules(4)]))):  # fmt: skip
        with pytest.raises(UnknownRules, match="install the release that the other coordinators have"):
            too_old()


def test_each_release_has_one_version_and_the_others_are_refused() -> None:
    assert RULES.versions == [1, 5, 6]
    with pytest.raises(UnknownRules, match="version 3 of its rules, which belongs to no release"):
        Machine().apply(1, pack_entry([NewRules(3)]))


def test_what_a_later_release_adds_to_an_operation_is_ignored() -> None:
    class Later(NewRules, tag="rules", frozen=True, gc=False):
        reason: str = "a new field"

    assert unpack_entry(pack_entry([Later(7)])) == [NewRules(7)]
