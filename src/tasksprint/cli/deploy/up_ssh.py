"""The `tasksprint up ssh` command."""

from __future__ import annotations

from typing import Any

import click

from tasksprint.cli.daemons.join_options import interface_option, ports_option
from tasksprint.cli.deploy.options import (
    client_arguments,
    launcher_options,
    print_lines,
    report,
)
from tasksprint.deploy.deployment import (
    open_deployment,
)


@click.command("ssh", short_help="On machines that you can reach with SSH.")
@click.argument("hosts", nargs=-1, metavar="HOST...")
@launcher_options("ssh")
@click.option(
    "--tasksprint", "program", help="The command that runs TaskSprint on the machines.  [default: tasksprint]"
)
@click.option("--ssh", "ssh_command", help="The SSH command, with its options.  [default: ssh]")
@interface_option
@ports_option
def up_ssh(
    hosts: tuple[str, ...], cluster: str, program: str | None, ssh_command: str | None, only_print: bool,
    interface: str | None, ports: str | None, **client: Any,
) -> None:  # fmt: skip
    """Start a cluster on machines where `ssh HOST` needs no password and TaskSprint is installed.

    Without a HOST, restart those of the cluster's machines that have stopped.
    """
    from tasksprint.deploy import ssh

    deployment = open_deployment("ssh", cluster)
    if not hosts and not deployment.places and not ssh.unconfirmed(deployment):
        raise click.UsageError("no machines were given: name them as you would for `ssh`")
    if invalid := [host for host in hosts if host.startswith("-") or host.split() != [host]]:
        raise click.UsageError(f"{invalid[0]!r} is not a valid host name")
    if any("\n" in argument for argument in (*client_arguments(client), interface or "")):
        raise click.UsageError("the value of an option cannot contain a line break")
    ssh.configure(deployment, program, ssh_command)
    ssh.configure_network(deployment, interface, ports)
    if only_print:
        print_lines(ssh.describe_start(deployment, hosts, client_arguments(client)))
    else:
        ssh.start(deployment, hosts, client_arguments(client), report)
