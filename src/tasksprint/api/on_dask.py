"""The cluster of `Cluster.dask`: a coordinator beside the script, and a client beside each Dask worker.

Unlike with `up dask`, no coordinator runs beside a worker, so all workers may reach their time limits at once. The Dask
scheduler removes the clients when the script's connection to it ends, so that also works if the script is killed.

Every client of Dask's scheduler can read its plugins and events, so those have no token. A worker's plugin asks for one
in an event, and the script answers with `Client.run`, of which the scheduler stores nothing.
"""

import asyncio
import logging
import secrets
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec

from tasksprint.api.connect import ClusterAddress
from tasksprint.basics.install_command import install_command
from tasksprint.limits import DASK_TOKEN_LIFE_S
from tasksprint.local.errors import LocalError
from tasksprint.local.member_file import MemberFile
from tasksprint.local.owned_host import STOP_S, OwnedHost
from tasksprint.programs.site_variables import ScriptVariables
from tasksprint.programs.temporary_files import temporary_parent
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.login import write_private
from tasksprint.transport.addresses import own_host
from tasksprint.wire import token as tokens
from tasksprint.wire.credentials import CLIENT

CONNECT_TIMEOUT_S = 10
ASK_AGAIN_S = 2.0  # A worker repeats its request for a token after this time.
_logger = logging.getLogger("tasksprint")


class ClusterOnDask:
    """`address` is set once `start` has been entered."""

    address: ClusterAddress

    def __init__(self, scheduler: Any) -> None:
        """`scheduler` is a Dask cluster, a Dask client, or the address of a Dask scheduler."""
        known = getattr(getattr(scheduler, "scheduler", None), "address", scheduler)
        self._scheduler = getattr(scheduler, "scheduler_address", known)
        if not isinstance(self._scheduler, str):
            raise TypeError(f"expected a Dask cluster, a Dask client or an address, not {type(scheduler).__name__}")
        self._security = getattr(scheduler, "security", None)
        self._name = f"dask-{secrets.token_hex(3)}"
        self._errors: set[str] = set()
        self._answers: dict[str, asyncio.Task[None]] = {}  # The tokens that are on their way, by the worker's address.

    @asynccontextmanager
    async def start(self) -> AsyncIterator[ClusterConnection]:
        """Start the cluster, yield a connection to it, and stop it. Raises ClusterError."""
        async with AsyncExitStack() as stack:
            dask = await stack.enter_async_context(await self._connect())
            home = Path(tempfile.mkdtemp(prefix="tasksprint-", dir=temporary_parent()))
            host = OwnedHost(self._name, "script", home)
            stack.push_async_callback(host.stop)
            listen = own_host(urlsplit(dask.scheduler.address).hostname or "")
            try:
                ready = await host.start(["--listen", listen, "--client=--slots=0"], "")
            except LocalError as error:
                raise ClusterError(str(error)) from None
            secret = _saved_secret(home)
            # Every client of Dask's scheduler can read a plugin, so the script's variables stay here.
            variables = ScriptVariables("*")
            self.address = ClusterAddress(
                (ready["address"],), self._name, home / "secret", variables=variables, is_temporary=True
            )
            dask.subscribe_topic(self._name, self._warn)
            dask.subscribe_topic(requests := f"{self._name}-tokens", partial(self._answer, dask, secret))
            for plugin in _plugins(self._name, requests, dask.id):
                await dask.register_plugin(plugin)
            stack.push_async_callback(self._stop_clients, dask)
            yield await stack.enter_async_context(self.address.connect())

    def _answer(self, dask: Any, secret: bytes, event: tuple[float, str]) -> None:
        """Send a token to the worker that has asked for one."""
        cluster, (_, worker) = self._name, event

        def receive(token: str, dask_worker: Any) -> None:
            # This must not raise, because the worker would log the token.
            if (plugin := dask_worker.plugins.get(cluster)) is not None:
                plugin.tokens.put_nowait(token)

        async def send() -> None:
            claims = tokens.Claims("dask", CLIENT, int(time.time()) + DASK_TOKEN_LIFE_S)
            token = tokens.write(tokens.make_token(secret, cluster, claims, list(self.address.coordinators)))
            with suppress(Exception):  # The worker has gone, or asks again.
                await asyncio.wait_for(dask.run(receive, token, workers=[worker], on_error="ignore"), CONNECT_TIMEOUT_S)
            del self._answers[worker]

        if worker not in self._answers:
            self._answers[worker] = asyncio.create_task(send())

    def _warn(self, event: tuple[float, list[str]]) -> None:
        """Report that a worker cannot start its client, once for all workers with the same error."""
        _, (worker, error) = event
        if error not in self._errors:
            self._errors.add(error)
            _logger.warning("no client could be started beside the Dask worker %s: %s", worker, error)

    async def _stop_clients(self, dask: Any) -> None:
        """Wait until the clients have stopped, because the script may close the Dask cluster next."""
        if dask.status == "running":
            with suppress(Exception):  # A worker or the scheduler may have gone. `Cleanup` does what remains.
                await asyncio.wait_for(dask.unregister_worker_plugin(self._name), CONNECT_TIMEOUT_S + STOP_S)
        for answer in self._answers.values():
            answer.cancel()

    async def _connect(self) -> Any:
        try:
            from distributed import Client
        except ImportError:
            raise ClusterError(f"Cluster.dask needs the Dask client: run `{install_command('distributed')}`") from None

        class Owner(Client):  # type: ignore[misc]
            async def _reconnect(self) -> None:
                # The clients end with the connection. Dask would retry, and log a traceback when it is closed.
                await self._close()

        options = {"set_as_default": False, "security": self._security, "timeout": CONNECT_TIMEOUT_S}
        try:
            return await Owner(self._scheduler, asynchronous=True, **options)
        except (OSError, TimeoutError, ValueError) as error:
            raise ClusterError(f"no Dask scheduler responds at {self._scheduler} ({error})") from None


def _saved_secret(home: Path) -> bytes:
    """Return the secret that the coordinator has created, and write it to a file of its own."""
    (path,) = home.glob("hosts/*/*/coordinator/member.json")
    secret = msgspec.json.decode(path.read_bytes(), type=MemberFile).secret.encode()
    write_private(home / "secret", secret + b"\n")
    return secret


def _plugins(cluster: str, requests: str, owner: str) -> list[Any]:
    """Return the plugins for Dask's scheduler and workers. They are pickled by value, so those need no TaskSprint.

    `requests` is the topic in which workers ask for tokens.
    """
    from distributed import SchedulerPlugin, WorkerPlugin

    class Cleanup(SchedulerPlugin):  # type: ignore[misc]
        name = cluster

        def remove_client(self, scheduler: Any, client: str) -> None:
            if client == owner:
                self.removing = asyncio.ensure_future(self.remove(scheduler))

        async def remove(self, scheduler: Any) -> None:
            scheduler.remove_plugin(cluster)
            # The script may have unregistered the plugin itself, and workers may be closing.
            with suppress(ValueError, OSError):
                await scheduler.handlers["unregister_worker_plugin"](None, name=cluster)

    class Clients(WorkerPlugin):  # type: ignore[misc]
        name = cluster
        host: OwnedHost | None = None

        def setup(self, worker: Any) -> None:
            self.tokens = asyncio.Queue[str]()
            self.starting = asyncio.ensure_future(self.start(worker))  # A failure must not harm the worker.

        async def start(self, worker: Any) -> None:
            try:
                from tasksprint.local.owned_host import beside_worker

                self.host, arguments = beside_worker(cluster, worker)
                await self.host.start(arguments, await self.token(worker))
            except Exception as error:
                worker.log_event(cluster, [str(worker.name), str(error)])

        async def token(self, worker: Any) -> str:
            while True:
                worker.log_event(requests, worker.address)
                with suppress(TimeoutError):
                    return await asyncio.wait_for(self.tokens.get(), ASK_AGAIN_S)

        async def teardown(self, worker: Any) -> None:
            self.starting.cancel()
            if self.host is not None:
                await self.host.stop()

    return [Cleanup(), Clients()]
