"""Programs seed each worker by its number or its process id, so no two workers of a pool may share either."""

import multiprocessing
import os
import time

from tests.cluster.isolated import isolated_cluster


def who(_):
    time.sleep(0.2)
    return os.environ["HOME"], multiprocessing.current_process()._identity, os.getpid()


def test_workers_differ_across_machines_and_replacements(tmp_path):
    with isolated_cluster(tmp_path, clients=2, slots=1) as cluster, cluster.executor(max_tasks_per_child=1) as executor:
        machines, numbers, pids = map(set, zip(*executor.map(who, range(6)), strict=True))
    assert (len(machines), len(numbers), len(pids)) == (2, 6, 6)
