"""Without a sandbox, the nodes of different machines have different process ids."""

import subprocess
import sys

import pytest

from tasksprint.programs import pid_classes
from tasksprint.programs.pid_classes import CLASSES, start_in_class

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux numbers threads like processes")


@pytest.mark.parametrize("machine", [1, 2, CLASSES, CLASSES + 5])
def test_a_process_has_the_remainder_of_its_machine_although_another_takes_the_first_id(machine, monkeypatch):
    monkeypatch.setattr(pid_classes, "TRIES", 100)  # Other tests start processes too.
    started = []

    def start():
        if not started:
            subprocess.run(["true"], check=True)
        started.append(subprocess.Popen(["cat"], stdin=subprocess.PIPE))
        return started[-1]

    with start_in_class(start, machine) as process:
        assert process.pid % CLASSES == machine % CLASSES
        assert len(started) > 1 and [each for each in started if each.poll() is None] == [process]
