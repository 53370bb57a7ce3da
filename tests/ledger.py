"""Counts the tests that several runs of pytest have left out together.

With `--ledger FILE`, a run adds the tests that it knows of and their outcomes to FILE. `python -m tests.ledger FILE`
prints the sums.
"""

import sys
from collections import Counter
from pathlib import Path

import pytest
from tests.budget import is_left_out
from tests.tiers import tier_of

OUTCOMES = ("passed", "failed", "skipped")


def pytest_addoption(parser):
    parser.addoption("--ledger", type=Path, metavar="FILE", help="add the tests and their outcomes to this file")


def pytest_configure(config):
    if (path := config.getoption("ledger")) is not None:
        config.pluginmanager.register(Ledger(path, getattr(config, "workerinput", {}).get("workerid")))


class Ledger:
    """With pytest-xdist, each worker collects all tests, and the main process gets all reports."""

    def __init__(self, path, worker):
        self._path, self._worker = path, worker

    @pytest.hookimpl(tryfirst=True)  # The tiers and the sample remove items.
    def pytest_collection_modifyitems(self, items):
        if self._worker in (None, "gw0"):
            self._add(*(f"{tier_of(item)} {item.nodeid}" for item in items))

    def pytest_runtest_logreport(self, report):
        if self._worker is None and (report.when == "call" or not report.passed) and not is_left_out(report):
            self._add(f"{report.outcome} {report.nodeid}")

    def _add(self, *lines):
        with open(self._path, "a") as file:
            file.writelines(f"{line}\n" for line in lines)


def summary(text):
    """The README's command runs the whole quick tier, and has no ledger."""
    lines = [line.split(" ", 1) for line in text.splitlines()]
    outcomes = {test: kind for kind, test in lines if kind in OUTCOMES}
    tiers = {test: kind for kind, test in lines if kind not in (*OUTCOMES, "quick") and test not in outcomes}
    each = ", ".join(f"{count} {tier}" for tier, count in sorted(Counter(tiers.values()).items()))
    counts = Counter(outcomes.values())
    return (
        f"This run has left out {len(tiers)} tests{each and f' ({each})'}. `.ci/nightly` runs all.\n"
        + ", ".join(f"{counts[kind]} {kind}" for kind in OUTCOMES)
    )


if __name__ == "__main__":
    print(summary(Path(sys.argv[1]).read_text()))
