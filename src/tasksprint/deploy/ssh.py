"""The SSH launcher. It starts and stops `tasksprint host` on each machine through the system's `ssh` command.

A new machine is recorded as *unconfirmed* before it is contacted. `down` therefore finds it even if `up` was
interrupted, or the connection broke after the daemons had started.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import re
import shlex
from collections.abc import Sequence
from typing import Any

from tasksprint.basics.names import plain
from tasksprint.deploy import remote_shell
from tasksprint.deploy.deployment import Deployment, Report, stop_deployment
from tasksprint.deploy.errors import DeployError, HostFailed
from tasksprint.deploy.start_order import PartlyStarted, StartOrder, plan_start
from tasksprint.programs.child import StartError
from tasksprint.programs.processes import SystemProcesses

HOST_TIMEOUT_S = 90.0  # The timeout of one `ssh` command. It allows for a slow login and the start of two daemons.
CONNECT_TIMEOUT_S = 10
# The number of tries for a login that an overloaded SSH server drops, and the pause before the first retry. The pause
# doubles with each retry.
THROTTLED_TRIES, THROTTLED_PAUSE_S = 6, 0.5
TOKEN_PLACEHOLDER = "TOKEN"  # Shown instead of a real token when commands are only printed.
# The `ssh` options, which override ~/.ssh/config. They disable the terminal, which would echo the token, and port
# forwarding, because another login may already use the ports.
OPTIONS = ("BatchMode=yes", f"ConnectTimeout={CONNECT_TIMEOUT_S}", "RequestTTY=no", "ClearAllForwardings=yes")
# Matches the error that `host --stop` prints on a machine without the cluster's data.
# Legacy: earlier releases give this error no exit code of its own, and their exit codes must stay.
NO_DATA = re.compile("does not exist on this machine|nothing was started here")


def configure(deployment: Deployment, program: str | None, ssh_command: str | None) -> None:
    """Set the remote `tasksprint` command and the local `ssh` command. None keeps the recorded value."""
    deployment.command = program or deployment.command
    deployment.settings["ssh"] = ssh_command or deployment.settings.get("ssh", "ssh")
    try:
        words = shlex.split(deployment.settings["ssh"])
    except ValueError as error:
        raise DeployError(f"--ssh {ssh_command!r} is not a valid command: {error}") from None
    if not words:
        raise DeployError("--ssh is empty: give a command, such as 'ssh -p 2222'")


def configure_network(deployment: Deployment, interface: str | None, ports: str | None) -> None:
    """Set the --interface and --ports of all machines. None keeps the recorded value."""
    deployment.settings |= {name: value for name, value in (("interface", interface), ("ports", ports)) if value}


def unconfirmed(deployment: Deployment) -> list[str]:
    """Return the machines that may have processes or data of the cluster, but have never reported that they are up."""
    return [host for host in json.loads(deployment.settings.get("unconfirmed", "[]")) if host not in deployment.places]


def describe_start(deployment: Deployment, hosts: Sequence[str], client_arguments: list[str]) -> list[str]:
    """Return the shell commands that `start` would run."""
    return [
        shlex.join(_command(deployment, host, "--detach", *arguments))
        + (f" <<< {TOKEN_PLACEHOLDER}" if needs_token else "")
        for host, arguments, needs_token in plan_start(deployment, _in_order(deployment, hosts), client_arguments)
    ]


def start(deployment: Deployment, hosts: Sequence[str], client_arguments: list[str], report: Report) -> None:
    """Start the recorded machines and add the given ones. Raises DeployError if any machine fails."""

    async def start_all() -> StartOrder:
        processes = SystemProcesses()

        async def launch(host: str, arguments: list[str], token: str) -> Any:
            is_new = host not in _machines(deployment)
            if is_new:
                _save_unconfirmed(deployment, [*unconfirmed(deployment), host])
            try:
                return await _run(processes, deployment, host, "--detach", *arguments, token=token)
            except HostFailed as error:
                if is_new and not isinstance(error, PartlyStarted):
                    _drop(deployment, host)
                raise

        order = StartOrder(deployment, client_arguments, launch, report)
        try:
            await order.run(_in_order(deployment, hosts))
        finally:
            processes.close()
        return order

    order = asyncio.run(start_all())
    if not _machines(deployment):
        # No machine was started, so this only deletes the saved deployment.
        stop_deployment(deployment, True, lambda line: None)
    order.finish()


def describe_stop(deployment: Deployment, forget: bool) -> list[str]:
    """Return the shell commands that `stop` would run."""
    return [shlex.join(_command(deployment, host, *_stop_arguments(forget))) for host in _machines(deployment)]


def stop(deployment: Deployment, forget: bool, report: Report) -> None:
    """Stop TaskSprint on all machines concurrently. Raises DeployError if any machine fails.

    With `forget`, also delete the cluster's data on them.
    """
    machines = _machines(deployment)

    async def stop_one(processes: SystemProcesses, host: str) -> bool:
        try:
            await _run(processes, deployment, host, *_stop_arguments(forget))
        except HostFailed as error:
            if not NO_DATA.search(str(error)):
                report(f"tasksprint: {error}")
                return False
            if host in deployment.places:
                report(f"{host} has no data of cluster {deployment.cluster}, so there is nothing to stop")
        if forget:
            # Remove the machine from the saved deployment now, so that a repeated `down` contacts only the machines
            # that failed.
            _drop(deployment, host)
        return True

    async def stop_all() -> list[bool]:
        processes = SystemProcesses()
        try:
            return await asyncio.gather(*(stop_one(processes, host) for host in machines))
        finally:
            processes.close()

    if failures := asyncio.run(stop_all()).count(False):
        raise DeployError(f"{failures} of {len(machines)} machines could not be stopped: try again when they respond")
    report(f"cluster {deployment.cluster} is down" + (", and its data is deleted" if forget else ""))


def _machines(deployment: Deployment) -> list[str]:
    return [*deployment.places, *unconfirmed(deployment)]


def _in_order(deployment: Deployment, hosts: Sequence[str]) -> list[str]:
    """Return the machines to add, in the order in which to start them.

    Machines whose earlier start was never confirmed come first, because one of them may have created the cluster.
    """
    earlier = unconfirmed(deployment)
    if not hosts and not deployment.places:
        return earlier
    return list(dict.fromkeys([*(host for host in earlier if host in hosts), *hosts]))


def _save_unconfirmed(deployment: Deployment, hosts: list[str]) -> None:
    deployment.settings["unconfirmed"] = json.dumps(hosts)
    deployment.save()


def _drop(deployment: Deployment, host: str) -> None:
    """Remove a machine from the saved deployment. The machine must have no processes or data of the cluster."""
    others = [other for other in unconfirmed(deployment) if other != host]
    deployment.places.pop(host, None)
    _save_unconfirmed(deployment, others)


def _stop_arguments(forget: bool) -> list[str]:
    return ["--stop", *(["--forget"] if forget else [])]


def _command(deployment: Deployment, host: str, *arguments: str) -> list[str]:
    """Return the `ssh` command that runs `tasksprint host` with these arguments on a machine."""
    words = ["host", "--cluster", deployment.cluster, "--name", host, *arguments]
    if "--detach" in arguments:
        words += [f"--{name}={value}" for name, value in deployment.settings.items() if name in ("interface", "ports")]
    remote = " ".join([deployment.command, *map(remote_shell.quote, words)])
    options = [word for option in OPTIONS for word in ("-o", option)]
    return [*shlex.split(deployment.settings["ssh"]), *options, host, remote]


async def _run(processes: SystemProcesses, deployment: Deployment, host: str, *arguments: str, token: str = "") -> Any:
    """Run `tasksprint host` on a machine, and return its decoded JSON output. Raises HostFailed."""
    command = _command(deployment, host, *arguments)
    code, stdout, stderr = await _ssh(processes, host, command, token)
    for retry in range(THROTTLED_TRIES - 1):
        if not remote_shell.is_throttled(code, stderr):
            break
        await asyncio.sleep(random.uniform(0.5, 1) * THROTTLED_PAUSE_S * 2**retry)
        code, stdout, stderr = await _ssh(processes, host, command, token)
    if (reply := remote_shell.find_reply(stdout)) is not None:
        return reply  # The command has succeeded, even if the connection broke afterwards.
    if code == 0:
        raise PartlyStarted(
            f"{host} did not answer as TaskSprint does, but printed {plain(stdout.strip())[-200:]!r}: check that "
            f"`ssh {host} {deployment.command} --version` works, and that no start-up file exits or replaces the shell"
        )
    message, may_have_run = remote_shell.diagnose(host, deployment.command, code, stderr)
    raise PartlyStarted(message) if may_have_run else HostFailed(message)


async def _ssh(processes: SystemProcesses, host: str, command: list[str], token: str) -> tuple[int, str, str]:
    """Run `ssh` with the token as its input. Return its exit code, its output and the end of its standard error."""
    exited: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    output = bytearray()
    try:
        child = processes.start(
            command, folder=".", environment=dict(os.environ),
            on_output=output.extend, on_stderr=None, on_exit=exited.set_result,
        )  # fmt: skip
    except StartError as error:
        raise HostFailed(f"{host}: {error}; `up ssh` needs the OpenSSH client") from None
    child.write(f"{token}\n".encode())
    child.close_input()
    try:
        async with asyncio.timeout(HOST_TIMEOUT_S):
            code = await asyncio.shield(exited)
    except TimeoutError:
        child.kill()
        raise PartlyStarted(f"{host} did not respond within {HOST_TIMEOUT_S:g} s") from None
    return code, output.decode(errors="replace"), child.tail
