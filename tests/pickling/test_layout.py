"""The quick check for changed fields notices every change that reading the fields again would."""

from collections import OrderedDict
from dataclasses import make_dataclass
from types import ModuleType, SimpleNamespace

import pytest

from tasksprint.pickling import layout


class Plain:
    def __init__(self):
        self.a = []


class Slotted(Plain):
    __slots__ = ("slot",)


class Items(list):
    pass


CHANGES = [
    ("[1, []]", ["it.append(2)", "it.pop()", "it[1] = []", "it.reverse()"]),
    ("{'a': []}", ["it['b'] = it.pop('a')", "it['a'] = []", "it.clear()", "it['b'] = 1"]),
    ("{Plain: 1}", ["it[Plain] = 2", "it[Items] = it.pop(Plain)"]),
    ("Plain()", ["it.b = vars(it).pop('a')", "it.a = []", "del it.a", "it.b = 1"]),
    ("SimpleNamespace()", ["it.a = None"]),
    ("Slotted()", ["it.slot = 1"]),
    ("ModuleType('lab')", ["it.a = 1", "it.__doc__ = ''", "del it.__spec__"]),
    ("make_dataclass('Kind', ['a'])", ["it.b = 1", "it.__init__.__defaults__ = (1,)"]),
    ("make_dataclass('Kind', [('a', int, 1)])", ["del it.a", "it.__init__.__defaults__ = (2,)"]),
    ("Items()", ["it.append(1)", "it.a = 1"]),
    ("OrderedDict()", ["it[1] = 1"]),
    ("type('Made', (), {})", ["it.a = 1"]),
]


@pytest.mark.parametrize(("value", "change"), [(value, each) for value, changes in CHANGES for each in changes])
def test_the_earlier_fields_are_returned_only_until_the_object_changes(value, change):
    scope = {each.__name__: each for each in (Plain, Slotted, Items, OrderedDict, SimpleNamespace)}
    scope.update(ModuleType=ModuleType, make_dataclass=make_dataclass)
    it = scope["it"] = eval(value, scope)
    earlier = layout.fields_of(it)
    assert layout.fields_again(it, earlier) is earlier
    exec(change, scope)
    assert (found := layout.fields_again(it, earlier)) is not earlier and found == layout.fields_of(it)
