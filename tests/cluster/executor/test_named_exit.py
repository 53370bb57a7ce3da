"""How a script ends if the cluster does not have all the work of its named Executor, and where a name is refused."""

import os
import pty
import signal
import subprocess
import sys

import pytest
from tests.cluster.harness import running_cluster, shared_cluster
from tests.waiting import TIMEOUT_S

from tasksprint import Cluster, Executor

SCRIPT = """
import sys, threading
from tasksprint import Executor

ex = Executor(sys.argv[1], cluster=sys.argv[2], secret_file=sys.argv[3], name=sys.argv[4])
exec(sys.argv[4])
"""


@pytest.fixture(scope="module")
def command(tmp_path_factory):
    """Return the command of a script on a cluster without clients, which can take calls but no uploads."""
    found = []

    async def note(harness):
        cluster = harness.cluster
        found.extend([cluster.coordinators[0], cluster.identity.cluster, cluster.folder / "secret"])

    with shared_cluster(lambda folder: running_cluster(folder, clients=0), tmp_path_factory.mktemp("bare")) as run:
        run(note)
        yield [sys.executable, "-c", SCRIPT, *found]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "status"),
    [
        ("ex.submit(abs, 1)", 0),
        ("ex.submit(id, threading.Lock())", 1),
        ("ex.submit(id, threading.Lock()).exception()", 0),
    ],
)
def test_the_script_fails_for_a_call_that_was_not_sent_unless_it_knows(command, tmp_path, code, status):
    done = subprocess.run(
        [*command, code], cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert done.returncode == status, done.stderr
    assert ("the cluster did not get call" in done.stderr) == bool(status)


@pytest.mark.warns
def test_the_wait_has_a_progress_bar_and_fails_if_it_is_interrupted(command, tmp_path):
    screen, terminal = pty.openpty()
    with subprocess.Popen([*command, "ex.submit(len, bytes(2 << 20))"], cwd=tmp_path, stderr=terminal) as script:
        os.close(terminal)
        shown = b""
        while b"sending data [------------------------------] 0/2 MiB" not in shown:
            shown += os.read(screen, 4096)
        script.send_signal(signal.SIGINT)
        while b"before the cluster had all of its calls and their data" not in shown:
            shown += os.read(screen, 4096)
    os.close(screen)
    assert script.returncode == 1


def test_a_name_is_refused_where_it_would_keep_nothing(tmp_path):
    with pytest.raises(ValueError, match=r"keep nothing.*Cluster\.ssh\(hosts, name=.*resume="):
        Executor(name="scan")
    with Cluster.local(slots=1) as cluster, pytest.raises(ValueError, match="keep nothing"):
        Executor(cluster, name="scan")
    with Cluster.local(slots=1, folder=tmp_path) as cluster, Executor(cluster, name="scan") as ex:
        assert ex.futures() == []
