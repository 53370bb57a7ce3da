"""The launcher for `up dask`, which runs TaskSprint next to each worker of a Dask cluster.

Each Dask worker, including one that is added later, starts a `tasksprint host` process (a *host*), which supervises a
client and possibly a coordinator. The Dask workers import this module too.

Every client of Dask's scheduler can read its plugins, so the plugin has no token. It names the workers that have a
coordinator, and a later worker gets a short-lived token from one with `Client.run`, of which Dask stores nothing.

With Dask's worker option `--lifetime`, a call with `timeout_s` prefers a worker that will last. `down --forget` deletes
the data through the running workers, so it misses a worker that joined after the last `up` and has left again.
"""

import asyncio
import contextlib
import re
from typing import Any

from tasksprint.basics.install_command import install_command
from tasksprint.deploy.deployment import Deployment, Report
from tasksprint.deploy.errors import DeployError, HostFailed
from tasksprint.deploy.host import host_folder, join_token
from tasksprint.deploy.host_data import delete_here, report_deletion
from tasksprint.deploy.start_order import StartOrder, host_arguments, plan_start
from tasksprint.limits import DASK_TOKEN_LIFE_S
from tasksprint.local.errors import LocalError
from tasksprint.local.owned_host import OwnedHost
from tasksprint.wire.credentials import CLIENT

CONNECT_TIMEOUT_S = 10
ASK_AGAIN_S = 10.0  # A later worker repeats its request for a token after this time.


# --- Code that runs on a Dask worker ---

# The `tasksprint host` processes that this Dask worker has started, by cluster name.
_hosts: dict[str, OwnedHost] = {}


def _host_name(worker_name: Any) -> str:
    return re.sub("[^0-9A-Za-z_.-]", "-", str(worker_name).removeprefix("tcp://"))


async def _start_host(cluster: str, arguments: list[str], token: str, dask_worker: Any) -> dict[str, Any] | str:
    """Start this worker's `tasksprint host` process. Return the JSON that it prints when ready, or an error message."""
    is_new = cluster not in _hosts
    host = _hosts.setdefault(cluster, OwnedHost(cluster, _host_name(dask_worker.name)))
    try:
        ready = await host.start(arguments, token)
        if is_new or "coordinator" in ready or "--no-coordinator" in arguments:
            return ready
    except LocalError as error:
        return str(error)
    await _stop_host(cluster)  # The plugin has started this host with only a client.
    return await _start_host(cluster, arguments, token, dask_worker)


def _client_token(cluster: str, dask_worker: Any) -> str:
    """Return a token for a later worker. This worker must have a coordinator."""
    return join_token(host_folder(cluster, _host_name(dask_worker.name)), CLIENT, DASK_TOKEN_LIFE_S)


async def _join(cluster: str, arguments: list[str], signers: list[str], dask_worker: Any) -> None:
    """Start this worker's host, unless it has one, with a token from one of the workers at the addresses `signers`."""
    address = dask_worker.scheduler.address
    while cluster not in _hosts:
        for signer in signers:
            with contextlib.suppress(Exception):  # The signer or the scheduler may have gone, or be busy.
                async with await _connect(address, security=dask_worker.security, set_as_default=False) as dask:
                    asking = dask.run(_client_token, cluster, workers=[signer])
                    token = (await asyncio.wait_for(asking, CONNECT_TIMEOUT_S))[signer]
                if cluster not in _hosts:
                    await asyncio.shield(_start_host(cluster, arguments, token, dask_worker))
                return
        await asyncio.sleep(ASK_AGAIN_S)


async def _stop_host(cluster: str) -> None:
    if cluster in _hosts:
        await _hosts.pop(cluster).stop()


async def _delete_data(cluster: str, names: list[str]) -> dict[str, bool]:
    return await asyncio.to_thread(delete_here, cluster, names)


def _worker_plugin(cluster: str, arguments: list[str], signers: list[str]) -> Any:
    """Return a Dask plugin that starts a client next to each worker that is added later."""
    from distributed import WorkerPlugin

    class HostPlugin(WorkerPlugin):  # type: ignore[misc]
        name = f"tasksprint-{cluster}"

        def setup(self, worker: Any) -> None:
            self.joining = asyncio.ensure_future(_join(cluster, arguments, signers, worker))

        async def teardown(self, worker: Any) -> None:
            self.joining.cancel()
            if worker.status.name == "closing":  # Dask also calls this when a repeated `up` replaces the plugin.
                await _stop_host(cluster)

    return HostPlugin()


# --- Code that runs on the user's machine ---


def describe_start(deployment: Deployment, client_arguments: list[str]) -> list[str]:
    """Describe each `tasksprint host` process that `start` would start, one per line. Raises DeployError."""
    address = deployment.settings["address"]

    async def list_workers() -> dict[str, str]:
        async with await _connect(address) as dask:
            return await _workers(dask, address)

    return [
        f"next to worker {host}: tasksprint host --cluster {deployment.cluster} {' '.join(arguments)}"
        for host, arguments, _ in plan_start(deployment, asyncio.run(list_workers()), client_arguments)
    ]


def start(deployment: Deployment, client_arguments: list[str], report: Report) -> None:
    """Start `tasksprint host` next to each worker of the deployment's Dask cluster. Raises DeployError."""
    asyncio.run(_start_all(deployment, client_arguments, report)).finish()


async def _start_all(deployment: Deployment, client_arguments: list[str], report: Report) -> StartOrder:
    address = deployment.settings["address"]
    async with await _connect(address) as dask:
        workers = await _workers(dask, address)
        # Save the deployment first, so that `tasksprint down` finds the cluster even if this command is interrupted.
        deployment.save()

        async def launch(host: str, arguments: list[str], token: str) -> dict[str, Any]:
            if host not in workers:
                raise HostFailed(f"{host} is no longer a worker of {address}: other machines take over its work")
            try:
                results = await dask.run(_start_host, deployment.cluster, arguments, token, workers=[workers[host]])
            except ImportError as error:
                raise HostFailed(f"{host} cannot import tasksprint ({error}): install it there too") from None
            if isinstance(ready := results[workers[host]], str):
                raise HostFailed(f"{host}: {ready}")
            return dict(ready)

        order = StartOrder(deployment, client_arguments, launch, report)
        await order.run(workers)
        if signers := [workers[host] for host in workers if host in order.up and deployment.places[host]]:
            arguments = host_arguments(client_arguments, with_coordinator=False, joins=True)
            await dask.register_plugin(_worker_plugin(deployment.cluster, arguments, signers))
        return order


def describe_stop(deployment: Deployment, forget: bool) -> list[str]:
    """Return a line that describes what `stop` would do."""
    action = f"stop `tasksprint host` next to each worker of {deployment.settings['address']}"
    return [action + (", and delete its data" if forget else "")]


def stop(deployment: Deployment, forget: bool, report: Report) -> None:
    """Stop `tasksprint host` on each Dask worker, and with `forget` delete its data. Raises DeployError."""

    async def stop_all() -> list[dict[str, bool]]:
        async with await _connect(deployment.settings["address"]) as dask:
            with contextlib.suppress(ValueError):  # The plugin is not registered if the cluster is already down.
                await dask.unregister_worker_plugin(f"tasksprint-{deployment.cluster}")
            # Ignore errors: a worker without TaskSprint raises ImportError, but has nothing to stop.
            await dask.run(_stop_host, deployment.cluster, on_error="ignore")
            if not forget:
                return []
            rows = (await dask.scheduler.identity())["workers"].values()
            names = sorted({*deployment.places, *(_host_name(row["name"]) for row in rows)})
            return list((await dask.run(_delete_data, deployment.cluster, names, on_error="ignore")).values())

    answers = asyncio.run(stop_all())
    if forget:
        report_deletion(deployment, answers, report)
    else:
        report(f"cluster {deployment.cluster} is down")


async def _connect(address: str, **options: Any) -> Any:
    """Return an asynchronous Dask client for the scheduler at `address`."""
    try:
        from distributed import Client
    except ImportError:
        command = install_command("distributed")
        raise DeployError(f"`up dask` needs the Dask client on this machine: run `{command}`") from None
    try:
        return await Client(address, asynchronous=True, timeout=CONNECT_TIMEOUT_S, **options)
    except (OSError, TimeoutError, ValueError) as error:
        raise DeployError(
            f"no Dask scheduler responds at {address} ({error}): check the address in the scheduler's log"
        ) from None


async def _workers(dask: Any, address: str) -> dict[str, str]:
    """Return each Dask worker's address, by its name in TaskSprint. Raises DeployError if there are no workers."""
    rows = (await dask.scheduler.identity())["workers"]
    if not rows:
        raise DeployError(f"the Dask scheduler at {address} has no workers: start some, and repeat this command")
    return {_host_name(row["name"]): worker_address for worker_address, row in rows.items()}
