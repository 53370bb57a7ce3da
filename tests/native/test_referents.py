"""Tests of both implementations of `referents`."""

import collections

import pytest

from tasksprint.native import _referents, referents_plain

implementations = pytest.mark.parametrize("implementation", [_referents, referents_plain], ids=["compiled", "plain"])


class Point:
    __slots__ = ("x",)


@implementations
@pytest.mark.parametrize(
    "change",
    [
        "items[0] = 1.0",
        "items.append(1)",
        "items.clear()",
        "table['c'] = table.pop('b')",
        "table['a'] = True",
        "table['c'] = 1",
        "del table['b']",
        "members.add(2)",
        "point.x = 1",
    ],
)
def test_any_other_object_in_any_place_is_a_change(implementation, change):
    made = {"items": [1, 2], "table": collections.Counter(a=1, b=1), "members": {1}, "point": Point()}
    holders, dicts = [int, "text", *made.values()], [made["table"]]  # The collector cannot enter the first two.
    parts = referents_plain.parts_of(holders, dicts)
    assert implementation.are_unchanged(holders, dicts, parts)
    exec(change, made)
    assert not implementation.are_unchanged(holders, dicts, parts)


@implementations
def test_all_parts_count_even_if_there_are_none(implementation):
    assert implementation.are_unchanged([[]], [{}], [])
    assert not implementation.are_unchanged([[]], [], [1])
    assert not implementation.are_unchanged([[1]], [], [])
