"""Uses the features of an Executor whose pickles refer to TaskSprint's own code."""

import enum
import functools
import threading

import numpy

import tasksprint
from tasksprint import Executor, checkpoint, read_only, report, restored


class Colour(enum.Enum):
    RED = 1


class Counter:
    def __init__(self):
        self.counts = numpy.zeros(4)
        self.first = self.counts[:1]

    def add(self):
        self.first += 1

    @read_only
    def total(self):
        return int(self.counts.sum())


@functools.singledispatch
def outer(x):
    report(x=x)
    checkpoint(restored(x))
    with Executor() as inner:
        return sum(inner.map(abs, [x, -x]))


def fail():
    raise ValueError(threading.Lock(), Colour.RED)


with open("lines", "w") as file:
    file.write("b\na\nb\n")
with Executor(2) as ex:
    counter = ex.actor(Counter)
    counter.add()
    print(counter.total().result(), ex.submit(outer, 2).result(), list(ex.stream(range, 2)))
    print(type(ex.submit(fail).exception()), type(ex.submit(threading.Lock).exception()))
    print(ex.submit(len, ex.put(numpy.zeros(20_000))).result(), list(ex.map(len, [numpy.zeros(20_000)] * 2)))
    print(list(ex.read("lines").flat_map(list).sort()))
with tasksprint.Pool(1) as pool:
    print(pool.map(abs, [-1]), pool.starmap(pow, [(2, 3)]), pool.apply(abs, (-4,)))
