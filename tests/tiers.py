"""The tiers of the test suite, and the option `--tier`, which selects them.

A test belongs to the tier of its directory, unless a marker on the test or on its module moves it to a later tier.
"""

import os
from functools import cache
from pathlib import Path

import pytest

from tasksprint.cli.daemons.coordinator import LONGEST_TIMEOUTS

TIERS = {
    "quick": "needs nothing but the `test` extra, and takes little time; the README's command runs these tests",
    "integration": "starts a real cluster or takes seconds, and injects no fault into a daemon; CI runs these tests",
    "slow": "takes long, or downloads another project's programs or tests",
    "faults": "kills, stops or disconnects real daemons or scripts, and therefore needs the usual timeouts",
}
DIRECTORIES = {
    "cluster": "integration",
    "compat": "integration",
    "differential": "integration",
    "mirror/scripts": "integration",
    "peers": "slow",
    "machines": "faults",
}
TESTS = Path(__file__).parent


@cache
def tier_of_path(path):
    return next((tier for name, tier in DIRECTORIES.items() if path.is_relative_to(TESTS / name)), "quick")


def tier_of(item):
    marked = [marker.name for marker in item.iter_markers() if marker.name in TIERS]
    return max([tier_of_path(item.path), *marked], key=list(TIERS).index)


def names_paths(config):
    return config.args_source is pytest.Config.ArgsSource.ARGS


def selected(config):
    """Return the tiers of this run. Whoever names files or directories also gets their integration tests."""
    return config.getoption("tier") or (["quick", "integration"] if names_paths(config) else ["quick"])


def pytest_addoption(parser):
    text = "run the tests of this tier; may be repeated (default: quick, and with paths also integration)"
    parser.addoption("--tier", action="append", choices=list(TIERS), help=text)


def pytest_configure(config):
    for name, meaning in list(TIERS.items())[1:]:
        config.addinivalue_line("markers", f"{name}: {meaning}")
    tiers = set(selected(config))
    if "faults" not in tiers:
        # On a busy machine, a stall is a real fault, which a cluster rightly answers with an election or a rerun.
        os.environ[LONGEST_TIMEOUTS] = "1"
    elif len(tiers) > 1:
        raise pytest.UsageError("--tier faults needs a run of its own, because its clusters have other timeouts")


def pytest_ignore_collect(collection_path, config):
    """Do not import a directory whose tests all belong to later tiers, unless they are to be counted."""
    place = list(TIERS).index
    is_later = place(tier_of_path(collection_path)) > max(map(place, selected(config)))
    return (is_later and not names_paths(config) and not config.getoption("ledger", None)) or None


def pytest_collection_modifyitems(config, items):
    tiers = selected(config)
    config.hook.pytest_deselected(items=[item for item in items if tier_of(item) not in tiers])
    items[:] = [item for item in items if tier_of(item) in tiers]


def pytest_terminal_summary(terminalreporter, config):
    """Say how to run the tests that were left out. With xdist, only the workers know their tiers."""
    tiers = selected(config)
    left_out = {tier_of(item) for item in terminalreporter.stats.get("deselected", ())} if names_paths(config) else ()
    others = " or ".join(f"--tier {name}" for name in TIERS if name in (left_out or TIERS) and name not in tiers)
    if others:
        terminalreporter.write_line(f"Tiers of this run: {', '.join(tiers)}. Other tests need {others}.")
