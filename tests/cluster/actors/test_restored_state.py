"""Tests that an actor behaves the same after its worker is killed, although pickling alone would lose something."""

import subprocess
import sys

import pytest
from tests.cluster.harness import TIMEOUT_S

pytestmark = pytest.mark.cluster

SCRIPT = """
import os, pickle, queue, threading
import numpy, tasksprint

EMPTY, FIRST, SECOND, RATE = object(), object(), object(), 1

def metric():
    return RATE

class Base:
    @tasksprint.read_only
    def pid(self):
        return os.getpid()

    def change(self):
        pass

class Views(Base):
    def __init__(self, size):
        self.flat = numpy.zeros((size, 4), order="F")
        self.layers = [self.flat[1:3], self.flat.T[::-1], self.flat[:, 0].view("i8")]

    def change(self):
        self.flat += 1

    def look(self):
        return [float(layer.sum()) for layer in self.layers]

class Sentinel(Base):
    def __init__(self):
        self.best = EMPTY

    def look(self):
        return self.best is EMPTY

class Mapped(Base):
    def __init__(self):
        self.cells = numpy.memmap("cells", "u1", "w+", shape=1)

    def change(self):
        self.cells += 1
        self.cells.flush()

    def look(self):
        return list(numpy.fromfile("cells", "u1").tolist())

class Reader(Base):
    def __init__(self):
        open("lines", "w").close()
        self.file = open("lines")

    def look(self):
        with open("lines", "a") as file:
            file.write("new")
        return self.file.read()

class Threaded(Base):
    def __init__(self):
        threading.Thread(target=threading.Event().wait, name="helper", daemon=True).start()

    def look(self):
        return "helper" in [thread.name for thread in threading.enumerate()]

class Loader(Base):
    def __init__(self):
        global MODEL
        MODEL = 7

    def look(self):
        return MODEL

class Trainer(Base):
    weight = 0

    def change(self):
        self.weight += RATE

    @tasksprint.read_only
    def evaluate(self, function):
        return function()

    def look(self):
        return self.weight

class Holder(Base):
    def hold(self, value):
        self.value = value

    def holds(self, value):
        return self.value is value

def is_saved(actor):
    return not isinstance(ex.save(actor).exception(), pickle.PicklingError)

with tasksprint.Executor(2) as ex:
    for kind, *arguments in [(Views, 5), (Views, 50_000), (Sentinel,), (Mapped,), (Reader,), (Threaded,), (Loader,)]:
        plain = kind(*arguments)
        plain.change()
        plain.change()
        expected = plain.look()
        globals().pop("MODEL", None)
        actor = ex.actor(kind, *arguments)
        actor.change()
        saved = is_saved(actor)
        os.kill(actor.pid().result(), 9)
        actor.change()
        print(kind.__name__, saved, actor.look().result() == expected)

    actor = ex.actor(Trainer)
    for RATE in (10, 100):
        print(actor.evaluate(metric).result(), end=" ")
        actor.change()
    print(actor.look().result(), end=" ")
    os.kill(actor.pid().result(), 9)
    print(actor.look().result())

    actor = ex.actor(Holder)
    actor.hold(FIRST)
    actor.hold(SECOND)
    ex.save(actor).result()
    os.kill(actor.pid().result(), 9)
    print(actor.holds(SECOND).result())
"""
EXPECTED = """\
Views True True
Views True True
Sentinel True True
Mapped False True
Reader False True
Threaded False True
Loader False True
10 100 2 2
True
"""


def test_an_actor_is_saved_only_if_its_copy_behaves_like_it(tmp_path):
    (tmp_path / "script.py").write_text(SCRIPT)
    done = subprocess.run(
        [sys.executable, "script.py"], cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert done.stdout == EXPECTED, done.stderr
