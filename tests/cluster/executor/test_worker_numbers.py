"""Programs seed each worker by its number or its process id, so no two workers of a pool may share either."""

import multiprocessing
import os
import time

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import script

from tasksprint import Cluster


def who(_):
    time.sleep(0.2)
    return os.environ["HOME"], multiprocessing.current_process()._identity, os.getpid()


def test_workers_differ_across_machines_and_replacements(tmp_path):
    with isolated_cluster(tmp_path, clients=2, slots=1) as cluster, cluster.executor(max_tasks_per_child=1) as executor:
        machines, numbers, pids = map(set, zip(*executor.map(who, range(6)), strict=True))
    assert (len(machines), len(numbers), len(pids)) == (2, 6, 6)


POOLS = """
import multiprocessing, sys, tasksprint

def number():
    process = multiprocessing.current_process()
    return process._identity[0], int(process.name.split("-")[1])

for _ in range(2):
    with tasksprint.Executor(*sys.argv[1:], max_workers=1) as ex:
        print(*ex.submit(number).result())
"""


@pytest.mark.slow
def test_each_run_of_a_script_counts_from_1_and_its_next_pool_has_other_numbers(tmp_path):
    assert script(tmp_path, POOLS).stdout.split() == ["1", "1", "2", "2"]
    with Cluster.local(slots=1) as cluster:
        login = {"TASKSPRINT_CLUSTER": cluster.name, "TASKSPRINT_SECRET_FILE": str(cluster.secret_file)}
        runs = [script(tmp_path, POOLS, cluster.address, **login).stdout.split() for _ in range(2)]
    assert runs == [["1", "1", "1025", "1025"]] * 2
