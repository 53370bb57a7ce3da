"""Reports, checkpoints and kept results work on a cluster that still has daemons of release 0.2."""

import pytest
from tests.compat.releases import mixed_cluster

pytestmark = pytest.mark.slow

SCRIPT = """
import os, sys, tasksprint

def count():
    for step in range(tasksprint.restored(0), 3):
        tasksprint.report(step=step)
        tasksprint.checkpoint(step + 1)
        if step == 1:
            os._exit(1)
    return tasksprint.restored()

with tasksprint.Executor(sys.argv[1]) as ex:
    future = ex.options(labels=["new"], retries=1, fetch=False).submit(count)
    print([values["step"] for _, values in ex.as_reported([future])], future.result())
"""


@pytest.mark.warns
def test_a_call_reports_and_resumes_beside_an_old_coordinator_and_an_old_client(tmp_path):
    with mixed_cluster("0.2", tmp_path) as (new, address):
        assert new.python("-c", SCRIPT, address).stdout == "[0, 1, 2] 2\n"
