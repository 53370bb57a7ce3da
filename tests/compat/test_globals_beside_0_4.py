"""A worker of release 0.4 loads the tables of globals that the current release builds."""

import pytest
from tests.cluster.holders import HOLDERS, SCRIPT
from tests.compat.releases import mixed_cluster

pytestmark = pytest.mark.slow

RELINKING = """
import sys, tasksprint
first = [[]]
second = [first[0]]
with tasksprint.Executor(sys.argv[1]) as ex:
    for each in (first, first, second):
        each.append(1)
        print(ex.submit(lambda: first[0] is second[0] and len(first + second)).result())
"""


def test_globals_share_their_parts_in_an_old_worker(tmp_path):
    def run(text):
        return new.python("-c", text.replace("ex.submit", "ex.options(labels=['old']).submit"), address).stdout

    with mixed_cluster("0.4", tmp_path) as (new, address):
        assert run(RELINKING).split() == ["3", "4", "5"]
        for definitions in HOLDERS.values():
            of_call, of_script = run(SCRIPT.format(definitions=definitions)).splitlines()
            assert of_call == of_script
