"""`upgraded.py PART store` leaves work that holds code, and `upgraded.py PART open` prints what it finds of it.

Each value that is computed says in which of the two runs that was.
"""

import collections
import contextlib
import dataclasses
import enum
import json
import os
import random
import sys
import threading
import time
from pathlib import Path

import prices

import tasksprint
from tasksprint import Executor

STATE = {}
Pair = collections.namedtuple("Pair", "left right", defaults=[0])


class Colour(enum.IntEnum):
    RED = 1
    GREEN = 2


class Side(str, enum.Enum):  # noqa: UP042
    LEFT = "left"


@dataclasses.dataclass(order=True)
class Point:
    x: int
    tags: list = dataclasses.field(default_factory=list)

    def __call__(self, *_):
        """Return the run.

        Python 3.13 removes the indentation of this line.
        """
        return run()


def run():
    return os.environ["TASKSPRINT_RUN"]


@contextlib.contextmanager
def doubled(number):
    yield 2 * number


def stamp(*_):
    return run()


def draw(*_):
    return [run(), random.random()]


def of_classes():
    return [run(), Point(1).x, Pair(1).right, Colour.RED.name, prices.Rule(prices.Size.SMALL).tags]


def adder(amount):
    def add(number):
        """Add."""
        return [run(), *(number + amount for _ in range(1))]

    return add


def initialize(mark):
    STATE["mark"] = mark


def made_here():
    @dataclasses.dataclass(frozen=True, slots=True)
    class Local:
        x: int
        items: list = dataclasses.field(default_factory=list)

        def __secret(self):
            return self.x + 1

        def more(self):
            return self.__secret()

    counts = collections.defaultdict(lambda: 0)
    row = collections.namedtuple("Row", "a b")(1, 2)
    return Local(1), counts, row, [lambda: "left", lambda: "right"], prices.scaler(3), eval("lambda: 5"), run()


def refuse():
    raise ValueError(lambda: "held by an exception")


def attempt(function):
    try:
        return function()
    except Exception as error:
        return f"{type(error).__name__}: {error}"


def results(ex, is_first):
    if is_first:
        ex.submit(made_here), ex.submit(refuse)
    value, error = ex.futures()
    local, counts, row, sides, scale, generated, made = value.result()
    return {
        "made": made,
        "dataclass": attempt(lambda: [local.more(), repr(local).rpartition(".")[2], type(local)(1) == local]),
        "frozen": attempt(lambda: setattr(local, "x", 2)),
        "defaultdict": attempt(lambda: counts["new"]),
        "named tuple": attempt(lambda: repr(row._replace(a=3))),
        "two lambdas": attempt(lambda: [each() for each in sides]),
        "of a module": attempt(lambda: scale(2)),
        "exception": attempt(error.exception().args[0]),
        "no source": attempt(generated),
    }


def train(point, scale):
    if not (restored := tasksprint.restored(None)):
        tasksprint.checkpoint([run(), lambda: "from a checkpoint"])
        Path(os.environ["HOME"], "waiting").touch()
        time.sleep(3600)
    with doubled(point.x) as twice:
        found = [restored[0], restored[1](), twice, scale(1), STATE, repr(Point(2)), Point(1) < Point(2)]
    rule = prices.RULES.get("large")
    of_module = [repr(rule), rule == prices.Rule(prices.Size(2)), [*prices.Range(1)._replace(low=2)]]
    return [*found, repr(Pair(1)), Colour(2).name, *of_module, [each() for each in prices.HOOKS[:1]]]


def calls(ex, is_first):
    if not is_first:
        return ex.futures()[0].result()
    prices.RULES["large"] = prices.Rule(prices.Size.LARGE)
    prices.HOOKS.insert(0, lambda: "added")
    ex.submit(train, Point(4), prices.scaler(7))
    while not os.path.exists("waiting"):
        time.sleep(0.05)
    ex.options(cores=0).submit(time.sleep, 1).result()  # The checkpoint reaches the log meanwhile.
    print("null", flush=True)
    sys.exit()


class Counter:
    def __init__(self):
        self.counts, self.made, self.origin = collections.defaultdict(lambda: 10), run(), Point(0)

    def add(self, word):
        self.counts[word] += 1
        return [self.made, dict(self.counts), repr(self.origin)]


class Unsaved:
    def __init__(self):
        self.lock, self.words = threading.Lock(), []

    def add(self, word):
        self.words.append(word)
        return self.words


def actors(ex, is_first):
    ex = ex.options(cores=0)
    counter, unsaved = ex.named_actor("counter", Counter), ex.options(saves="periodic").named_actor("unsaved", Unsaved)
    found = [counter.add(run()).result(), unsaved.add(run()).result()]
    if not is_first:
        ex.restart(counter, Counter)
        found.append(counter.add("restarted").result())
    return found


def repeated(ex):
    made = {"plain": (draw, 1), "path": (stamp, Path("a", "b/c")), "closure": (adder(1), 2)}
    made |= {"lambda": (stamp, lambda: 1), "put": (stamp, ex.put(adder(2))), "future": (stamp, ex.submit(adder(3), 1))}
    made |= {"instance": (Point(1),), "classes": (of_classes,), "arguments": (stamp, Pair(1), Colour.RED, Point(1))}
    made |= {"mixin": (stamp, Side.LEFT)}
    return {name: ex.submit(*call).result() for name, call in made.items()}


def main(part, verb):
    place = {"max_workers": 1, "initializer": initialize, "initargs": ("set",), "seed": 1}
    if part == "resume":
        with Executor(resume="record", **place) as ex:
            return repeated(ex)
    if part == "cache":
        with Executor(folder="work", **place) as ex:
            return repeated(ex.options(cache="v1"))
    with Executor(folder="work", name="work", **place) as ex:
        return {"results": results, "calls": calls, "actors": actors}[part](ex, verb == "store")


if __name__ == "__main__":
    print(json.dumps(main(*sys.argv[1:])))
