"""Functions that the tests of `Pool` call. Workers import this module, so it has few imports."""

import itertools
import os
import signal
import time

_calls = itertools.count(1)


def square(number):
    return number * number


def square_or_die(number):
    if number == 150:
        os.kill(os.getpid(), signal.SIGKILL)
    return number * number


def count_calls(_):
    """Return how often this worker has called this function."""
    return next(_calls)


def hold(folder, number):
    """Create a file in `folder` that is named after this process. Return `number` once `folder` has a file "go"."""
    (folder / f"{os.getpid()}.pid").touch()
    while not (folder / "go").exists():
        time.sleep(0.01)
    return number


def hold_at_150(folder, number):
    return hold(folder, number) if number == 150 else number


def fail(*_):
    raise KeyError("planted")


def make_pool():
    from tasksprint.executor.pool.pool import Pool

    Pool(1)
