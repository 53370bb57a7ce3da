"""Settings for all tests: Hypothesis, a clean environment, slow tests, the summary, and pytest-xdist."""

import fcntl
import gc
import os
import signal
import sys
from pathlib import Path

import pytest
from hypothesis import settings
from tests.loops import play
from tests.peers.fetching import SWITCH
from tests.remaining import Remaining

from tasksprint.programs import gpus, slurm_allocation
from tasksprint.programs.sandbox import NONE, NoSandbox, Sandbox

__all__ = ["play"]

# Some tests import the scripts in bench/, which import their neighbours.
sys.path.append(str(Path(__file__).parent.parent / "bench"))

# The default number of examples for each Hypothesis property.
EXAMPLES = 100 if os.environ.get(SWITCH) == "1" else 25
settings.register_profile("tasksprint", deadline=None, derandomize=True, print_blob=True, max_examples=EXAMPLES)
settings.load_profile("tasksprint")

# Give child processes the signal handling and environment of a fresh shell, however pytest was started.
signal.signal(signal.SIGINT, signal.default_int_handler)
for name in [name for name in os.environ if name.startswith("TASKSPRINT_") and name != SWITCH]:
    del os.environ[name]
for name in (gpus.VARIABLE, *slurm_allocation.VARIABLES):  # The suite may itself run in a Slurm job.
    os.environ.pop(name, None)

# Without a working bubblewrap each daemon would log a warning, and some tests check a daemon's entire log.
try:
    Sandbox(Path.cwd(), list)
except NoSandbox:
    os.environ["TASKSPRINT_SANDBOX"] = NONE

# Without cached bytecode, each process of a cluster spends 0.3 seconds of CPU time compiling TaskSprint.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    """Skip slow tests unless TASKSPRINT_TEST_ALL=1, so that a first test run takes only a few minutes."""
    if os.environ.get(SWITCH) != "1" and item.get_closest_marker("slow"):
        pytest.skip(f"slow test: run pytest with {SWITCH}=1")


def pytest_terminal_summary(terminalreporter):
    """Explain all skipped tests in one line."""
    skipped = terminalreporter.stats.get("skipped", [])
    if skipped and not terminalreporter.hasopt("s"):
        slow = sum(SWITCH in str(report.longrepr) for report in skipped)
        reasons = [f"{slow} slow tests, which {SWITCH}=1 runs"] if slow else []
        reasons += [f"{len(skipped) - slow} that need more than is installed here"] if len(skipped) > slow else []
        terminalreporter.write_line(f"Skipped {', and '.join(reasons)}. Option -rs lists them.")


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


def pytest_xdist_auto_num_workers(config):
    """Use at least four workers, because tests of real clusters mostly wait for elections and timeouts."""
    if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ or not hasattr(os, "sched_getaffinity"):
        return None  # Let xdist decide.
    return max(4, len(os.sched_getaffinity(0)))


def pytest_addoption(parser):
    parser.addoption("--remaining", action="store_true", help="leave out the tests that passed in the previous run")


@pytest.hookimpl(trylast=True)
def pytest_configure(config):
    config.pluginmanager.register(Remaining(config))
    # With work stealing, the tests of a module mostly run in one worker and share its cluster.
    if getattr(config.option, "dist", "no") == "load":
        config.option.dist = "worksteal"
