"""Settings for all tests: a clean environment, the tiers, and pytest-xdist."""

import fcntl
import gc
import os
import signal
import sys
from pathlib import Path

import pytest
from tests import home
from tests.loops import play

from tasksprint.programs import gpus, slurm_allocation
from tasksprint.programs.sandbox import NONE, NoSandbox, Sandbox

__all__ = ["play"]
pytest_plugins = [
    "tests.isolation", "tests.tiers", "tests.budget", "tests.ledger", "tests.seed", "tests.quiet",
    "tests.mirror.options",
]  # fmt: skip

# Some tests import the scripts in bench/, which import their neighbours.
sys.path.append(str(Path(__file__).parent.parent / "bench"))

# Give child processes the signal handling and environment of a fresh shell, however pytest was started.
signal.signal(signal.SIGINT, signal.default_int_handler)
for name in [name for name in os.environ if name.startswith("TASKSPRINT_")]:
    del os.environ[name]
for name in (gpus.VARIABLE, *slurm_allocation.VARIABLES):  # The suite may itself run in a Slurm job.
    os.environ.pop(name, None)
home.replace()

# Without a working bubblewrap the daemons would refuse the jobs of submitters.
try:
    Sandbox(Path.cwd(), list)
except NoSandbox:
    os.environ["TASKSPRINT_SANDBOX"] = NONE

# Without cached bytecode, each process of a cluster spends 0.3 seconds of CPU time compiling TaskSprint.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Collection creates many objects and frees few, so garbage collection would only cost time."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """Let one xdist worker rewrite a module's assertions, while the others wait and then load the cached result."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with open(collector.path) as module:
        try:
            fcntl.flock(module, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            fcntl.flock(module, fcntl.LOCK_SH)
        except OSError:
            pass  # This file system has no locks.
        return (yield)


def pytest_make_parametrize_id(val, argname):
    """All workers must agree on the names of the tests, but gzip data contains the time at which it was made."""
    return argname if isinstance(val, bytes) and val.startswith(b"\x1f\x8b") else None


@pytest.hookimpl(trylast=True)
def pytest_configure(config):
    # With work stealing, the tests of a module mostly run in one worker and share its cluster.
    if getattr(config.option, "dist", "no") == "load":
        config.option.dist = "worksteal"
