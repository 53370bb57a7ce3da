"""With the name of a Dask graph, stop while one of its calls runs. Without one, print the stored calls' errors."""

import contextlib
import json
import os
import sys
import threading
import time
from pathlib import Path

import dask

import tasksprint.dask
from tasksprint import Executor

WAITING, PASSED = Path("waiting").absolute(), Path("passed").absolute()


def wait(number):
    """Never return in the first run. In a later one, record the number."""
    if os.environ["TASKSPRINT_TEST_RELEASE"] != "now":
        WAITING.touch()
        time.sleep(3600)
    with PASSED.open("a") as file:
        print(number, file=file)
    return number


class Late:
    """An item that holds up the first call to receive it from another one."""

    def __reduce__(self):
        return wait, (7,)


def delayed():
    return dask.delayed(wait)(dask.delayed(abs)(-7))


def bag():
    import dask.bag

    def group(item):
        item.append(Late())  # The next call is the one that shuffles the groups.
        return 0

    return dask.bag.from_sequence([[], []], npartitions=2).groupby(group, npartitions=2, shuffle="disk")


def frame():
    import dask.dataframe
    import pandas

    def rows(_):
        return pandas.DataFrame({"key": range(8), "item": [Late()] * 8})

    dask.config.set({"dataframe.convert-string": False})
    return dask.dataframe.from_map(rows, range(2), meta=rows(0)[:0]).shuffle("key", shuffle_method="disk")


def compute(graph, executor):
    with contextlib.suppress(Exception):  # The Executor is shut down meanwhile.
        graph.compute(scheduler=tasksprint.dask.scheduler(executor))


if __name__ == "__main__":
    executor = Executor(1, folder="data", name="graphs")
    if sys.argv[1:]:
        threading.Thread(target=compute, args=(globals()[sys.argv[1]](), executor), daemon=True).start()
        while not WAITING.exists():
            time.sleep(0.02)
    else:
        print(json.dumps([repr(call.exception()) for call in executor.futures() if call.exception()]))
    executor.shutdown(wait=False)
