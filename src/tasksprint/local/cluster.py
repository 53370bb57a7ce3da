"""A whole cluster on this machine, whose coordinators and clients are child processes that end with their parent.

The parent holds the write end of each child's standard input, and `--owned` makes the child exit when that is closed. A
reaper process kills the children's process groups if the parent is killed. A child that dies after it was ready is
restarted from its data directory, and so is one that is killed while it starts. A child that cannot start at all fails
the cluster with its error message.
"""

import asyncio
import contextlib
import os
import secrets
import shutil
import socket
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec import Struct

from tasksprint.basics import exit_codes
from tasksprint.basics.atomic_files import replacing
from tasksprint.basics.home import home
from tasksprint.basics.names import login_name
from tasksprint.limits import RAM_DISK
from tasksprint.local.errors import LocalError
from tasksprint.local.supervisor import DaemonSupervisor, SupervisedDaemon
from tasksprint.programs import forks, private
from tasksprint.programs.early_daemons import EarlyDaemons
from tasksprint.programs.processes import SystemProcesses
from tasksprint.programs.temporary_files import temporary_parent
from tasksprint.sdk import inheritance, machine_faults
from tasksprint.transport import Identity, LinkError, parse_address

RESTARTS_MAX = 20
LISTENING_MS = 2_000
RESTART_MS = 200
STOP_MS = 700
RAM_DISK_FREE_MIN_BYTES = 1 << 30


def free_ports(count: int) -> list[int]:
    """Return unused ports that the operating system will not assign to other sockets for about a minute.

    Each port is left in the TIME_WAIT state by a connection that has just closed. The system does not pick such a port
    automatically, but a server that sets SO_REUSEADDR, as ours do, can still listen on it.
    """
    with forks.postponed, contextlib.ExitStack() as stack:
        listening = [stack.enter_context(socket.socket()) for _ in range(count)]
        for each in listening:
            each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            each.bind(("127.0.0.1", 0))
            each.listen(1)
            with socket.create_connection(each.getsockname()) as connection:
                each.accept()[0].close()  # The side that closes first enters TIME_WAIT.
                connection.recv(1)
        return [each.getsockname()[1] for each in listening]


def _sandbox() -> str:
    return os.environ.get("TASKSPRINT_SANDBOX", "none")


class LocalCluster:
    """A cluster of child processes. As an async context manager, it starts them on entry and stops them on exit."""

    def __init__(
        self,
        *,
        replicas: int = 1,
        clients: int = 1,
        slots: int | None = None,
        data_dir: Path | None = None,
        in_memory: bool = False,
        environment: Mapping[str, str] | None = None,
        supervise: bool = True,
        restart_stopped: bool = True,
        trace: Path | None = None,
        client_timeout_ms: int = 0,
        forked_node: str = "",
        early_daemons: EarlyDaemons | None = None,
        note: Callable[[str], None] = lambda text: None,
    ) -> None:
        self.replicas, self.clients, self.slots = replicas, clients, slots
        self.environment = environment  # Extra environment variables for the daemons.
        self.forked_node = forked_node  # The module of a Python node for which each client has a fork server, if any.
        self._early_daemons = early_daemons
        self.supervise = supervise  # Whether to restart daemons that die.
        # Whether to also restart a daemon that exited cleanly, such as a drained client.
        self.restart_stopped = restart_stopped
        self.trace = trace.absolute() if trace is not None else None
        # How long a client may be silent before it is declared dead. With 0, the cluster keeps its current setting.
        self.client_timeout_ms = client_timeout_ms
        self.keep = data_dir is not None
        self.in_memory = in_memory and not self.keep  # Whether the journals are on a RAM disk.
        self.folder = self.journals = Path(data_dir) if data_dir is not None else Path()
        self.note = note
        self.processes = SystemProcesses()
        self.coordinators: list[str] = []
        self.identity: Identity
        self.supervisor: DaemonSupervisor
        self.failed: asyncio.Future[str]

    @property
    def members(self) -> dict[str, SupervisedDaemon]:
        return self.supervisor.daemons

    async def __aenter__(self) -> LocalCluster:
        self.failed = asyncio.get_running_loop().create_future()
        try:
            if self.keep:
                self.folder.mkdir(parents=True, exist_ok=True)
            else:
                self.folder = Path(tempfile.mkdtemp(prefix="tasksprint-", dir=temporary_parent()))
            self.folder = self.folder.resolve()
            if not self.keep:
                self.processes.remove_folder(self.folder)
            self.journals = self._make_folder_in_memory() if self.in_memory else self.folder
            self._load_settings()
            self.supervisor = DaemonSupervisor(self.folder, self._restart_delay_s, self.processes)
        except OSError as error:
            where = error.filename or self.folder
            reason = f"cannot write to {where}: {error.strerror}; choose another --data-dir, or TMPDIR"
            raise LocalError(reason) from None
        peers = ",".join(f"{number}={address}" for number, address in enumerate(self.coordinators, 1))
        common = self._common_options()
        for number in range(1, self.replicas + 1):
            where = ["--data-dir", str(self.journals / f"coordinator-{number}")]
            where += ["--client-timeout", f"{self.client_timeout_ms / 1000:g}"] if self.client_timeout_ms else []
            self._start(
                f"coordinator-{number}", ["coordinator", "--id", str(number), "--peers", peers, *where, *common]
            )
        for number in range(1, self.clients + 1):
            self.add_client(f"client-{number}")
        return self

    @property
    def is_ready(self) -> bool:
        """Whether every daemon has reported that it is ready."""
        return all(member.ready is not None for member in self.members.values())

    async def listening(self) -> None:
        """Wait until a coordinator accepts connections, or for LISTENING_MS at most.

        Connecting earlier works too, but the backoff between the tries then delays the first connection.
        """
        coordinators = [member for name, member in self.members.items() if name.startswith("coordinator")]
        waiting = [asyncio.create_task(member.settled.wait()) for member in coordinators]
        try:
            await asyncio.wait(waiting, timeout=LISTENING_MS / 1000, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in waiting:
                task.cancel()

    async def settled(self) -> None:
        """Wait until every daemon is ready or has failed to start. A client is ready once it has registered."""
        for member in list(self.members.values()):
            await member.settled.wait()

    def _make_folder_in_memory(self) -> Path:
        """Create a directory for the journals on a RAM disk, where syncing takes no time, and return its path.

        If there is no usable RAM disk, return the cluster's own directory.
        """
        with contextlib.suppress(OSError):
            if shutil.disk_usage(RAM_DISK).free >= RAM_DISK_FREE_MIN_BYTES:
                folder = Path(tempfile.mkdtemp(prefix="tasksprint-", dir=temporary_parent(RAM_DISK)))
                self.processes.remove_folder(folder)
                return folder
        return self.folder

    def _load_settings(self) -> None:
        settings, secret = load_settings(self.folder, self.replicas, free_ports)
        self.coordinators = settings.coordinators
        self.identity = Identity(secret, settings.cluster, "command", login_name())

    def _common_options(self) -> list[str]:
        """Return the options for all daemons. The sandbox is off by default, since the user runs their own programs."""
        cluster = ["--cluster", self.identity.cluster, "--secret-file", str(self.folder / "secret")]
        return [*cluster, "--sandbox", _sandbox()]

    def add_client(self, name: str, *extra: str) -> None:
        common = self._common_options()
        slots = ["--slots", str(self.slots)] if self.slots else []
        where = ["--data-dir", str(self.folder / name)]
        where += ["--trace", str(self.trace)] if self.trace is not None else []
        # The user waits for these nodes, so they must not yield to other programs. The daemons mostly sleep, and a fair
        # scheduler therefore runs them promptly.
        nice = [] if "TASKSPRINT_NODE_NICE" in {**os.environ, **(self.environment or {})} else ["--nice", "0"]
        options = [*slots, *nice, *where, *common, *extra]
        self._start(name, ["client", "--coordinators", ",".join(self.coordinators), *options])

    def _start(self, name: str, arguments: list[str]) -> None:
        environment = dict(self.environment or {})
        if self.forked_node and name.startswith("client") and _sandbox() == "none":
            environment[inheritance.FORKED_MODULE] = self.forked_node
        if self.in_memory and self.clients == 1:
            environment[inheritance.TEMPORARY] = str(self.folder)
        self.supervisor.add(SupervisedDaemon(name, arguments, environment, self._early_daemons))

    def _restart_delay_s(self, member: SupervisedDaemon, code: int) -> float | None:
        """The restart policy, which also fails the cluster if a daemon cannot run."""
        if self.failed.done():
            return None
        cannot_start = member.ready is None and not (self.supervise and machine_faults.is_killed(code))
        if cannot_start or member.restarts >= RESTARTS_MAX:
            self.failed.set_result(f"{member.name} cannot run: {member.reason}")
            return None
        if not self.supervise or (code == exit_codes.STOPPED and not self.restart_stopped):
            return None
        self.note(f"restarting {member.name}: {member.reason}")
        return RESTART_MS / 1000

    def start_again(self, name: str) -> None:
        """Restart a daemon that exited while `supervise` was off."""
        self.supervisor.launch(self.members[name])

    async def unless_failed(self, work: asyncio.Task[Any]) -> Any:
        """Return the result of `work`. If the cluster fails first, cancel `work` and raise LocalError."""
        both: list[asyncio.Future[Any]] = [work, self.failed]
        try:
            await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            work.cancel()
            raise
        if work.done():
            return work.result()
        work.cancel()
        raise LocalError(self.failed.result())

    async def __aexit__(self, *error: object) -> None:
        try:
            async with self.supervisor:  # This kills the daemons even if the task is cancelled while it waits.
                await self.supervisor.stop(STOP_MS / 1000, at_once=True)
        finally:
            if not (self.supervisor.has_removed_folders or self.keep):
                for folder in {self.folder, self.journals}:
                    shutil.rmtree(folder, ignore_errors=True)
            if not self.keep:
                paths = (each / name for each in {self.folder, self.journals} for name in ("secret", *self.members))
                private.forget(home() / private.REGISTRY, paths)


# --- The files that define a cluster in its directory ---


class Settings(Struct):
    """The contents of `cluster.json`."""

    cluster: str
    coordinators: list[str]
    # The inode of the cluster's directory. A different inode shows that the directory is a copy, which needs new ports.
    inode: int = 0
    version: Literal[1] = 1


def load_settings(folder: Path, replicas: int, free_ports: Callable[[int], list[int]]) -> tuple[Settings, bytes]:
    """Return the settings and the secret of the cluster in `folder`, creating them if the directory is empty.

    The cluster gets new ports if one of its ports is in use. It also gets new ports if the directory is a copy, because
    the original cluster may be running too. Raises LocalError or OSError.
    """
    path, secret = folder / "cluster.json", folder / "secret"
    if path.exists() and secret.exists():
        settings = _read(path, replicas)
    elif any(folder.iterdir()):
        raise LocalError(f"{folder} is not empty and holds no cluster: choose another --data-dir", 2)
    else:
        settings = Settings(f"local-{secrets.token_hex(4)}", [])
        secret.touch(mode=0o600)
        secret.write_text(secrets.token_hex(32) + "\n")
    inode = folder.stat().st_ino
    # If this cluster is already running, keep its ports. The new coordinator then finds its data directory locked, and
    # reports the conflict.
    is_running = any(map(_is_locked, folder.glob("coordinator-*/lock")))
    if not is_running and (settings.inode != inode or not all(map(_is_free, settings.coordinators))):
        try:
            settings.coordinators, settings.inode = [f"127.0.0.1:{port}" for port in free_ports(replicas)], inode
        except OSError as error:
            raise LocalError(f"cannot use a port on 127.0.0.1, which a local cluster needs: {error.strerror}") from None
        with replacing(path) as new:
            new.write_bytes(msgspec.json.encode(settings) + b"\n")
    return settings, secret.read_bytes().strip()


def _read(path: Path, replicas: int) -> Settings:
    try:
        settings = msgspec.json.decode(path.read_bytes(), type=Settings)
    except (OSError, ValueError) as error:
        raise LocalError(f"{path} cannot be read ({error}): restore it, or choose another --data-dir", 2) from None
    count = len(settings.coordinators)
    if count != replicas:
        advice = f"use --replicas {count}, or another directory"
        raise LocalError(f"{path.parent} holds a cluster of {count} coordinators: {advice}", 2)
    return settings


def _is_locked(path: Path) -> bool:
    from tasksprint.storage.disk import holder

    return bool(holder(path))


def _is_free(address: str) -> bool:
    try:
        with forks.postponed:
            socket.create_server(parse_address(address)).close()
    except OSError, LinkError:
        return False
    return True
