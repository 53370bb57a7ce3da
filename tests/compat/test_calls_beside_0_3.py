"""A script's calls avoid the clients of release 0.3, which would not apply the state of its modules."""

import pytest
from tests.compat.releases import mixed_cluster

pytestmark = pytest.mark.slow

SCRIPT = """
import sys, tasksprint

with tasksprint.Executor(sys.argv[1]) as ex:
    print([future.result() for future in [ex.submit(abs, -number) for number in range(6)]], sum(ex.map(abs, range(99))))
    print(ex.options(labels=["old"]).submit(abs, -1).exception())
"""


def test_calls_move_to_a_current_client_or_say_what_to_do(tmp_path):
    with mixed_cluster("0.3", tmp_path) as (new, address):
        results, error = new.python("-c", SCRIPT, address).stdout.splitlines()
    assert results == "[0, 1, 2, 3, 4, 5] 4851" and error.endswith("upgrade the cluster")
