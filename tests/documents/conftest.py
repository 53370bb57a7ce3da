"""A cluster that all tests of the documentation and the examples share."""

import signal
import subprocess
import sys

import pytest
from tests.documents.user import TIMEOUT_S, WRAPPER_SCRIPT, user_environment

from tasksprint.local.cluster import free_ports


@pytest.fixture(scope="package")
def home(tmp_path_factory):
    """Start a coordinator and a client as docs/start/cluster.md describes, and yield their `TASKSPRINT_HOME`."""
    home = tmp_path_factory.mktemp("home")
    (home / "bin").mkdir()
    (home / "bin" / "tasksprint").write_text(WRAPPER_SCRIPT.format(python=sys.executable))
    (home / "bin" / "tasksprint").chmod(0o755)
    daemons = []
    try:
        # With port 0, the coordinators of several test processes could all choose the default port at the same time.
        for words in (["coordinator", "--listen", f"127.0.0.1:{free_ports(1)[0]}"], ["client"]):
            words = [sys.executable, "-m", "tasksprint", *words]
            daemon = subprocess.Popen(words, env=user_environment(home), stdout=subprocess.PIPE, text=True)
            daemons.append(daemon)
            assert daemon.stdout.readline().startswith("{"), f"{words[3]} did not start"
        yield home
    finally:
        for daemon in reversed(daemons):
            daemon.send_signal(signal.SIGTERM)
            daemon.communicate(timeout=TIMEOUT_S)
