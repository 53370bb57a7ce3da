"""With the name of a Dask graph, crash while one of its calls runs. Without one, print the stored calls' errors."""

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


if __name__ == "__main__":
    with Executor(1, folder="data", name="graphs") as executor:
        if sys.argv[1:]:
            graph, scheduler = globals()[sys.argv[1]](), tasksprint.dask.scheduler(executor)
            threading.Thread(target=graph.compute, kwargs={"scheduler": scheduler}).start()
            while not WAITING.exists():
                time.sleep(0.02)
            os._exit(0)  # At a shutdown, the graph would kill its calls.
        print(json.dumps([repr(call.exception()) for call in executor.futures() if call.exception()]))
