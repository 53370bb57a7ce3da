"""Tests of the node that an Executor's client starts before it imports its own modules."""

import os
import sys
from pathlib import Path

import psutil
import pytest
from tests.programs.witness import has_exited
from tests.waiting import wait_until

from tasksprint import Executor
from tasksprint.sdk import inheritance

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")


@pytest.mark.warns
def test_the_first_call_runs_in_the_spare_node_which_is_like_any_other():
    def describe():
        was_spare = inheritance.IS_SPARE.encode() in Path("/proc/self/environ").read_bytes()
        return was_spare, dict(os.environ), sys.path, os.nice(0), os.getsid(0) == os.getpid()

    with Executor(1, environment={"GREETING": "grüß dich"}) as executor:
        was_spare, *first = executor.submit(describe).result()
        assert was_spare
        assert executor.submit(os._exit, 1).exception() is not None
        was_spare, *second = executor.submit(describe).result()
        assert not was_spare
        assert first == second


def test_an_unused_spare_node_ends_with_its_client():
    before = set(psutil.Process().children(recursive=True))
    with Executor(1) as executor:
        executor._session.opened.result()

        def spares() -> list[psutil.Process]:
            started = set(psutil.Process().children(recursive=True)) - before
            return [each for each in started if each.cmdline()[-1:] == ["node"]]

        spare = wait_until(spares, "no spare node has started")[0]
    wait_until(lambda: has_exited(spare.pid), "the spare node is still running")
