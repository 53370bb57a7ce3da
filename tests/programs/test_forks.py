"""A fork of the script must not inherit the pipe on which the start of a process waits."""

import os
import subprocess
import threading

import pytest

from tasksprint.programs.sidecar import Sidecar


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_fork_waits_until_a_process_has_started(monkeypatch):
    events, start = [], subprocess.Popen

    def fork():
        if not (child := os.fork()):
            os._exit(0)
        events.append("forked")
        os.waitpid(child, 0)

    def start_during_a_fork(*arguments, **options):
        thread.start()
        thread.join(0.2)
        events.append("started")
        return start(*arguments, **options)

    thread, sidecar = threading.Thread(target=fork), Sidecar(["/bin/cat"], list)
    monkeypatch.setattr(subprocess, "Popen", start_during_a_fork)
    sidecar.send("")
    thread.join()
    sidecar.close()
    assert events == ["started", "forked"]
