"""Cached calls with every kind of key, and a stored exception. Each result says in which run it was computed."""

import functools
import io
import json
import os

import numpy

from tasksprint import Executor

RATE = {"per_day": 2}
PARSE = functools.partial(int, base=2)
STREAMS = io.BytesIO(b"a"), io.StringIO("a")


def run(*_, **__):
    with open("run") as file:
        return file.read()


def scaled(x):
    return RATE["per_day"] * x


def parsed(text):
    return PARSE(text)


def contents():
    return [each.getvalue() for each in STREAMS]


@functools.cache
def remembered(*_):
    return run()


def closure(x):
    def inner(*_):
        return x and run()

    return inner


class Absent:
    def __reduce__(self):
        return __import__, ("not_installed",)


small, large, frozen = numpy.arange(5.0), numpy.arange(20_000.0), numpy.arange(20_000.0)
frozen.flags.writeable = False
if not os.path.exists("mapped"):
    small.tofile("mapped")
with Executor(1, folder="data", name="scan") as ex:
    failed = ex.futures()[0] if ex.futures() else ex.submit(id, Absent())
    cached = ex.options(cache="v1")
    partial = cached.submit(functools.partial(run, rate=2), 1)
    calls = {
        "plain": cached.submit(run, 1, "a", b"b"),
        "keywords": cached.submit(run, x=[1, {2: 3}]),
        "partial": partial,
        "closure": cached.submit(closure(1)),
        "memoized": cached.submit(functools.partial(remembered, 1)),
        "function as argument": cached.submit(run, scaled),
        "function with a partial": cached.submit(run, parsed),
        "function with streams": cached.submit(run, contents),
        "future": cached.submit(run, partial),
        "future and function": cached.submit(run, partial, scaled),
        "put": cached.submit(run, ex.put(large), scaled),
        "array": cached.submit(run, small, large),
        "read-only array": cached.submit(run, frozen, frozen[:3]),
        "read-only memmap": cached.submit(run, numpy.memmap("mapped", dtype=float, mode="r")),
        "exception": cached.submit(run, ValueError(1)),
        "executor": cached.submit(run, ex),
    }
    found = {name: call.result() for name, call in calls.items()}
    maps = {
        "chunksize": cached.map(run, [3, 4, 5], chunksize=2),
        "shared array": cached.map(run, [1, 2], [large] * 2),
        "shared read-only array": cached.map(run, [3, 4], [frozen] * 2),
        "chunks of arrays": cached.map(run, [large, large, frozen], chunksize=3),
    }
    found |= {name: "".join(set(results)) for name, results in maps.items()}
    print(json.dumps({"computed": found, "error": [type(failed.exception()).__name__, failed.exception().name]}))
