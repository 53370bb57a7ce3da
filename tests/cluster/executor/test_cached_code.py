"""A cached call runs again after an edit to any code or global that it can reach, and after no other edit."""

import json

from tests.cluster.running import script

TOOLS = """
import functools
LIMIT = "limit-0"

def limited(): return LIMIT
def inner(): return "inner-0"
def outer(*_): return inner()
def prepare(): return "prepare-0"
def unused(): return "unused-0"

@functools.cache
def remembered(): return "remembered-0"

class Model:
    def fit(self): return inner(), "fit-0"
"""
SCRIPT = """
import dataclasses, functools, json, os
import tools
from tasksprint import Executor

RATE = "rate-0"
OTHER = "other-0"

def stamp(*_): return os.urandom(8).hex()
def helper(): return "helper-0"
def even(n): return n == 0 or odd(n - 1)
def odd(n): return n != 0 and even(n - 1) and "odd-0"

def of_helper(): return stamp(helper())
def of_global(): return stamp(RATE)
def of_module(): return stamp(tools.outer())
def of_constant(): return stamp(tools.limited())
def of_class(): return stamp(tools.Model().fit())
def of_cycle(): return stamp(even(2))
def of_handle(): return stamp(DATA)

def local():
    @dataclasses.dataclass
    class Local:
        size: int = 1
        def read(self): return tools.limited()
    return Local()

with Executor(1, folder="data", initializer=tools.prepare) as ex:
    cached, DATA = ex.options(cache="v1"), ex.put(tools.Model())
    plain = of_helper, of_global, of_module, of_constant, of_class, of_cycle, of_handle
    calls = {each.__name__: cached.submit(each) for each in plain}
    calls |= {
        "alone": cached.submit(stamp),
        "partial": cached.submit(functools.partial(stamp, tools.outer)),
        "function": cached.submit(stamp, [tools.outer]),
        "wrapper": cached.submit(stamp, tools.remembered),
        "lambda": cached.submit(stamp, lambda: tools.limited()),
        "instance": cached.submit(stamp, tools.Model()),
        "local": cached.submit(stamp, local()),
        "put": cached.submit(stamp, DATA),
        "future": cached.submit(stamp, calls["of_helper"]),
    }
    found = {name: call.result() for name, call in calls.items()}
    found["map"], found["other item"] = cached.map(stamp, [tools.limited, 1])
    print(json.dumps(found))
"""
OF_MODEL = {"of_class", "of_handle", "instance", "put"}
EDITS = {
    ("unused", "other"): set(),
    ("helper", "rate", "odd", "fit"): {"of_helper", "future", "of_global", "of_cycle", *OF_MODEL},
    ("inner", "remembered"): {"of_module", "partial", "function", "wrapper", *OF_MODEL},
    ("limit",): {"of_constant", "lambda", "local", "map"},
}


def test_an_edit_repeats_the_calls_that_can_reach_it(tmp_path):
    texts = [TOOLS, SCRIPT]

    def run(*edits):
        for name in edits:
            texts[:] = ["\n" + each.replace(f"{name}-0", f"{name}-1") for each in texts]
        (tmp_path / "tools.py").write_text(texts[0])
        finished = script(tmp_path, texts[1])
        assert not finished.stderr
        return json.loads(finished.stdout)

    before = run()
    for edits, repeated in {**EDITS, ("prepare",): set(before)}.items():
        after = run(*edits)
        assert {name for name in after if after[name] != before[name]} == repeated, edits
        before = after


CHANGING = """
import os, tools
from tasksprint import Executor

RATES = [1]
def price(): return RATES[0] * tools.RATES[0], os.urandom(8)

with Executor(1) as ex:
    def call(): return ex.options(cache="v1").submit(price).result()
    assert call() == call()
    RATES[0] = 2
    print(call()[0])
    tools.RATES[0] = 3
    print(call()[0])
    tools.RATES = [4]
    print(call()[0])
    assert call() == call()
"""


def test_a_change_between_two_calls_of_one_script_is_noticed(tmp_path):
    (tmp_path / "tools.py").write_text("RATES = [1]")
    assert script(tmp_path, CHANGING).stdout.split() == ["2", "6", "8"]


def test_later_calls_do_not_hash_the_globals_again(tmp_path):
    text = """
        import tasksprint
        from tasksprint.executor.caller_code import sameness

        TABLE, hashed, digest = list(range(1000)), [], sameness.Walk.digest
        sameness.Walk.digest = lambda walk, value, **how: hashed.append(value is TABLE) or digest(walk, value, **how)
        def apply(function): return STEP * function(TABLE)
        def getter(place): return lambda _: TABLE[place]

        with tasksprint.Executor(1) as ex:
            cached, STEP = ex.options(cache="v1"), 1
            print(*[cached.submit(apply, len).result() for _ in range(2)], *cached.map(apply, map(getter, range(3))))
            before, STEP = sum(hashed), 2
            cached.submit(apply, sum).result(), list(cached.map(apply, map(getter, range(3, 9))))
        print(before > 0, sum(hashed) - before)
    """
    assert script(tmp_path, text).stdout == "1000 1000 0 1 2\nTrue 0\n"
