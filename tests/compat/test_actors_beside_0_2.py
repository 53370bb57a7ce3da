"""Actors and streams fail clearly while the rules of release 0.2 are in force."""

import pytest
from tests.compat.releases import Installation, checkout

pytestmark = pytest.mark.slow

SCRIPT = """
import os, sys, tasksprint

def attempt(action):
    try:
        print(action())
    except tasksprint.CallFailed as error:
        print(error)

with tasksprint.Executor(sys.argv[1]) as ex:
    anywhere = ex.options(cores=0, labels=sys.argv[2:])
    actors = [anywhere.actor(list, [bytes(100_000)]) for _ in range(2)]
    for actor in actors:
        attempt(lambda: [actor.append(1), ex.save(actor).result(), actor.count(1).result()][-1])
    attempt(lambda: list(anywhere.stream(range, 3)))
    print(ex.submit(abs, -1).result())
"""


@pytest.fixture
def releases(tmp_path):
    with Installation(tmp_path, checkout("0.2", tmp_path / "release")) as old, Installation(tmp_path) as new:
        yield {"old": old, "new": new}


def start(releases, coordinator, *clients):
    releases[coordinator].start_coordinator()
    address = releases[coordinator].environment["TASKSPRINT_COORDINATORS"]
    for name in clients:
        options = ["--coordinators", address, "--slots", 1, "--labels", name, "--data-dir", name]
        releases[name].start(name, "client", *options)
    return address


@pytest.mark.warns
def test_an_old_coordinator_refuses_actors_but_runs_calls(releases):
    *refusals, last = releases["new"].python("-c", SCRIPT, start(releases, "old", "new")).stdout.splitlines()
    assert ["coordinators all have TaskSprint 0.3 or later" in line for line in refusals] == [True] * 3
    assert last == "1"
