"""Run the workloads until the stop file appears, and then read what they have left on the cluster."""

import itertools
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.soak import calls
from tests.soak.history import Recorder
from tests.soak.workloads import STOP
from tests.soak.workloads.executors import ExecutorWorkloads
from tests.soak.workloads.jobs import JobWorkloads

TABLE = calls.table()  # A large global of the script reaches the workers in a file, and they keep what they load.


def digest_with_table(value):
    return calls.digest(TABLE, value)


def repeat(step, pause_s, stop):
    for turn in itertools.count():
        step(turn)
        if stop.exists():
            return
        time.sleep(pause_s)


def main(folder):
    recorder = Recorder(folder)
    groups = [JobWorkloads(recorder, folder), ExecutorWorkloads(recorder, folder, digest_with_table)]
    steps = [step for group in groups for step in group.steps()]
    with ThreadPoolExecutor(len(steps)) as threads:
        for running in [threads.submit(repeat, step, pause_s, folder / STOP) for step, pause_s in steps]:
            running.result()
    for group in groups:
        group.finish()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
