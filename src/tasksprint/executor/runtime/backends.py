"""The clusters on which an Executor runs its calls: its own local one, or a long-running one."""

import asyncio
import os
import shutil
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any, Protocol

from msgspec import Struct

from tasksprint.api.connect import ClusterAddress, connected
from tasksprint.api.notebook import dashboard_command
from tasksprint.basics.user_warnings import warn_user
from tasksprint.executor.runtime.early_start import EarlyStart, daemon_variables
from tasksprint.executor.runtime.kept_daemons import KeptDaemons, daemons_for
from tasksprint.executor.runtime.local_nodes import LocalNodes
from tasksprint.local.cluster import LocalCluster
from tasksprint.native.installation import fallback_warning
from tasksprint.programs.site_variables import ScriptVariables
from tasksprint.programs.temporary_files import temporary_folder
from tasksprint.sdk import inheritance
from tasksprint.stored_names import CALLS_NODE
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.transport.background_loop import has_real_threads, new_background_loop

NODE = ["@python", "-m", "tasksprint.sdk", CALLS_NODE, "node"]  # This runs `worker.node`.


class OpenBackend(Struct, frozen=True):
    """A backend that is ready for use."""

    connection: ClusterConnection
    folder: Path  # A temporary directory for large data in transit.
    is_local: bool  # Whether all clients run on this machine, and so see its files.
    # A function that awaits a task, and raises LocalError if a daemon of the local cluster fails for good meanwhile.
    unless_failed: Callable[[asyncio.Task[Any]], Awaitable[Any]] = lambda task: task
    # A function that waits until a local cluster that is still starting accepts connections.
    listening: Callable[[], Awaitable[None]] | None = None
    dashboard_command: str = ""
    # A function that is called if the job and its workers have ended, and a later Executor could find no trace of them.
    mark_clean: Callable[[], None] = lambda: None
    secret_file: Path | None = None

    @property
    def own_paths(self) -> list[Path]:
        return [self.folder, *filter(None, [self.secret_file])]


class Backend(Protocol):
    """Gives an Executor's session its cluster and its event loop, which is also its clock.

    The simulator has a backend of its own, so the session must reach the network only through this loop.
    """

    @property
    def nodes(self) -> LocalNodes | None:
        """The direct channels to the nodes, if the cluster runs on this machine and belongs to the Executor."""

    @property
    def is_temporary(self) -> bool:
        """Whether the cluster and its files are removed when the Executor shuts down."""

    @property
    def variables(self) -> ScriptVariables | None:
        """What the cluster has inherited, if it is a `Cluster` that the script has started."""

    def new_loop(self) -> asyncio.AbstractEventLoop:
        """Create the event loop that the session's thread runs."""

    def open(self) -> AbstractAsyncContextManager[OpenBackend]:
        """Start the cluster or connect to it, for the duration of an `async with` block."""


class LocalBackend:
    """A cluster on this machine that belongs to the Executor. With a `folder`, its data persists between runs."""

    variables = None

    def __init__(
        self,
        slots: int,
        coordinators: int,
        folder: Path | None,
        environment: Mapping[str, str],
        early: EarlyStart | None,
    ) -> None:
        if warning := fallback_warning():
            warn_user(f"TaskSprint is {warning}")
        self.slots, self.coordinators, self.folder = slots, coordinators, folder
        self.is_temporary = folder is None
        variables = daemon_variables(environment)  # Copy them now, because the cluster starts later in another thread.
        self._early_daemons = None if early is None else early.early_daemons
        nodes = None if early is None else early.nodes
        is_kept = self.is_temporary and has_real_threads()
        self._kept = daemons_for((slots, coordinators, variables), nodes) if is_kept else None
        self.nodes = (nodes or LocalNodes()) if self._kept is None else self._kept.lend()
        if early is not None:
            early.is_adopted = True
        self._environment = {
            **variables,
            **(self._kept or self).nodes.variables,
            # Legacy: these two variables are for calls that release 0.2 stored in the data directory. Such calls read
            # `sys.path` and the working directory from them.
            inheritance.CALLER_PATH: os.pathsep.join(map(os.path.abspath, sys.path)),
            inheritance.CALLER_FOLDER: os.getcwd(),
        }

    def new_loop(self) -> asyncio.AbstractEventLoop:
        return new_background_loop()

    def _cluster(self) -> LocalCluster:
        return LocalCluster(
            replicas=self.coordinators,
            slots=self.slots,
            data_dir=self.folder,
            in_memory=True,
            forked_node=CALLS_NODE,
            early_daemons=self._early_daemons,
            environment=self._environment,
        )

    def open(self) -> AbstractAsyncContextManager[OpenBackend]:
        return self._open_own() if self._kept is None else self._open_kept(self._kept)

    @asynccontextmanager
    async def _open_own(self) -> AsyncIterator[OpenBackend]:
        async with self._cluster() as cluster, AsyncExitStack() as stack, connected(cluster) as connection:
            # The results that the client has cached in earlier runs are found only once it has registered.
            ready = cluster.settled if any(cluster.folder.glob("client-*/cache/*")) else cluster.listening
            command = dashboard_command(cluster.identity.cluster)
            folder = stack.enter_context(_transit_folder(cluster.folder / "given"))
            yield OpenBackend(connection, folder, True, cluster.unless_failed, ready, command)

    @asynccontextmanager
    async def _open_kept(self, kept: KeptDaemons) -> AsyncIterator[OpenBackend]:
        try:
            cluster = await kept.start(self._cluster)
            async with connected(cluster) as connection:
                # An earlier Executor's futures remove their files when they are dropped, so the names must differ.
                folder = Path(tempfile.mkdtemp(prefix="given-", dir=cluster.folder))
                command = dashboard_command(cluster.identity.cluster)
                yield OpenBackend(
                    connection, folder, True, kept.unless_failed, kept.listening, command, mark_clean=kept.mark_clean
                )
            shutil.rmtree(folder, ignore_errors=True)
        finally:
            await kept.stop_unless_clean()


@contextmanager
def _transit_folder(folder: Path) -> Iterator[Path]:
    """Uploads include the values of variables, so no other user may read them, and none may outlast the job."""
    shutil.rmtree(folder, ignore_errors=True)  # A script that was killed has left it.
    folder.mkdir(mode=0o700)
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


class RemoteBackend(Struct, frozen=True):
    """A long-running cluster that the Executor connects to."""

    address: ClusterAddress
    nodes = None
    is_temporary = False

    @property
    def variables(self) -> ScriptVariables | None:
        return self.address.variables

    def new_loop(self) -> asyncio.AbstractEventLoop:
        return new_background_loop()

    @asynccontextmanager
    async def open(self) -> AsyncIterator[OpenBackend]:
        async with self.address.connect() as connection:
            connection.may_link_results = False
            folder = temporary_folder()
            try:
                command = dashboard_command(self.address.name, self.address.coordinators, self.address.secret_file)
                secret_file = self.address.secret_file
                yield OpenBackend(connection, folder, False, dashboard_command=command, secret_file=secret_file)
            finally:
                shutil.rmtree(folder, ignore_errors=True)
