"""Defaults that follow the standard process pool: the end of a script, random numbers, and arguments."""

import asyncio
import os
import subprocess
import sys

import pytest
from tests.cluster.running import script

from tasksprint import Cluster, Executor, MapReduceFailed, Pool

SAVING = """
import asyncio, os, signal, sys, threading, time
from tasksprint import Cluster, Executor

def save(number):
    time.sleep(0.1)
    open(f"{{number}}.saved", "w").close()

def start(ex):
    ex.map(save, range(3))
    ex.submit(save, 3).add_done_callback(lambda _: save(4))
    return ex

{}
"""
ENDINGS = {
    "last line": "ex = start(Executor(1))",
    "dropped": "start(Executor(1))",
    "no wait": "start(Executor(1)).shutdown(wait=False)",
    "exit": "with start(Executor(1)): sys.exit(0)",
    "exception": "ex = start(Executor(1)); 1 / 0",
    "cluster": "with Cluster.local(slots=1) as cluster: ex = start(Executor(cluster))",
    "unclosed cluster": "ex = start(Executor(Cluster.local(slots=1)))",
}


def saved_after(folder, ending):
    done = subprocess.run([sys.executable, "-c", SAVING.format(ending)], cwd=folder, capture_output=True, check=False)
    return len(list(folder.glob("*.saved"))), done.stderr.decode()


@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.slow
def test_a_script_waits_for_its_calls(tmp_path, ending):
    count, errors = saved_after(tmp_path, ENDINGS[ending])
    assert (count, errors.splitlines()[-1:]) == (5, ["ZeroDivisionError: division by zero"] * (ending == "exception"))


@pytest.mark.parametrize(
    "ending",
    [
        "ex = Executor(1); ex.submit(time.sleep, 600); start(ex); signal.raise_signal(signal.SIGINT)",
        "with Executor(1) as ex:\n ex.submit(time.sleep, 600); start(ex)\n try: signal.raise_signal(signal.SIGINT)\n"
        " except KeyboardInterrupt: sys.exit(1)",
        "ex = Executor(1); ex.submit(lambda it: [os.kill(it, signal.SIGINT), time.sleep(600)], os.getpid()); start(ex)",
        "ex = Executor(1); items = ex.stream(lambda: iter(int, 1)); next(items)",
        "ex = Executor(1); waiting = ex.actor(asyncio.Queue).get()",
    ],
    ids=["ctrl-c", "ctrl-c and exit", "ctrl-c while waiting", "stream", "suspended call"],
)
@pytest.mark.slow
def test_what_does_not_hold_up_the_end(tmp_path, ending):
    assert saved_after(tmp_path, ending)[0] <= 1  # The callback runs when its call is stopped.


@pytest.mark.slow
def test_a_script_waits_for_the_threads_of_its_calls(tmp_path):
    ending = "Executor(1).submit(lambda: threading.Timer(11, save, [0]).start())"
    assert saved_after(tmp_path, ending) == (1, "")


DRAWING = """
import random, sys, numpy
from tasksprint import Executor, Pool

def draw(_):
    return random.random(), numpy.random.random(), numpy.random.default_rng().random()

if __name__ == "__main__":
    random.seed(1) if "random" in sys.argv else numpy.random.seed(int(sys.argv[1]))
    states = random.getstate(), numpy.random.get_state()[1].tolist()
    with Executor(1) as first, Executor(1) as second, Pool(1) as pool:
        found = [*first.map(draw, range(40)), *second.map(draw, range(2)), *pool.map(draw, range(2))]
        found.append(first.actor(type("Drawer", (), {"draw": draw})).draw().result())
    assert states == (random.getstate(), numpy.random.get_state()[1].tolist())
    assert len({number for each in found for number in each}) == 3 * len(found)
    print(*map(hash, zip(*found)))
"""


@pytest.mark.slow
def test_only_a_generator_that_the_script_has_seeded_repeats(tmp_path):
    runs = [script(tmp_path, DRAWING, seed).stdout.split() for seed in ("1", "1", "2", "random", "random")]

    def repeated(one, other):
        return [ours == theirs for ours, theirs in zip(runs[one], runs[other], strict=True)]

    assert [repeated(0, 1), repeated(0, 2), repeated(3, 4)] == [[False, True, False], [False] * 3, [True, False, False]]


def test_a_seed_gives_the_numbers_of_release_0_6():
    of_0_6 = (0.4812634247261748, 0.9864505647663115)
    with Executor(1, seed=0) as ex, Executor(1) as unseeded:
        draw = lambda: (__import__("random").random(), __import__("numpy").random.default_rng().random())  # noqa: E731
        assert (ex.submit(draw).result(), ex.seed, unseeded.seed) == (of_0_6, 0, None)


def first_word(text):
    return next(iter(text.split()))


@pytest.mark.slow
def test_a_stop_iteration_ends_no_iteration_silently(tmp_path):
    async def awaited():
        return await ex.asubmit(first_word, "")

    (tmp_path / "lines").write_text("a b\n \nc d\n")
    with Pool(1) as pool, Executor(1) as ex:
        for results in (pool.imap, pool.imap_unordered, ex.map):
            with pytest.raises(RuntimeError, match="StopIteration"):
                list(results(first_word, ["a b", "", "c d"]))
        with pytest.raises(RuntimeError, match="StopIteration"):
            asyncio.run(awaited())
        with pytest.raises(RuntimeError, match="StopIteration"):
            list(ex.stream(first_word, ""))
        lines = ex.read(tmp_path / "lines")
        for collection in (lines.map(first_word), lines.filter(first_word), lines.flat_map(first_word)):
            with pytest.raises(MapReduceFailed, match="StopIteration"):
                list(collection)
        with pytest.raises(MapReduceFailed, match="StopIteration"):
            ex.mapreduce(tmp_path / "lines", map=lambda line: [(first_word(line), 1)])


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ({"cluster": Cluster.__new__(Cluster)}, "address=cluster"),
        ({"cluster": "lab"}, "need an address"),
        ({"secret_file": "secret"}, "need an address"),
        ({"address": "host:1", "folder": "work"}, "describe a local cluster"),
        ({"address": "host:1", "coordinators": 3}, "describe a local cluster"),
    ],
    ids=range(5),
)
def test_an_argument_for_another_kind_of_cluster_is_refused(arguments, text):
    with pytest.raises((TypeError, ValueError), match=text):
        Executor(**arguments)


@pytest.mark.slow
def test_mapreduce_honours_or_refuses_the_settings_of_its_executor(tmp_path):
    (tmp_path / "lines").write_text("a\n")
    with Executor(1, initializer=int) as ex, pytest.raises(ValueError, match="initializer applies only to calls"):
        list(ex.read(tmp_path / "lines"))
    with Cluster.local(slots=1) as cluster, Executor(cluster, environment={"RATE": "5"}) as ex:
        with pytest.raises(ValueError, match=r"options\(cores=...\) applies only to calls"):
            list(ex.options(cores=0).read(tmp_path / "lines"))
        assert list(ex.read(tmp_path / "lines").map(lambda _: os.getenv("RATE"))) == ["5"]


def test_a_number_before_an_address_names_max_workers():
    with pytest.raises(TypeError, match="max_workers=2"):
        Executor(2, address="login")
