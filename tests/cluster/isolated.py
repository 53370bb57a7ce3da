"""A long-running cluster whose clients behave like separate machines: they share no files with the test or each other.

Each client has its own working directory, HOME and temporary directory, and none of the test's environment variables.
Where Linux allows mount namespaces, the test's directories are also hidden from it, so that a path of the caller does
not exist on a node.  The Python installation and TaskSprint's source stay visible, as on any machine.

    with isolated_cluster(tmp_path) as cluster, cluster.executor() as executor:
        executor.submit(os.getcwd).result()
"""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import site
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).resolve().parents[2]
NAME = "isolated"
STOP_S = 20


@dataclass(frozen=True)
class IsolatedCluster:
    address: str
    secret_file: Path
    shared: Path  # the one directory that the test and all clients see, like a network file system
    clients: dict[str, subprocess.Popen[bytes]]  # by name, which is also a label of the client
    hides_files: bool  # False without mount namespaces: the directories are separate, but visible
    coordinators: dict[str, subprocess.Popen[bytes]]  # by name
    root: Path  # has a directory for each daemon, with its `data` and its `log`
    start: Callable[[str], None]  # starts a daemon again that has ended, and waits until it is ready

    @property
    def options(self) -> dict[str, str]:
        """The keywords with which `Executor` or `joblib.parallel_config` connects to this cluster."""
        return {"address": self.address, "cluster": NAME, "secret_file": str(self.secret_file)}

    @property
    def environment(self) -> dict[str, str]:
        """The variables with which a script or a command connects, given only the address."""
        return {"TASKSPRINT_CLUSTER": NAME, "TASKSPRINT_SECRET_FILE": str(self.secret_file)}

    def executor(self, **options: Any) -> Any:
        from tasksprint import Executor

        return Executor(**self.options, **options)


@contextlib.contextmanager
def isolated_cluster(
    folder: Path, *, clients: int = 2, slots: int = 1, hidden: Sequence[Path] = (), coordinators: int = 1, gpus: int = 0
) -> Iterator[IsolatedCluster]:
    """Start the daemons "coordinator-1", "client-1", "client-2" and so on, and stop them afterwards.

    Their data and logs go into a new directory in `folder`.  The clients cannot see `folder`, the project, the working
    directory, HOME, the temporary directories, or the directories in `hidden`.
    """
    from tasksprint.local.cluster import free_ports

    root = Path(tempfile.mkdtemp(prefix="isolated-", dir=folder)).resolve()
    shared = root / "shared"
    shared.mkdir()
    secret = secrets.token_hex(32)
    addresses = [f"127.0.0.1:{port}" for port in free_ports(coordinators)]
    address, peers = ",".join(addresses), ",".join(f"{number}={each}" for number, each in enumerate(addresses, 1))
    private = [folder, PROJECT, Path.cwd(), Path.home(), tempfile.gettempdir(), "/tmp", "/var/tmp", "/dev/shm", *hidden]
    daemons: dict[str, dict[str, subprocess.Popen[bytes]]] = {"coordinator": {}, "client": {}}

    with contextlib.ExitStack() as stack:

        def launch(name: str) -> None:
            role, number = name.split("-")
            args = ["--coordinators", address, "--listen", "127.0.0.1:0", "--slots", str(slots), "--labels", name]
            args += ["--gpus", str(gpus)] if gpus else []
            args = args if role == "client" else ["--id", number, "--peers", peers]
            prefix = _hiding(private, [root / name, shared, *_software()])
            daemons[role][name] = stack.enter_context(_daemon(root / name, secret, prefix, [role, *args]))

        def wait_for(name: str) -> None:
            daemon = daemons[name.split("-")[0]][name]
            assert daemon.stdout.readline(), f"{name} did not start:\n{(root / name / 'log').read_text()}"

        def start(name: str) -> None:
            launch(name)
            wait_for(name)

        names = [f"coordinator-{number}" for number in range(1, coordinators + 1)]
        names += [f"client-{number}" for number in range(1, clients + 1)]
        for name in names:
            launch(name)
        for name in names:
            wait_for(name)
        secret_file = root / names[0] / "secret"
        yield IsolatedCluster(
            address, secret_file, shared, daemons["client"], bool(_unshare()), daemons["coordinator"], root, start
        )


@contextlib.contextmanager
def _daemon(machine: Path, secret: str, prefix: list[str], args: Sequence[str]) -> Iterator[subprocess.Popen[bytes]]:
    """Run a daemon whose files are all in the directory `machine`.  It also ends when the test's process dies."""
    for name in ("cwd", "user", "temporary"):
        (machine / name).mkdir(parents=True, exist_ok=True)
    (machine / "secret").touch(0o600)
    (machine / "secret").write_text(secret)
    environment = {name: os.environ[name] for name in ("PATH", "LANG", "LD_LIBRARY_PATH") if name in os.environ}
    environment |= {"HOME": str(machine / "user"), "TMPDIR": str(machine / "temporary"), "TASKSPRINT_LOCAL": "tcp"}
    command = [*prefix, sys.executable, "-m", "tasksprint", *args, "--data-dir", str(machine / "data"), "--owned"]
    command += ["--cluster", NAME, "--secret-file", str(machine / "secret"), "--sandbox", "none"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with (
        open(machine / "log", "ab") as log,
        subprocess.Popen(command, cwd=machine / "cwd", env=environment, stderr=log, **pipes) as daemon,
    ):
        try:
            yield daemon
        finally:
            daemon.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                daemon.wait(STOP_S)
            daemon.kill()


def _software() -> list[str | Path]:
    """Return the directories that a machine needs to run TaskSprint."""
    import tasksprint

    return [sys.prefix, sys.base_prefix, *site.getsitepackages(), Path(tasksprint.__file__).parents[1]]


@cache
def _unshare() -> list[str]:
    """Return the command that gives a program its own mount namespace, or nothing if that is not allowed here."""
    for args in (["unshare", "--mount"], ["unshare", "--mount", "--map-current-user", "--keep-caps"]):
        with contextlib.suppress(OSError):
            trial = [*args, sys.executable, "-I", __file__, json.dumps([[str(PROJECT / "docs")], []]), "true"]
            if subprocess.run(trial, capture_output=True, check=False).returncode == 0:
                return args
    return []


def _hiding(hidden: Sequence[str | Path], visible: Sequence[str | Path]) -> list[str]:
    """Return the prefix of a command that sees the `hidden` directories empty, except for the `visible` ones."""
    if not _unshare():
        return []
    paths = [sorted({os.path.realpath(path) for path in each} - {"/"}) for each in (hidden, visible)]
    return [*_unshare(), sys.executable, "-I", __file__, json.dumps(paths)]


def _hide_and_run(hidden: list[str], visible: list[str], command: list[str]) -> None:
    """Mount the directories in the new namespace, then replace this process with the command."""
    working_directory = os.getcwd()
    opened = {path: os.open(path, os.O_PATH) for path in visible if os.path.isdir(path)}
    for path in hidden:
        if os.path.isdir(path):  # it is gone if a parent is already hidden
            subprocess.run(["mount", "-n", "-t", "tmpfs", "tmpfs", path], check=True)
    for path, descriptor in opened.items():
        os.makedirs(path, exist_ok=True)
        bind = ["mount", "-n", "--no-canonicalize", "--bind", f"/proc/self/fd/{descriptor}", path]
        subprocess.run(bind, pass_fds=[descriptor], check=True)
    with contextlib.suppress(FileNotFoundError):
        os.chdir(working_directory)  # the old handle would still lead to the hidden parents
    os.execvp(command[0], command)


if __name__ == "__main__":
    _hide_and_run(*json.loads(sys.argv[1]), sys.argv[2:])
