"""Tests that each planted bug is found, by its recorded seed or by one of the first other seeds.

If a bug needs more than 100 other seeds (see `seeds.py`), list the faults that its runs must include (see
`planted_bugs/registry.py`), or improve the faults or the checkers.
"""

import pytest
from tests.selftest.seeds import find, known

from tasksprint.selftest.plant_registry import planted
from tasksprint.selftest.plants import PLANTS


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("plant", sorted(PLANTS))
def test_the_planted_bug_is_found(plant: str) -> None:
    found = find(plant)
    assert found is not None
    assert found.checker not in ("TypeError", "AttributeError"), (
        f"the planted bug no longer matches the code: {found.failure}"
    )


def test_each_planted_bug_still_fits_the_code() -> None:
    for plant in PLANTS:
        with planted(plant):  # This raises if what it replaces has been renamed.
            assert plant in known()


def test_there_are_enough_planted_bugs_and_each_has_a_description() -> None:
    assert len(PLANTS) >= 25
    assert all(len(what) > 20 for what in PLANTS.values())
    assert known().keys() <= set(PLANTS)


def test_a_planted_bug_is_active_only_inside_its_context() -> None:
    from tasksprint.view.tasks import reports

    before = reports.is_next
    with planted("retry-applied-twice"):
        assert reports.is_next is not before
    assert reports.is_next is before
    with pytest.raises(KeyError), planted("no such plant"):
        pass
