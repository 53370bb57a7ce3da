"""A script of the previous release works on today's cluster. Today's script is refused at once by that release's."""

from functools import partial

import pytest
from tests.compat.job_kinds import KINDS, check
from tests.compat.releases import LONG_TIMEOUT, PREVIOUS, PROGRAMS, Installation, checkout
from tests.waiting import wait_until

from tasksprint.basics.releases import shown
from tasksprint.limits import RELEASE

IN_CI = ("calls, map, actors and streams", "MapReduce and collections", "tables", "submit with a scheduler", "map")
CASES = [pytest.param(kind, marks=[] if kind in IN_CI else pytest.mark.slow) for kind in KINDS]
BOTH = (f"has TaskSprint {shown(RELEASE)}, but", f"has TaskSprint {PREVIOUS}")


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return checkout(PREVIOUS, tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def earlier(release, tmp_path_factory):
    """Start today's cluster, and return an installation of the previous release beside it, and the address."""
    installed = partial(Installation, tmp_path_factory.mktemp("cluster"), TASKSPRINT_NO_FALLBACK_WARNING="1")
    with installed() as cluster, installed(release) as old:
        cluster.start_coordinator(*LONG_TIMEOUT)
        cluster.start("client", "client", "--slots", 1)
        assert [row["release"] for row in cluster.json("status")["cluster"]["clients"]] == [shown(RELEASE)]
        yield old, cluster.environment["TASKSPRINT_COORDINATORS"]


@pytest.mark.slow
@pytest.mark.parametrize("kind", CASES)
@pytest.mark.warns
def test_each_kind_of_job_of_the_previous_release_works(earlier, kind, tmp_path):
    check(kind, *earlier, tmp_path)


@pytest.mark.warns
def test_a_client_of_the_previous_release_is_told_to_upgrade(earlier):
    old, address = earlier
    old.launch("late", "client", "--coordinators", address, "--data-dir", "late")
    wait_until(lambda: f"the cluster has moved to {shown(RELEASE)}: upgrade the client" in old.log("late"))


@pytest.mark.slow
@pytest.mark.warns
def test_a_cluster_of_the_previous_release_refuses_jobs_and_can_be_managed(release, tmp_path):
    with Installation(tmp_path, release) as old:
        old.start_coordinator(*LONG_TIMEOUT)
        old.start("client", "client", "--slots", 1)
        address = old.environment["TASKSPRINT_COORDINATORS"]
        new = Installation(tmp_path, TASKSPRINT_COORDINATORS=address)
        refusals = [
            new.python("-c", f"import tasksprint; tasksprint.Executor({address!r})", check=False),
            new.run("submit", PROGRAMS / "relay.py", check=False),
        ]
        assert all(done.returncode and part in done.stderr for done in refusals for part in BOTH), refusals
        assert "1 client" in new.run("status").stdout and new.json("jobs") == []
