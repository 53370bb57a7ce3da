"""Whatever `pickle` sends by name arrives as the receiver's own function, and so uses its module's globals."""

import functools
import pickle
import sys
import types

import pytest

from tasksprint.pickling import by_value

RATE = 1


def rate(*_):
    return RATE


def wrapped(function):
    return functools.wraps(function)(lambda *arguments: function(*arguments))


def made(name):
    def method(_):
        return RATE

    method.__name__ = name
    return method


class Meta(type):
    def of_metaclass(cls):
        return RATE

    generated_for_class = made("generated_for_class")


class Base(metaclass=Meta):
    def __call__(self):
        return RATE

    def plain(self):
        return RATE

    @staticmethod
    def static():
        return RATE

    @classmethod
    def of_class(cls):
        return RATE

    @classmethod
    @wrapped
    def decorated(cls):
        return RATE

    @classmethod
    @functools.lru_cache(0)
    def cached(cls):
        return RATE

    generated, partial = made("generated"), functools.partialmethod(of_class)

    class Inner:
        @classmethod
        def of_class(cls):
            return RATE


class Derived(Base):
    def plain(self):
        return "overridden"


METHODS = ["static", "of_class", "decorated", "cached", "partial"]
CALLABLES = [
    *(f"{holder}.{name}" for holder in ("Base", "Base()", "Derived", "Derived()") for name in METHODS),
    *("rate", "Base()", "Base().plain", "Derived().generated", "Base.Inner.of_class"),
    *("Derived.of_metaclass", "Derived.generated_for_class", "functools.partial(Base.of_class)"),
]


def copied(value):
    return pickle.loads(by_value.dumps(value)[0])


@pytest.mark.parametrize("expression", CALLABLES)
def test_a_callable_sees_the_globals_of_its_module(expression, monkeypatch):
    value = eval(expression)
    standard, ours = pickle.loads(pickle.dumps(value)), copied(value)
    monkeypatch.setitem(globals(), "RATE", 10)
    assert ours() == standard() == 10


def test_a_method_that_its_name_does_not_lead_to_is_still_sent():
    class Local(Base):
        @classmethod
        def of_class(cls):
            return "local"

    Local.alias = Local.of_class
    assert copied(super(Derived, Derived()).plain)() == RATE
    assert copied(Local.of_class)() == copied(Local).alias() == "local"


def test_no_module_is_searched_for_a_generated_function(monkeypatch):
    """Werkzeug generates two for each route, and each search takes milliseconds."""
    asked, lazy = [], types.ModuleType("lazy")
    lazy.__getattr__ = asked.append
    monkeypatch.setitem(sys.modules, "lazy", lazy)
    function = eval("lambda: 7", {})
    assert pickle.loads(by_value.dumps(function)[0])() == 7
    assert not (by_value.is_importable(function) or by_value.is_sent_by_name(function))
    assert "<lambda>" not in asked
