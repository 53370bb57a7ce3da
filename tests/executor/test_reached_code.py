"""The digest of what a cached call can reach tolerates any global, and any shape of the code."""

import sys
from types import ModuleType

import pytest

from tasksprint.executor.caching.reached_code import ReachedCode
from tasksprint.executor.caller_code.context import SentContext
from tasksprint.executor.caller_code.sender import GlobalsTable
from tasksprint.pickling import sources


@pytest.fixture
def digest(monkeypatch):
    def digest(text, *earlier):
        module, reached = ModuleType("__mp_main__"), ReachedCode()
        monkeypatch.setitem(sys.modules, module.__name__, module)
        sources.remember_text("script.py", text.encode())
        exec(compile(text, "script.py", "exec"), vars(module))
        state = GlobalsTable(), SentContext("", {})
        reached.digests([getattr(module, name) for name in earlier], *state)
        (found,) = reached.digests([module.work], *state)
        return found

    return digest


UNCOMPARABLE = """
import functools, os, types
def helper(): return "helper-0"

class Client:
    def __init__(self): self.stream, self.size, self.me = (each for each in os.urandom(8)), "size-0", self
    def read(self): return "read-0"

class Refusing:
    def __reduce__(self): raise ValueError(os.urandom(8))

STREAM = (each for each in os.urandom(8))
HELD = {"a": [Client(), Refusing()], "b": functools.partial(helper, STREAM)}
HELD["c"] = types.SimpleNamespace(s=STREAM, n="n-0")

def closure(stream, rate):
    return lambda: (stream, rate, STREAM, HELD)
work = closure(STREAM, "rate-0")
"""


@pytest.mark.parametrize("name", ["helper", "size", "read", "n", "rate"])
def test_what_lies_beside_a_value_that_cannot_be_compared_still_counts(digest, name):
    assert digest(UNCOMPARABLE) == digest(UNCOMPARABLE) != digest(UNCOMPARABLE.replace(f'"{name}-0"', "1"))


def test_a_global_that_is_nested_too_deeply_leaves_the_rest_comparable(digest):
    text = "class Node: pass\nNODE = Node()\nNODE.neighbours = {NODE}\nRATE = 1\ndef work(): return NODE, RATE"
    assert digest(text) == digest(text) != digest(text.replace("= 1", "= 2"))


def test_the_end_of_a_long_chain_of_functions_counts(digest):
    text = "".join(f"def f{at}(): return f{at + 1}()\n" for at in range(300)) + "def f300(): return 'end'\nwork = f0"
    assert digest(text) != digest(text.replace("'end'", "1"))


def test_a_digest_does_not_depend_on_earlier_calls(digest):
    text = "def work(): return other()\ndef other(): return work(), 1"
    assert digest(text) == digest(text, "other") != digest(text.replace("1", "2"), "other")


def test_functions_of_one_name_are_told_apart(digest):
    text = "def scale(by): return lambda x: x * by\nSTEPS = [scale(1), scale(2)]\ndef work(): return STEPS"
    assert digest(text) != digest(text.replace("scale(1), scale(2)", "scale(2), scale(1)"))


def test_subclasses_count_if_the_code_lists_them(digest):
    text = "class Base: pass\nclass Model(Base): pass\nclass Linear(Model): rate = 1\ndef work(): return Base.USE"
    listing = text.replace("USE", "__subclasses__()")
    assert digest(text) == digest(text.replace("1", "2"))
    assert digest(listing) == digest(listing) != digest(listing.replace("1", "2"))
