"""The code with which each program of `pool_programs` starts.

A program takes the kind of pool ("standard", "local" or a cluster's address) and the path of a file in which the
workers record their calls. It has no `__main__` guard.
"""

import functools
import multiprocessing.pool
import pickle
import sys
import threading
from dataclasses import dataclass

KIND, RECORD = sys.argv[1:]
offset = 0


def make_pool(*args):
    if KIND == "standard":
        return multiprocessing.get_context("fork").Pool(*args)
    from tasksprint.executor.pool.pool import Pool

    return Pool(*args, address=None if KIND == "local" else KIND)


def set_offset(value):
    global offset
    offset = value


class Refused(Exception):
    pass


@dataclass
class Box:
    content: object

    def compute(self, *args, **kwargs):
        return self.content, compute(*args, **kwargs)


class CannotPickle:
    def __reduce__(self):
        raise OverflowError("no pickle")


def compute(item, extra=None):
    """Record the call, and act as `item` says. It is a number, or the name of a special case."""
    with open(RECORD, "a") as record:
        record.write(f"{item} {extra}\n")
    errors = {"refuse": Refused("no", 1), "missing": FileNotFoundError(2, "gone"), "pickle": pickle.PicklingError("x")}
    if item in errors:
        raise errors[item]
    if item == "lock":
        return threading.Lock()
    return (item + offset, None, Box([item, extra]), "é" * item, b"x" * 20 * item)[item % 5]


FUNCTIONS = {"plain": compute, "partial": functools.partial(compute), "method": Box("self").compute}


def raising(items):
    yield from items
    raise Refused("input")


class SizedRaising(list):
    def __iter__(self):
        return raising(super().__iter__())


def describe(error):
    if isinstance(error, multiprocessing.pool.MaybeEncodingError):
        return "MaybeEncodingError"
    is_remote = isinstance(error.__cause__, multiprocessing.pool.RemoteTraceback)
    return repr((type(error), error.args, is_remote and "in compute" in error.__cause__.tb))


def attempt(function, *args, **kwargs):
    try:
        return repr(function(*args, **kwargs))
    except Exception as error:
        return describe(error)


def begin(method, *args):
    """Start an asynchronous method with callbacks, and return a function that describes all that has happened."""
    events = []

    def note(text):
        events.append([text, threading.current_thread() is threading.main_thread()])

    result = method(*args, lambda value: note(repr(value)), lambda error: note(describe(error)))
    return lambda: [attempt(result.get), list(events), result.ready(), result.successful(), result.wait(0)]


def drain(results):
    """Describe each result or exception of an iterator, and continue after exceptions."""
    found = []
    while "StopIteration" not in (outcome := attempt(next, results)):
        found.append(outcome)
    return found
