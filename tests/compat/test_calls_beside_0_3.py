"""A script's calls avoid the clients of release 0.3, which would not apply the state of its modules."""

import pytest
from tests.compat.releases import Installation, checkout

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

SCRIPT = """
import sys, tasksprint

with tasksprint.Executor(sys.argv[1]) as ex:
    print([future.result() for future in [ex.submit(abs, -number) for number in range(6)]], sum(ex.map(abs, range(99))))
    print(ex.options(labels=["old"]).submit(abs, -1).exception())
"""


def test_calls_move_to_a_current_client_or_say_what_to_do(tmp_path):
    with Installation(tmp_path, checkout("0.3", tmp_path / "release")) as old, Installation(tmp_path) as new:
        old.start_coordinator()
        address = old.environment["TASKSPRINT_COORDINATORS"]
        for name, release in (("old", old), ("new", new)):
            release.start(name, "client", "--coordinators", address, "--slots", 1, "--labels", name, "--data-dir", name)
        results, error = new.python("-c", SCRIPT, address).stdout.splitlines()
    assert results == "[0, 1, 2, 3, 4, 5] 4851" and error.endswith("upgrade the cluster")
