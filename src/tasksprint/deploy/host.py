"""A host: the process that supervises the coordinator and the client of one machine.

The host's directory, `~/.tasksprint/hosts/CLUSTER/NAME`, contains:

- `coordinator/` and `client/`, the data directories of the two daemons.
- `host.json`, which describes the daemons and exists only while they are ready. Its key `stopped` lists the
  daemons that have since exited for good, such as a drained client.
- `lock`, which the host holds while it runs, so that a second start detects the first.
- `keepalive`, only for `Cluster.ssh`. The host stops if this file is not touched in time.
- `pid`, the process id that `stop_host` signals.
"""

import asyncio
import fcntl
import json
import os
import re
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from tasksprint.basics.home import home
from tasksprint.basics.names import host_of, is_loopback
from tasksprint.deploy import shared_folder
from tasksprint.deploy.deployment import Report
from tasksprint.deploy.errors import DeployError
from tasksprint.deploy.keepalive import is_required
from tasksprint.deploy.tokens import token_from_secret
from tasksprint.limits import ID_CHARS, TOKEN_LIFE_S
from tasksprint.local.errors import LocalError
from tasksprint.local.member_file import MemberFile
from tasksprint.submitter.login import delete_login, secret_digest, write_private
from tasksprint.worker.packages import environments

if TYPE_CHECKING:
    from tasksprint.local.supervisor import DaemonSupervisor, SupervisedDaemon

START_TIMEOUT_S = 60.0  # How long both daemons together may take to become ready.
STOP_TIMEOUT_S = 10.0  # How long both daemons together may take to exit.
POLL_S = 0.05
RETRY_S = 2.0

Until = Callable[[], Coroutine[Any, Any, None]]


@dataclass(frozen=True)
class HostOptions:
    """How a host starts its daemons."""

    cluster: str
    joins: bool  # Whether the host joins with the token in its directory, instead of creating the cluster.
    client_only: bool
    shared: bool  # Whether the host finds the cluster through the other hosts' directories on a shared file system.
    listen: str | None  # This machine's address, without a port. None lets the daemons detect it.
    client_arguments: tuple[str, ...]
    grace_s: float  # The maximum time for draining the client before it is stopped.
    interface: str | None = None  # The daemons' --interface, which replaces `listen`.
    ports: str | None = None  # The daemons' --ports.
    client_timeout: int = 0  # The coordinator's --client-timeout in milliseconds, or 0.


class ClusterNotReady(Exception):
    """This host cannot join yet, because no other host has created the cluster."""


def host_folder(cluster: str, name: str | None) -> Path:
    """Return the directory of a host. The name defaults to this machine's host name."""
    return home() / "hosts" / cluster / re.sub("[^0-9A-Za-z_.-]", "-", name or os.uname().nodename)


def create_folder(folder: Path, token: str | None) -> None:
    """Create a host's directory, and store the token with which the host will join."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if token is not None:
        write_private(folder / "token", token.encode())


def delete_folder(folder: Path) -> None:
    """Delete the directory of a stopped host, and the login that its coordinator has stored on this machine.

    The login stays while another coordinator of the cluster has its data in the same home directory.
    """
    file = shared_folder.member_file(folder)
    shutil.rmtree(folder, ignore_errors=True)
    if file is not None and not shared_folder.member_files(folder):
        delete_login(file.cluster, secret_digest(file.secret.encode()))


def ssh_server_address() -> str | None:
    """Return the address at which the current SSH session reached this machine, if other machines can use it too.

    The address is checked to belong to this machine, because a batch job inherits SSH_CONNECTION from the machine that
    submitted it.
    """
    from tasksprint.transport.addresses import is_own

    fields = os.environ.get("SSH_CONNECTION", "").split()  # Client address, client port, server address, server port.
    if len(fields) != 4 or is_loopback(fields[2]) or fields[2].startswith("fe80"):
        return None
    return fields[2] if is_own(fields[2]) else None


@contextmanager
def try_lock(folder: Path) -> Iterator[bool]:
    """Hold the lock of a host's directory and yield True, or yield False if a running host holds it.

    Raises DeployError if the file system has no locks.
    """
    with open(folder / "lock", "a+") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            yield False
            return
        except OSError as error:
            raise DeployError(
                f"cannot lock {lock.name} ({error.strerror}): set TASKSPRINT_HOME to a directory on a file system "
                "that supports flock. Lustre needs the mount option `flock` for that"
            ) from None
        yield True


def run_host(
    folder: Path, options: HostOptions, on_ready: Callable[[dict[str, Any]], None], report: Report,
    until: Until | None = None,
) -> None:  # fmt: skip
    """Run the daemons until SIGTERM or SIGINT arrives, or until none of them is left. The caller must hold the lock.

    Only SIGTERM drains the client first. SIGURG has the same effect, and is for senders that signal all processes,
    because the daemons and nodes ignore it.

    Parameters:
        folder: The host's directory.
        options: How to start the daemons.
        on_ready: Called with the contents of `host.json` when all daemons are ready.
        report: Called with the reason whenever a host with a shared directory has to wait for the others.
        until: A coroutine function that runs beside the daemons. The host stops when it returns.

    Raises:
        LocalError: A daemon could not start.
    """
    try:
        asyncio.run(_supervise(folder, options, on_ready, report, until))
    finally:
        (folder / "host.json").unlink(missing_ok=True)


def wait_until_ready(folder: Path) -> dict[str, Any]:
    """Wait until a host in another process is ready. Return the contents of its `host.json` and a join token."""
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while not (folder / "host.json").exists():
        if time.monotonic() > deadline_s:
            raise DeployError(f"{folder.name} did not start within {START_TIMEOUT_S:g} s: see {folder / 'cluster.log'}")
        time.sleep(POLL_S)
    return {**json.loads((folder / "host.json").read_text()), "token": join_token(folder)}


def is_ready(folder: Path) -> bool:
    if not (folder / "host.json").exists():
        return False
    with try_lock(folder) as has_lock:  # A reboot leaves the file.
        return not has_lock


def set_aside(folder: Path) -> None:
    """Move the directory of a stopped host to `hosts/CLUSTER.aside-*`. That of a temporary cluster is deleted."""
    if is_required(folder):
        delete_folder(folder)
    else:
        folder.rename(Path(tempfile.mkdtemp(prefix=f"{folder.parent.name}.aside-", dir=folder.parents[1]), folder.name))


def has_stopped_daemon(folder: Path) -> bool:
    """Return whether a daemon of the host has exited, and will not be restarted while the host runs."""
    try:
        return bool(json.loads((folder / "host.json").read_text()).get("stopped"))
    except FileNotFoundError:
        return False


def stop_host(folder: Path, forget: bool) -> bool:
    """Stop a host and wait until it has exited. With `forget`, delete its directory. Return whether it was running."""
    if not folder.is_dir():
        raise DeployError(f"{folder} does not exist on this machine: the host never ran here, or its data was deleted")
    deadline_s = time.monotonic() + STOP_TIMEOUT_S + 5
    signalled = False
    while True:
        with try_lock(folder) as has_lock:
            if has_lock:
                if forget:
                    _forget(folder)
                return signalled
        if not signalled:
            with suppress(OSError, ValueError):
                os.kill(int((folder / "pid").read_text()), signal.SIGTERM)
            signalled = True
        if time.monotonic() > deadline_s:
            raise DeployError(f"{folder.name} did not stop: see {folder / 'cluster.log'}")
        time.sleep(POLL_S)


def _forget(folder: Path) -> None:
    if is_required(folder):  # The next `Cluster.ssh` has another name, and reuses the packages.
        delete_folder(folder)
        with suppress(OSError):
            folder.parent.rmdir()
    else:
        environments.remove_unused(home())  # This comes first, so that another try finishes an interrupted one.
        delete_folder(folder)


async def _supervise(
    folder: Path, options: HostOptions, on_ready: Callable[[dict[str, Any]], None], report: Report,
    until: Until | None,
) -> None:  # fmt: skip
    from tasksprint.local.supervisor import DaemonSupervisor

    (folder / "host.json").unlink(missing_ok=True)
    write_private(folder / "pid", f"{os.getpid()}\n".encode())
    terminated, interrupted = asyncio.Event(), asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGURG):
        asyncio.get_running_loop().add_signal_handler(number, terminated.set)
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, interrupted.set)
    async with DaemonSupervisor(folder) as machine:
        starting = asyncio.create_task(_start_daemons(machine, folder, options, report))
        waiting: list[asyncio.Task[Any]] = [starting]
        waiting += [asyncio.create_task(event.wait()) for event in (terminated, interrupted)]
        waiting += [asyncio.create_task(until())] if until else []
        await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        if starting.done():
            ready = starting.result()
            write_private(folder / "host.json", json.dumps(ready).encode())
            on_ready(ready)
            waiting[0] = asyncio.create_task(_record_exits(machine, folder, ready))
            await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            # The sender of the signal, such as Slurm, may have signalled the daemons too. Do not restart them.
            machine.ending = True
            if options.grace_s and terminated.is_set() and not machine.empty.is_set():
                await _drain(machine, folder, ready["client"], options.grace_s)
        finished = [task for task in waiting if not task.cancel()]
        await machine.stop(STOP_TIMEOUT_S)
        for task in finished:
            task.result()  # Re-raise any exception from the `until` coroutine.


async def _record_exits(machine: DaemonSupervisor, folder: Path, ready: dict[str, Any]) -> None:
    """List each daemon that exits for good in `host.json`, and return when no daemon is left."""
    stopped: list[str] = []

    async def watch(daemon: SupervisedDaemon) -> None:
        await daemon.stopped.wait()
        stopped.append(daemon.name)
        with suppress(OSError):  # A full disk must not stop the other daemon.
            write_private(folder / "host.json", json.dumps({**ready, "stopped": stopped}).encode())

    await asyncio.gather(*map(watch, machine.daemons.values()))
    await machine.empty.wait()


async def _start_daemons(
    machine: DaemonSupervisor, folder: Path, options: HostOptions, report: Report
) -> dict[str, Any]:
    """Start the coordinator and then the client, and return the contents of `host.json`. Raises LocalError."""
    coordinator = {} if options.client_only else await _start_coordinator(machine, folder, options, report)
    client = await _start_client(machine, folder, options, report)
    return {"host": folder.name, "pid": os.getpid(), **coordinator, "client": client["client"]}


async def _start_coordinator(
    machine: DaemonSupervisor, folder: Path, options: HostOptions, report: Report
) -> dict[str, Any]:
    name = re.sub("[^0-9A-Za-z_-]", "-", folder.name)[:ID_CHARS].strip("-_")
    command = ["coordinator", "--name", name, "--data-dir", str(folder / "coordinator"), *_network_arguments(options)]
    command += [f"--client-timeout={options.client_timeout / 1000:g}"] if options.client_timeout else []
    is_new = not (folder / "coordinator" / "member.json").exists()
    first_command = [*command, *(_listen_arguments(options) if is_new or _has_moved(folder) else [])]
    if options.shared:
        ready = await _start_with_retries(
            machine, lambda: [*first_command, *_discovery_arguments(folder, options.cluster, is_new)], command, report
        )
    else:
        membership = ["--join", str(folder / "token")] if options.joins else ["--cluster", options.cluster]
        ready = await machine.start("coordinator", [*first_command, *membership], command)
    if not options.joins:
        write_private(folder / "token", join_token(folder).encode())
    return ready


def _has_moved(folder: Path) -> bool:
    """Return whether the host's coordinator last listened on an address that this machine does not have."""
    from tasksprint.transport.addresses import is_own

    file = shared_folder.member_file(folder)
    return file is not None and file.listen is not None and not is_own(host_of(file.listen))


async def _start_client(
    machine: DaemonSupervisor, folder: Path, options: HostOptions, report: Report
) -> dict[str, Any]:
    network = [*_listen_arguments(options), *_network_arguments(options)]
    command = ["client", "--data-dir", str(folder / "client"), *network, *options.client_arguments]
    if options.shared:
        return await _start_with_retries(machine, lambda: [*command, "--join", _token_file(folder)], command, report)
    # A client that has already joined does not use the stored token again, because the token may have expired.
    has_joined = not options.joins and (folder / "client" / "member.json").exists()
    first_command = command if has_joined else [*command, "--join", str(folder / "token")]
    return dict(await machine.start("client", first_command, command))


async def _start_with_retries(
    machine: DaemonSupervisor, first_command: Callable[[], list[str]], restart_command: list[str], report: Report
) -> dict[str, Any]:
    """Start a daemon, and retry until it is ready, because the other machines of the cluster may start later.

    There is no timeout here. The system that started this host, such as Slurm, stops the host if it takes too long.
    """
    last_error = ""
    while True:
        try:
            return dict(await machine.start(restart_command[0], first_command(), restart_command))
        except (ClusterNotReady, LocalError) as error:
            if str(error) != last_error:
                report(f"{error}; retrying")
            last_error = str(error)
            await asyncio.sleep(RETRY_S)


def _discovery_arguments(folder: Path, cluster: str, is_new: bool) -> list[str]:
    """Return the options with which a coordinator finds the others through the shared directory.

    If no cluster exists yet, the machine whose name sorts first creates it.
    """
    files = shared_folder.member_files(folder)
    if is_new and files:
        return ["--join", _token_file(folder)]
    if is_new:
        if folder != min(folder.parent.iterdir()):
            raise ClusterNotReady("the first machine has not created the cluster yet")
        return ["--cluster", cluster]
    others = [f"{id}={address}" for id, address in shared_folder.addresses(files[1:]).items() if id != files[0].id]
    return ["--moved", ",".join(others)]


def _token_file(folder: Path) -> str:
    """Create a token from the secret in the shared directory, write it to a file, and return the file's path."""
    token = shared_folder.token(folder)
    if not token:
        raise ClusterNotReady("no coordinator has created the cluster yet")
    write_private(folder / "token", token.encode())
    return str(folder / "token")


async def _drain(machine: DaemonSupervisor, folder: Path, client: str, grace_s: float) -> None:
    """Move the results of this machine's client to other clients, for at most `grace_s` seconds."""
    files = shared_folder.member_files(folder)
    if files:  # Draining needs the cluster's secret, which only a coordinator's member file contains.
        write_private(folder / "secret", files[0].secret.encode() + b"\n")
        cluster = ["--cluster", files[0].cluster, "--secret-file", str(folder / "secret")]
        coordinators = ["--coordinators", ",".join(shared_folder.addresses(files).values())]
        await machine.command(["drain", client, *coordinators, *cluster], grace_s)


def _network_arguments(options: HostOptions) -> list[str]:
    values = {"--interface": options.interface, "--ports": options.ports}
    return [f"{name}={value}" for name, value in values.items() if value]


def _listen_arguments(options: HostOptions) -> list[str]:
    """Return the `--listen` option for a client or a new coordinator.

    With port 0, the coordinator picks its default port or another free one just before it listens, and keeps that port
    on later starts.
    """
    from tasksprint.transport.server import join_address

    return ["--listen", join_address(options.listen, 0)] if options.listen and not options.interface else []


def join_token(folder: Path, role: str = "coordinator", life_s: int = TOKEN_LIFE_S) -> str:
    """Return a token for other machines: a new one if this host has a coordinator, or else the one it joined with."""
    path = folder / "coordinator" / "member.json"
    if not path.exists():
        return (folder / "token").read_text().strip()
    file = msgspec.json.decode(path.read_bytes(), type=MemberFile)
    addresses = [file.address, *(member.address for member in file.members.table)]
    return token_from_secret(file.cluster, file.secret.encode(), addresses, role, life_s)
