"""Keeps the test modules that run in one process from disturbing each other."""

import gc
import logging
import re
import sys
import threading
from pathlib import Path

import pytest
from tests.waiting import wait_until

from tasksprint.cli.daemons.daemon_log import NonBlockingHandler
from tasksprint.executor.caller_code import archives
from tasksprint.executor.integrations import shared_executors
from tasksprint.programs.private import MEETING_PLACE

IMPORT = re.compile(r"^ *from (tests[\w.]*) import (\([^)]*\)|.*)", re.MULTILINE)
CONNECTION_THREADS = ("tasksprint-cluster", "tasksprint-executor")


def with_imports(names):
    """Return the loaded modules among `names`, their packages, and the modules of this suite that all these import."""
    found, waiting = set(), list(names)
    while waiting:
        name = waiting.pop()
        if name in sys.modules and name not in found:
            found.add(name)
            waiting.append(name.rpartition(".")[0])
            file = getattr(sys.modules[name], "__file__", None)
            for module, imported in IMPORT.findall(Path(file).read_text()) if file else ():
                waiting += [module, *(f"{module}.{each}" for each in re.findall(r"\w+", imported))]
    return found


@pytest.fixture(scope="module", autouse=True)
def _only_own_modules(request):
    """Hide the modules of this suite that the test's module does not import.

    An Executor sends its workers all imported modules of a user's package, and `tests` is such a package. The calls of
    a test would otherwise carry the state of all other tests, which also takes seconds.
    """
    name = request.module.__name__
    own = with_imports([name, f"{name.rpartition('.')[0]}.conftest"])
    others = [each for each in sys.modules if each.startswith("tests.") and each not in own]
    with pytest.MonkeyPatch.context() as patch:
        # A MapReduce job with a test's function carries all files of this suite, which exceed the usual limit.
        patch.setattr(archives, "STANDALONE_PACKAGE_BYTES", 4 * archives.STANDALONE_PACKAGE_BYTES)
        for other in sorted(others, reverse=True):
            package, _, last = other.rpartition(".")
            patch.delattr(sys.modules[package], last, raising=False)
            patch.delitem(sys.modules, other)
        yield


@pytest.fixture(scope="module", autouse=True)
def _no_connections_left():
    """Fail if a module leaves an Executor or a Cluster open, which would keep connecting during later tests."""

    def left():
        return [each for each in set(threading.enumerate()) - before if each.name in CONNECTION_THREADS]

    before = set(threading.enumerate())
    yield
    while shared_executors._executors:  # joblib and Dask keep theirs for later use.
        shared_executors._executors.popitem()[1].shutdown()
    if left():
        gc.collect()  # A dropped Executor shuts down when it is collected, and a traceback may hold it in a cycle.
    wait_until(lambda: not left(), "an Executor or a Cluster is still open")


@pytest.fixture(scope="module", autouse=True)
def _only_own_daemons(tmp_path_factory):
    """Keep the sandboxes of a module from hiding the directories of every daemon that any test has started."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv(MEETING_PLACE, str(tmp_path_factory.mktemp("daemons")))
        yield


@pytest.fixture(scope="module", autouse=True)
def _no_daemon_log_left():
    """Undo the set-up of logging by a daemon's command that a test has run in this process."""
    level = logging.root.level
    yield
    for handler in [each for each in logging.root.handlers if isinstance(each, NonBlockingHandler)]:
        logging.root.removeHandler(handler)
    logging.root.setLevel(level)
    logging.raiseExceptions = True
