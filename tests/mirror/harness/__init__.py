"""Runs the mirror's scripts without daemons, and without importing TaskSprint for each of them.

One process cannot hold both sides of the mirror, because each changes `sys.modules` and the built-ins. So there are two
warm interpreters (`warm_interpreter`), and the node's has the hash seed 0, as on a cluster:

    test --fork--> script, with the real Executor --fork--> the real node
                   `piped_job` stands in for the cluster, and speaks the node protocol

Only a temporary local Executor with one worker gets a `PipedJob`. Any other gets its real cluster, and so does a script
that uses one of `CLUSTER_FEATURES`.

The harness works on Linux. A script gets a new interpreter and a real cluster if it needs an option of Python, `-m`, a
startup hook or a variable such as `PYTHONHASHSEED`, or if its test has the marker `real_cluster`. The forked scripts of
one pytest process share their hash seed. A script that prints an unexpected warning still fails its test.
"""

import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.mirror.harness import warm_interpreter

from tasksprint.limits import CLOCK_STEP_S
from tasksprint.programs.inherited import clean_environment
from tasksprint.sdk import inheritance

CLUSTER_FEATURES = re.compile(rb"\.(actor|mapreduce|options|stream)\(")


@contextmanager
def script_runner():
    """Start the warm interpreters, and yield a replacement for `tests.cluster.running.run`."""
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="warm-"))  # A socket needs a short path.
        nodes, scripts = f"{folder}/nodes", f"{folder}/scripts"
        stack.enter_context(_warm(nodes, "node", clean_environment({**os.environ, inheritance.ENVIRONMENT: "1"})))
        stack.enter_context(_warm(scripts, "script", os.environ))

        def run(command, *, cwd, env, timeout):
            sources = (path.read_bytes() for path in Path(cwd).glob("*.py"))
            needs_cluster = any(map(CLUSTER_FEATURES.search, sources))
            time.sleep(2 * CLOCK_STEP_S)  # The Executor would take a younger file for one that the script has edited.
            return _run(scripts, command, cwd, env, timeout, None if needs_cluster else nodes)

        yield run


@contextmanager
def _warm(path, role, environment):
    with socket.create_server(path, family=socket.AF_UNIX) as listener:
        command = [sys.executable, warm_interpreter.__file__, role, str(listener.fileno())]
        # Python inspects its standard streams at startup, so they must be pipes, like those of the forks.
        streams = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        process = subprocess.Popen(command, env=environment, pass_fds=[listener.fileno()], **streams)
    with process:
        try:
            yield
        finally:
            errors = process.communicate()[1]  # It ends with its input.
    assert not errors, errors.decode()


def _run(address, command, folder, environment, timeout_s, nodes):
    with ExitStack() as stack:
        (stdout, their_stdout), (stderr, their_stderr) = os.pipe(), os.pipe()
        streams = [stack.enter_context(open(each)) for each in (stdout, stderr)]
        readers = stack.enter_context(ThreadPoolExecutor(2))
        with open(os.devnull) as null, open(their_stdout, "wb"), open(their_stderr, "wb"):
            descriptors = {0: null.fileno(), 1: their_stdout, 2: their_stderr}
            link = stack.enter_context(warm_interpreter.fork(address, command, folder, environment, descriptors, nodes))
        link.settimeout(timeout_s)
        outputs = [readers.submit(each.read) for each in streams]
        code = int(link.recv(warm_interpreter.CODE_BYTES))
        return subprocess.CompletedProcess(command, code, *(each.result(timeout_s) for each in outputs))
