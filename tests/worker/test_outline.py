"""Which saves of an actor are checked."""

import sys

from tasksprint.worker.actors import actor_state
from tasksprint.worker.actors.outline import CheckSchedule


def checked_saves(states, lossy=frozenset()):
    schedule, checked = CheckSchedule(), []
    for number, (features, digest) in enumerate(states):
        if schedule.is_due(features, digest):
            schedule.checked(features, has_passed=features.isdisjoint(lossy))
            checked.append(number)
    return checked


def test_checks_become_rare_unless_the_state_has_a_new_feature():
    assert checked_saves([({1}, None)] * 500 + [({2}, None), ({1, 2}, None)]) == [0, 500]
    assert checked_saves([({1}, b"")] * 500) == [0, 99, 199, 399]
    assert checked_saves([({1}, bytes([number])) for number in range(40)]) == [0, 1, 3, 7, 15, 31]


def test_a_failed_check_and_a_passed_one_never_stand_for_each_other():
    assert checked_saves([({1}, b""), ({1, 2}, b""), ({1, 2}, b"")] * 2, lossy={2}) == [0, 1, 3, 4]


class Partial:
    __slots__ = ("__dict__", "slot")

    def __init__(self):
        self.kept, self.twin, self.cache, self.slot = 1, 1, [2], 3

    def __getstate__(self):
        return (self.kept,)


def test_every_attribute_that_a_class_leaves_out_is_noted():
    assert actor_state.dumps([Partial()], {}, sys.maxsize).outline.omitted == [1, [2], 3]
