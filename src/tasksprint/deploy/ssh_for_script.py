"""The process that starts the machines of `Cluster.ssh`, and stops them when the script ends, however it ends.

`api.ssh_process` starts it, and describes the protocol. The machines' daemons do not depend on a connection, so they
survive an outage of the network. In case this machine goes away altogether, they need a keepalive, which `ssh_keeper`
renews.

A cluster with a name has no keepalive, and is not stopped. It is the same as one of `up ssh`, but needs no login.

The script waits for slow machines for 20 seconds after the first is up.
"""

import asyncio
import os
import select
from contextlib import ExitStack, closing, suppress

import msgspec

from tasksprint.api.ssh_process import Reply, Request
from tasksprint.deploy import ssh
from tasksprint.deploy.deployment import (
    Deployment,
    load_deployment,
    one_start_at_a_time,
    open_deployment,
    stop_deployment,
)
from tasksprint.deploy.keepalive import PERIOD_S
from tasksprint.deploy.ssh_keeper import Keeper
from tasksprint.deploy.tokens import secret_of
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.login import store_secret, stored_secret_digest

PATIENCE_S = 20.0  # How long the script waits for further machines, once one is up.
LAUNCH_S = 10.0  # How long the end waits for a machine that is half started, which could not be stopped.
POLL_S = 0.05


class ScriptCluster:
    def __init__(self, request: Request) -> None:
        self._request = request
        self._starting = ExitStack()  # It holds the lock of a named cluster until that is ready.

    def run(self) -> None:
        if self._request.is_temporary:
            self._run_temporary()
        else:
            try:
                with self._starting:
                    self._starting.enter_context(one_start_at_a_time())
                    self._run_named()
            except (ClusterError, OSError) as error:
                _reply(Reply(error=str(error)))

    def _run_named(self) -> None:
        name = self._request.cluster
        deployment = open_deployment("ssh", name)
        if not deployment.places and stored_secret_digest(name) not in ("", deployment.login_digest):
            raise ClusterError(f"you have logged in to another cluster that is called {name!r}: choose another name")
        try:
            asyncio.run(self._serve(deployment))
        finally:
            ssh.forget_if_empty(deployment)

    def _run_temporary(self) -> None:
        name = self._request.cluster
        if load_deployment(name) is None:  # Otherwise an earlier process has been killed, and this one only cleans up.
            try:
                asyncio.run(self._serve(Deployment(name, "ssh", {}, settings={"keepalive": str(PERIOD_S)})))
            except (ClusterError, OSError) as error:
                _reply(Reply(error=str(error)))
        if (deployment := load_deployment(name)) is not None:
            problems: list[str] = []
            try:
                stop_deployment(deployment, True, problems.append)
            except (ClusterError, OSError) as error:
                reasons = "; ".join(each.removeprefix("tasksprint: ") for each in problems) or str(error)
                advice = f"its daemons end within an hour, or run `tasksprint down {name} --forget` when it is back"
                _warn(f"a machine could not be stopped ({reasons}): {advice}")

    async def _serve(self, deployment: Deployment) -> None:
        """Start the machines, and keep them until the script ends."""
        options = self._request.options
        ssh.configure(deployment, options.get("tasksprint"), options.get("ssh"), installs="tasksprint" not in options)
        ssh.configure_hosts(deployment, {name: options.get(name) for name in ssh.HOST_OPTIONS})
        client = [f"--client=--{name}={options[name]}" for name in ("slots", "memory", "labels") if name in options]
        machines = ssh.Machines(deployment, client, lambda line: None, _note, self._request.by_hand)
        with closing(machines):
            task = asyncio.create_task(self._start_and_keep(deployment, machines))
            # The end of the input is not enough, because a forked child of the script may hold the pipe open.
            while not select.select([0], [], [], 0)[0] and os.getppid() == self._request.owner_pid:
                if (await asyncio.wait([task], timeout=POLL_S))[0]:
                    return task.result()
            for _ in range(int(LAUNCH_S / POLL_S)):
                await asyncio.sleep(POLL_S * bool(machines.launching))
            task.cancel()

    async def _start_and_keep(self, deployment: Deployment, machines: ssh.Machines) -> None:
        order, loop = machines.order, asyncio.get_running_loop()
        ends = {host: asyncio.Event() for host in [*deployment.places, *self._request.hosts]}
        has_waited = loop.create_future()

        def on_end(host: str) -> None:
            ends[host].set()
            if host in order.up:
                loop.call_later(PATIENCE_S, has_waited.cancel)

        def on_start() -> None:
            _reply(Reply(tunnels=deployment.tunnels()))

        async def keep(host: str) -> None:
            if not ends[host].is_set():
                _warn(f"the cluster starts without {host}, which is slow, and joins when it is ready")
                await ends[host].wait()
                on_start()
                if host in order.failures:
                    _warn(f"the cluster continues without a machine: {order.failures[host]}")
            elif host in order.failures:
                _warn(f"the cluster starts without a machine: {order.failures[host]}")
            await keeper.keep(host)

        starting = asyncio.create_task(machines.start(self._request.hosts, on_end))
        await asyncio.wait([starting, has_waited], return_when=asyncio.FIRST_COMPLETED)
        if starting.done():
            starting.result()
        if not order.token:
            raise ClusterError(f"no machine could be started: {'; '.join(map(str, order.failures.values()))}")
        keeper = Keeper(deployment, machines, _warn, on_start)
        keeping = asyncio.gather(starting, *map(keep, ends))
        secret, coordinators = await secret_of(order.token)
        secret_file = store_secret(deployment.cluster, secret)
        deployment.record_login()
        self._starting.close()
        _reply(Reply(coordinators=coordinators, secret_file=str(secret_file), tunnels=deployment.tunnels()))
        ssh.close_tunnels(deployment)
        await keeping


def _note(text: str) -> None:
    _reply(Reply(note=text))


def _warn(text: str) -> None:
    _reply(Reply(warning=text))


def _reply(reply: Reply) -> None:
    with suppress(OSError):  # The script may have been killed.
        os.write(1, msgspec.json.encode(reply) + b"\n")


if __name__ == "__main__":
    with open(0, "rb", buffering=0, closefd=False) as stream:  # A buffer could swallow what follows the request.
        ScriptCluster(msgspec.json.decode(stream.readline(), type=Request)).run()
