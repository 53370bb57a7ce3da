"""The option `--budget`, which limits the time of a run by skipping the tests that would start too late."""

import time

import pytest

DEADLINE = pytest.StashKey[float]()
REASON = "it does not fit into --budget"


def pytest_addoption(parser):
    text = "skip the tests that would start after this many seconds, and those with a longer timeout than usual"
    parser.addoption("--budget", type=float, metavar="SECONDS", help=text)


def pytest_configure(config):
    if (budget_s := config.getoption("budget")) is not None:
        config.stash[DEADLINE] = time.monotonic() + budget_s


@pytest.hookimpl(tryfirst=True)  # A skipped test must not start its fixtures.
def pytest_runtest_setup(item):
    if DEADLINE in item.config.stash:
        marker = item.get_closest_marker("timeout")
        is_long = marker is not None and marker.args[0] > float(item.config.getini("timeout"))
        if is_long or time.monotonic() >= item.config.stash[DEADLINE]:
            pytest.skip(REASON)


def is_left_out(report):
    return report.skipped and REASON in str(report.longrepr)
