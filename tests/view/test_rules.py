"""Tests that the rules change at the NewRules entry. tests/compat replays the logs of each release."""

from typing import Any

import pytest
from tests.view.stage import ViewHarness, task

from tasksprint.view.machine import Machine
from tasksprint.view.operations import NewRules, pack_entry, unpack_entry
from tasksprint.view.rules import RULES, Rulebook, UnknownRules


def test_a_rule_changes_at_the_new_rules_entry() -> None:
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


def test_only_the_versions_of_releases_are_accepted() -> None:
    assert RULES.versions == [1, 5, 6, 7, 8, 9, 10, 11, 12]
    with pytest.raises(UnknownRules, match="version 3 of its rules, which belongs to no release"):
        Machine().apply(1, pack_entry([NewRules(3)]))


def test_new_fields_do_not_enter_the_state_under_the_last_releases_rules() -> None:
    """A coordinator of the last release may restart from its own snapshot, which lacks the fields, and then upgrade."""

    def state(job: dict[str, Any], report: dict[str, Any]) -> tuple[Any, ...]:
        stage = ViewHarness(rules=5)
        client = stage.join("a")
        stage.start(stage.submit(**job), task(1), task(2, 1))
        client.done(2, **report)  # The report is parked, because its input is not done.
        assert stage.job().task_data.parked_count == 1
        return stage.job().spec, stage.job().tasks, stage.machine.client("a")

    marked = state({"privileged": True, "grace_ms": 9, "serves": "other"}, {"unfit": "why", "cacheable": False})
    assert marked == state({}, {})


def test_fields_that_a_later_release_adds_to_an_operation_are_ignored() -> None:
    class Later(NewRules, tag="rules", frozen=True, gc=False):
        reason: str = "a new field"

    assert unpack_entry(pack_entry([Later(7)])) == [NewRules(7)]
