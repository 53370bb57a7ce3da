"""Arguments and results that a process pool keeps in memory need not fit into TMPDIR."""

import os
import subprocess
import sys

import pytest
from tests.cluster.isolated import isolated_cluster

SCRIPT = """
import sys, time, numpy, tasksprint
NUMBERS = range(40)
def make(number, size=4_000_000):
    return numpy.full(size, number % 256, "u1")
def last(data):
    time.sleep(0.02)
    return int(data[-1])
class Actor:
    def make(self, number):
        return make(number)
    def last(self, data):
        return last(data)
def results(futures):
    return [each.result() for each in futures]

def submit(ex):
    futures = [ex.submit(make, each) for each in NUMBERS]
    for each in results(futures):
        each[-1] = 99  # A later call still gets the result as it was.
    found = results([ex.submit(last, each) for each in futures])
    del futures
    return found, results([ex.submit(last, make(each)) for each in NUMBERS])
def chain(ex):
    futures = [ex.submit(make, 0)]
    for _ in NUMBERS[1:]:
        futures.append(ex.submit(numpy.add, futures[-1], 1))
    return [list(map(last, results(futures)))]
def small(ex):
    found = results([ex.submit(make, each, 50_000) for each in range(3_000)])
    return [[int(each[0]) for each in found[:40]]]
def mapped(ex):
    return list(ex.map(last, list(map(make, NUMBERS)))), list(map(last, list(ex.map(make, NUMBERS))))
def actor(ex):
    it = ex.actor(Actor)
    return results([it.last(make(each)) for each in NUMBERS]), results(map(it.last, list(map(it.make, NUMBERS))))
def pool(_):
    with tasksprint.Pool(2) as it:
        found = [each.get() for each in [it.apply_async(make, [each]) for each in NUMBERS]]
        return it.map(last, found), list(map(last, it.map(make, NUMBERS, 1)))
def uploads(ex):
    sizes = [20_000_000 if each == 30 else 5_000_000 if each % 2 else 100_000 for each in NUMBERS]
    return [results([ex.submit(last, make(*each)) for each in zip(NUMBERS, sizes)])]

with tasksprint.Executor(**{"max_workers": 2} | eval(sys.argv[2])) as ex:
    print(all(each == list(NUMBERS) for each in globals()[sys.argv[1]](ex)))
"""


def run(folder, size, case, options):
    for each in "small", "project":
        (folder / each).mkdir()
    (folder / "project/main.py").write_text(SCRIPT)
    mounting = ["unshare", "-m" if not os.geteuid() else "-rm", "sh", "-c"]
    mounting += [f'mount -t tmpfs -o size={size} none ../small && TMPDIR={folder}/small exec "$@"', "sh"]
    if sys.platform != "linux" or subprocess.run([*mounting, "true"], cwd=folder / "project").returncode:
        pytest.skip("needs mount namespaces")
    command = [*mounting, sys.executable, "main.py", case, repr(options)]
    done = subprocess.run(command, cwd=folder / "project", capture_output=True, text=True)
    return done.stdout, done.stderr


@pytest.mark.parametrize(
    "case",
    ["submit", *(pytest.param(it, marks=pytest.mark.slow) for it in ("chain", "small", "mapped", "actor", "pool"))],
)
def test_a_local_executor_has_more_data_than_its_disk_holds(tmp_path, case):
    assert run(tmp_path, "100M", case, {}) == ("True\n", "")


@pytest.mark.slow
def test_more_arguments_wait_for_a_cluster_than_the_disk_holds(tmp_path, tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        assert run(tmp_path, "30M", "uploads", cluster.options) == ("True\n", "")
