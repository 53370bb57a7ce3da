"""The SSH launcher. It starts and stops `tasksprint host` on each machine through the system's `ssh` command.

A new machine is recorded as *unconfirmed* before it is contacted. `down` therefore finds it even if `up` was
interrupted, or the connection broke after the daemons had started. If such a machine was to create the cluster, it may
have made one of its own, so its data is set aside before it joins.
"""

import asyncio
import json
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import Any

from tasksprint.basics.names import plain
from tasksprint.deploy import remote_shell
from tasksprint.deploy.deployment import Deployment, Report, stop_deployment
from tasksprint.deploy.errors import DeployError, HostFailed
from tasksprint.deploy.ssh_calls import SshCalls, login_of
from tasksprint.deploy.ssh_install import Installer
from tasksprint.deploy.start_order import PartlyStarted, StartOrder, plan_start
from tasksprint.submitter import ssh_logins, ssh_tunnels
from tasksprint.submitter.errors import ClusterUnavailable

HOST_OPTIONS = ("interface", "ports", "client-timeout")  # These apply to all machines, and are kept.
FORGET_TIMEOUT_S = 900.0  # Deleting the files of large packages takes minutes on a slow disk.
PATIENCE_S = 5.0  # After this time, the user is told what is taking so long.
FOUNDER_TIMEOUT_S = 55.0  # All other machines wait for the one that creates the cluster.
STOPPED = "stopped"  # This setting keeps a running script from restarting the machines after `down`.
TOKEN_PLACEHOLDER = "TOKEN"  # Shown instead of a real token when commands are only printed.
# Matches the error that `host --stop` prints on a machine without the cluster's data.
# Legacy: earlier releases give this error no exit code of its own, and their exit codes must stay.
NO_DATA = re.compile("does not exist on this machine|nothing was started here")


def configure(
    deployment: Deployment,
    program: str | None,
    ssh: str | None,
    hosts: Sequence[str] = (),
    *,
    installs: bool = False,
) -> None:
    """Set the local `ssh` command, and how the named machines, or else all, get their `tasksprint` command.

    None keeps the recorded value. A machine that is added later gets the latest one.
    """
    if program or installs:
        others = [host for host in _machines(deployment) if hosts and host not in hosts]
        deployment.settings["commands"] = json.dumps({host: _program(deployment, host) for host in others})
        deployment.command, deployment.settings["install"] = program or deployment.command, "yes" * installs
    deployment.settings["ssh"] = ssh or deployment.settings.get("ssh", "ssh")
    try:
        words = shlex.split(deployment.settings["ssh"])
    except ValueError as error:
        raise DeployError(f"--ssh {ssh!r} is not a valid command: {error}") from None
    if not words:
        raise DeployError("--ssh is empty: give a command, such as 'ssh -p 2222'")


def configure_hosts(deployment: Deployment, options: Mapping[str, str | None]) -> None:
    """Set those of HOST_OPTIONS that are not None."""
    deployment.settings |= {name: value for name, value in options.items() if value}


def unconfirmed(deployment: Deployment) -> list[str]:
    """Return the machines that may have processes or data of the cluster, but have never reported that they are up."""
    return [host for host in json.loads(deployment.settings.get("unconfirmed", "[]")) if host not in deployment.places]


def describe_start(deployment: Deployment, hosts: Sequence[str], client_arguments: list[str]) -> list[str]:
    """Return the shell commands that `start` would run."""
    return [
        _described(deployment, host, "--detach", *arguments) + (f" <<< {TOKEN_PLACEHOLDER}" if needs_token else "")
        for host, arguments, needs_token in plan_start(deployment, _in_order(deployment, hosts), client_arguments)
    ]


def start(deployment: Deployment, hosts: Sequence[str], client_arguments: list[str], report: Report) -> None:
    """Start the recorded machines and add the given ones. Raises DeployError if any machine fails."""

    async def start_all() -> StartOrder:
        with closing(
            Machines(deployment, client_arguments, report, report, "pass its path as --tasksprint")
        ) as machines:
            await machines.start(hosts)
        return machines.order

    order = asyncio.run(start_all())
    forget_if_empty(deployment)
    try:
        order.finish()
    except ClusterUnavailable as error:
        coordinators = json.loads(deployment.settings.get("tunnels", "{}")).items()
        for address, host in (each for each in coordinators if each[1] in order.up):
            raise DeployError(_unreachable(deployment, address, host, error)) from None
        raise


def _unreachable(deployment: Deployment, address: str, host: str, error: ClusterUnavailable) -> str:
    """Return what to do about a cluster that runs, but to whose coordinator at `address` no connection leads."""
    name = deployment.cluster
    remote = f"{_program(deployment, host)} token --cluster {remote_shell.quote(name)} --role coordinator"
    command = shlex.join([*login_of(deployment, host), remote])
    return (
        f"cluster {name} is running, but this machine reaches it neither directly nor through SSH: {error}. Allow "
        f"forwarding on {host} or open {address}, and run `tasksprint up ssh --cluster {name}` again. From a machine "
        f"that reaches it, use `tasksprint login` with the token that `{command}` prints. "
        f"`tasksprint down {name}` stops the cluster"
    )


def forget_if_empty(deployment: Deployment) -> None:
    """Delete the saved deployment if no machine was ever started."""
    if not _machines(deployment):
        stop_deployment(deployment, True, lambda line: None)


class Machines:
    """Installs and starts the machines of a cluster. `close` ends the commands that are still running."""

    def __init__(
        self, deployment: Deployment, client_arguments: list[str], report: Report, note: Report, by_hand: str
    ) -> None:
        self._deployment, self.calls = deployment, SshCalls(deployment)
        prepare = Installer(deployment, self.calls, note, by_hand).prepare
        self.order = StartOrder(deployment, client_arguments, self._launch, report, prepare)
        self.launching = 0  # The number of machines whose daemons are starting.

    def close(self) -> None:
        self.calls.close()

    async def start(self, hosts: Sequence[str], on_end: Callable[[str], None] = lambda host: None) -> None:
        """Start the recorded machines and the given ones. `on_end` gets each that is up or has failed."""
        self._deployment.settings.pop(STOPPED, None)
        await self.order.run(_in_order(self._deployment, hosts), on_end)

    async def is_running(self, host: str) -> bool:
        """Ask a machine, which renews its keepalive and the token."""
        try:
            ready = await _run(self.calls, self._deployment, host, "--show")
        except HostFailed:
            return False
        if self._deployment.places.get(host):
            self.order.token = ready["token"]
        return True

    async def _launch(self, host: str, arguments: list[str], token: str) -> Any:
        deployment, is_new = self._deployment, host not in _machines(self._deployment)
        is_founder = not deployment.places
        if token and host in _founders(deployment):
            await self._set_aside(host)
        if is_founder:
            deployment.settings["founders"] = json.dumps(sorted(_founders(deployment) | {host}))
        if is_new or is_founder:
            _save_unconfirmed(deployment, list(dict.fromkeys([*unconfirmed(deployment), host])))
        self.launching += 1
        try:
            timeout_s = FOUNDER_TIMEOUT_S * is_founder
            ready = await _run(self.calls, deployment, host, "--detach", *arguments, token=token, timeout_s=timeout_s)
        except HostFailed as error:
            if is_new and not isinstance(error, PartlyStarted):
                _drop(deployment, host)
            raise
        finally:
            self.launching -= 1
        _clear_founder(deployment, host)
        if address := ready.get("address"):
            others = {key: it for key, it in json.loads(deployment.settings.get("tunnels", "{}")).items() if it != host}
            deployment.settings["tunnels"] = json.dumps(others | {address: host})
            ssh_tunnels.use(deployment.tunnels())
        return ready

    async def _set_aside(self, host: str) -> None:
        try:
            await _run(self.calls, self._deployment, host, "--stop", "--set-aside")
        except HostFailed as error:
            if not NO_DATA.search(str(error)):
                raise
        _clear_founder(self._deployment, host)
        self._deployment.save()


def close_tunnels(deployment: Deployment) -> None:
    ssh_tunnels.close(*deployment.tunnels())


def describe_stop(deployment: Deployment, forget: bool) -> list[str]:
    """Return the shell commands that `stop` would run."""
    return [_described(deployment, host, *_stop_arguments(forget)) for host in _machines(deployment)]


def stop(deployment: Deployment, forget: bool, report: Report) -> None:
    """Stop TaskSprint on all machines concurrently. Raises DeployError if any machine fails.

    With `forget`, also delete the cluster's data on them.
    """
    machines = _machines(deployment)
    removes_packages = forget and "keepalive" not in deployment.settings
    timeout_s = FORGET_TIMEOUT_S if removes_packages else 0

    deployment.settings[STOPPED] = "yes"
    deployment.save()

    async def stop_one(calls: SshCalls, host: str) -> bool:
        try:
            await _run(calls, deployment, host, *_stop_arguments(forget), timeout_s=timeout_s)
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
        if removes_packages:
            asyncio.get_running_loop().call_later(PATIENCE_S, report, "still deleting the cluster's data and packages")
        with closing(SshCalls(deployment)) as calls:
            return await asyncio.gather(*(stop_one(calls, host) for host in machines))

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


def _founders(deployment: Deployment) -> set[str]:
    """Return the unconfirmed machines that were to create the cluster."""
    return set(json.loads(deployment.settings.get("founders", "[]")))


def _clear_founder(deployment: Deployment, host: str) -> None:
    deployment.settings["founders"] = json.dumps(sorted(_founders(deployment) - {host}))


def _save_unconfirmed(deployment: Deployment, hosts: list[str]) -> None:
    deployment.settings["unconfirmed"] = json.dumps(hosts)
    deployment.save()


def _drop(deployment: Deployment, host: str) -> None:
    """Remove a machine from the saved deployment. The machine must have no processes or data of the cluster."""
    others = [other for other in unconfirmed(deployment) if other != host]
    deployment.places.pop(host, None)
    _clear_founder(deployment, host)
    _save_unconfirmed(deployment, others)


def _stop_arguments(forget: bool) -> list[str]:
    return ["--stop", *(["--forget"] if forget else [])]


def _program(deployment: Deployment, host: str) -> str:
    commands = json.loads(deployment.settings.get("commands", "{}"))
    if deployment.settings.get("install"):  # A machine that was absent at the latest installation has an earlier one.
        commands = json.loads(deployment.settings.get("installed", "{}")) | commands
    return str(commands.get(host, deployment.command))


def _described(deployment: Deployment, host: str, *arguments: str) -> str:
    return shlex.join(ssh_logins.command(login_of(deployment, host), _command(deployment, host, *arguments)))


def _command(deployment: Deployment, host: str, *arguments: str) -> str:
    """Return the command that runs `tasksprint host` with these arguments on a machine."""
    words = ["host", "--cluster", deployment.cluster, "--name", host, *arguments]
    if "--detach" in arguments:
        words += [f"--{name}={it}" for name, it in deployment.settings.items() if name in (*HOST_OPTIONS, "keepalive")]
    return " ".join([_program(deployment, host), *map(remote_shell.quote, words)])


async def _run(
    calls: SshCalls, deployment: Deployment, host: str, *arguments: str, token: str = "", timeout_s: float = 0
) -> Any:
    """Run `tasksprint host` on a machine, and return its decoded JSON output. Raises HostFailed."""
    command = _command(deployment, host, *arguments)
    code, stdout, stderr = await calls.run(host, command, f"{token}\n".encode(), timeout_s)
    if (reply := remote_shell.find_reply(stdout)) is not None:
        return reply  # The command has succeeded, even if the connection broke afterwards.
    program = _program(deployment, host)
    if code == 0:
        raise PartlyStarted(
            f"{host} did not answer as TaskSprint does, but printed {plain(stdout.strip())[-200:]!r}: check that "
            f"`ssh {host} {program} --version` works, and that no start-up file exits or replaces the shell"
        )
    message, may_have_run = remote_shell.diagnose(host, program, code, stderr)
    raise PartlyStarted(message) if may_have_run else HostFailed(message)
