"""The `tasksprint host` command, which `tasksprint up` runs on each machine."""

import json
import os
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import click

from tasksprint.basics.names import is_loopback
from tasksprint.cli.commands import Failure
from tasksprint.cli.daemons.join_options import interface_host, interface_option, join_option, ports_option
from tasksprint.cli.shared_options import client_timeout_option
from tasksprint.deploy import host as hosts
from tasksprint.deploy import keepalive
from tasksprint.local.errors import LocalError


@click.command()
@click.option("--cluster", required=True, help="The cluster's name. Without --join, a new cluster is created.")
@click.option("--name", help="This machine's name in the cluster.  [default: its host name]")
@join_option("host")
@click.option("--no-coordinator", "client_only", is_flag=True, help="Run only a client.")
@click.option("--listen", metavar="HOST", help="The address at which others reach this machine.  [default: detected]")
@click.option("--towards", metavar="HOST", help="Listen on the address that has a route to this host.")
@interface_option
@ports_option
@client_timeout_option
@click.option("--shared", is_flag=True, help="Find the other machines through a home directory that all of them share.")
@click.option("--grace", "grace_s", type=float, default=0, help="Seconds to drain the client before it is stopped.")
@click.option(
    "--client", "client_arguments", multiple=True, metavar="ARGUMENT", help="An argument for `tasksprint client`."
)
@click.option("--autoscale", is_flag=True, help="Also run the autoscaler that `up slurm --max` has configured.")
@click.option("--autoscaled", is_flag=True, help="Follow the cluster's autoscaler, and exit if it is gone for good.")
@click.option(
    "--keepalive", "keepalive_s", type=float, hidden=True, help="Exit unless --show runs in each such period."
)
@click.option("--detach", is_flag=True, help="Run in the background. Return and print a token when the host is ready.")
@click.option("--show", is_flag=True, help="Start nothing, and print a token of the host that is running.")
@click.option("--stop", is_flag=True, help="Stop the host that is running on this machine.")
@click.option("--forget", is_flag=True, help="With --stop: delete the host's data, including the log and all results.")
@click.option("--set-aside", is_flag=True, hidden=True, help="With --stop: move the host's data out of the cluster.")
def host(
    cluster: str,
    name: str | None,
    join: str | None,
    listen: str | None,
    towards: str | None,
    autoscale: bool,
    autoscaled: bool,
    keepalive_s: float | None,
    detach: bool,
    show: bool,
    stop: bool,
    forget: bool,
    set_aside: bool,
    **others: Any,
) -> None:
    """Run and supervise a coordinator and a client on this machine. `tasksprint up` uses this command."""
    folder = hosts.host_folder(cluster, name)
    if stop:
        has_run = hosts.stop_host(folder, forget)
        if set_aside:
            hosts.set_aside(folder)
        click.echo(json.dumps({"host": folder.name, "ran": has_run, "forgotten": forget}))
        return
    if show:
        if not hosts.is_ready(folder):
            raise Failure(f"{folder.name} is not running, or is not ready yet")
        if keepalive.is_required(folder):
            keepalive.renew(folder)
        click.echo(json.dumps(hosts.wait_until_ready(folder)))
        return
    if detach and hosts.has_stopped_daemon(folder):
        hosts.stop_host(folder, forget=False)  # Restart the whole host, so that its daemons get the new options.
    hosts.create_folder(folder, sys.stdin.readline() if join == "-" else join)
    options = hosts.HostOptions(cluster, joins=join is not None, listen=listen or _address(towards), **others)
    if options.interface is not None:
        interface_host(options.interface)  # Fail now, because a host with a shared directory retries its daemons.
    until: hosts.Until | None = None
    if keepalive_s:
        keepalive.renew(folder)
        until = partial(_expire, folder, keepalive_s)
    if autoscale or autoscaled:
        from tasksprint.deploy.slurm import allocation, autoscaler

        follow = partial(allocation.follow_autoscaler, cluster, folder, _report)
        until = partial(autoscaler.run, cluster, _report) if autoscale else follow
    with hosts.try_lock(folder) as has_lock:
        if has_lock:
            _run(folder, options, _detach(folder) if detach else ParentPipe(None), until)
            if autoscaled:
                allocation.clean_up(cluster, folder)
            if keepalive_s and not keepalive.is_required(folder):
                hosts.delete_folder(folder)
            return
    if not detach:
        raise Failure(
            f"{folder.name} is already running: stop it with "
            f"`tasksprint host --cluster {cluster} --name {folder.name} --stop`"
        )
    click.echo(json.dumps(hosts.wait_until_ready(folder)))


async def _expire(folder: Path, keepalive_s: float) -> None:
    await keepalive.expiry(folder, keepalive_s)
    (folder / "keepalive").unlink(missing_ok=True)


def _address(towards: str | None) -> str | None:
    """Return the address to listen on if none is given, or None to let the daemons detect it."""
    from tasksprint.transport.addresses import own_host

    return hosts.ssh_server_address() if towards is None or is_loopback(towards) else own_host(towards)


class ParentPipe:
    """The pipe on which a background `host` process tells its parent whether it started successfully."""

    def __init__(self, descriptor: int | None) -> None:
        self._descriptor = descriptor  # None if the host is not detached, or has already reported.

    def close(self, error: str = "") -> None:
        """Send an error message, or nothing on success, and close the pipe. Only the first call has an effect."""
        if self._descriptor is not None:
            with suppress(OSError):
                os.write(self._descriptor, error.encode())
            os.close(self._descriptor)
            self._descriptor = None


def _report(line: str) -> None:
    click.echo(f"tasksprint: {line}", err=True)


def _run(folder: Path, options: hosts.HostOptions, parent: ParentPipe, until: hosts.Until | None) -> None:
    def on_ready(ready: dict[str, Any]) -> None:
        print(json.dumps(ready), flush=True)
        parent.close()

    try:
        hosts.run_host(folder, options, on_ready, _report, until)
    except LocalError as error:
        parent.close(f"tasksprint: {error}")
        raise


def _detach(folder: Path) -> ParentPipe:
    """Fork, and return only in the child, which runs in a new session with its output in `host.log`.

    The parent waits until the child has started, prints the ready line or the child's error, and exits.
    """
    reader, writer = os.pipe()
    if os.fork():
        os.close(writer)
        with open(reader) as pipe:
            error = pipe.read()
        if error:
            print(error, file=sys.stderr)
        else:
            print(json.dumps(hosts.wait_until_ready(folder)), flush=True)
        os._exit(1 if error else 0)
    os.close(reader)
    os.setsid()
    log = os.open(folder / "host.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    null = os.open(os.devnull, os.O_RDONLY)
    for source, target in ((null, 0), (log, 1), (log, 2)):
        os.dup2(source, target)
    os.set_inheritable(writer, False)
    return ParentPipe(writer)
