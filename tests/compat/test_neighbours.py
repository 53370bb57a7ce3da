"""A script and a cluster of neighbouring releases work together, whichever of them is the later one."""

import pytest
from tests.compat.releases import LONG_TIMEOUT, PREVIOUS, Installation, checkout

MODULE = """
FACTOR = 1

def scale(x):
    return FACTOR * x
"""
SCRIPT = """
import os, sys
import scaling, tasksprint

OFFSET, scaling.FACTOR = 1, 10

class Refused(Exception):
    pass

def work(x):
    if x is None:
        raise Refused("no number")
    return scaling.scale(x) + OFFSET

def code():
    return sys.modules["tasksprint"].__file__

def add(counter):
    return counter.add(100).result()

def items():
    yield from range(3)

class Counter:
    total = 0

    def add(self, amount):
        self.total += amount
        return self.total

    @tasksprint.read_only
    def pid(self):
        return os.getpid()

with tasksprint.Executor(sys.argv[1]) as ex:
    print(ex.submit(code).result() != code(), ex.submit(work, ex.submit(work, 1)).result())
    print(repr(ex.submit(work, None).exception()), len(ex.submit(bytes, 1_000_000).result()))
    print(sum(ex.map(work, range(200))), list(ex.map(work, range(3), chunksize=2)))
    counter = ex.options(cores=0).actor(Counter)
    counter.add(1), ex.save(counter).result()
    os.kill(counter.pid().result(), 9)
    print(counter.add(2).result(), ex.submit(add, counter).result(), list(ex.stream(items)))
"""
EXPECTED = """\
True 111
Refused('no number') 1000000
199200 [1, 11, 21]
3 103 [0, 1, 2]
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return checkout(PREVIOUS, tmp_path_factory.mktemp("release"))


@pytest.mark.parametrize("earlier", ["cluster", "script"])
@pytest.mark.warns
def test_calls_maps_and_actors_work_across_one_release(earlier, release, tmp_path):
    (tmp_path / "scaling.py").write_text(MODULE)
    (tmp_path / "script.py").write_text(SCRIPT)
    script = Installation(tmp_path, release if earlier == "script" else None, TASKSPRINT_NO_FALLBACK_WARNING="1")
    with Installation(tmp_path, release if earlier == "cluster" else None) as cluster:
        cluster.start_coordinator(*LONG_TIMEOUT)
        cluster.start("client", "client", "--slots", 1)
        done = script.python("script.py", cluster.environment["TASKSPRINT_COORDINATORS"])
    assert (done.stdout, done.stderr) == (EXPECTED, "")
