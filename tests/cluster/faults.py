"""Kills and restarts the processes of an isolated cluster, for tests that use an Executor in the test's own thread."""

from __future__ import annotations

import contextlib
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
from tests.cluster.harness import wait_until
from tests.cluster.isolated import IsolatedCluster, isolated_cluster

from tasksprint import Cluster
from tasksprint.wire import queries


class FaultyCluster:
    """An isolated cluster whose daemons can be killed. A killed daemon stays down until `heal` is called."""

    def __init__(self, isolated: IsolatedCluster, api: Cluster) -> None:
        self.isolated, self.api = isolated, api
        self.executor, self.shared = isolated.executor, isolated.shared

    def query(self, query: queries.Query) -> Any:
        return self.api._call(lambda connection: connection.query(query))

    def status(self) -> dict[str, Any]:
        return self.query(queries.ClusterStatus())

    def leader(self) -> str:
        return f"coordinator-{self.status()['ballot'][1]}"

    def client_ids(self) -> dict[str, str]:
        """Return the ids of the live clients, by name."""
        return {row["labels"][0]: row["client"] for row in self.status()["clients"]}

    def hosts(self) -> list[str]:
        """Return the name of the host of each actor and stream that has one."""
        status = self.status()
        names = {row["client"]: row["labels"][0] for row in status["clients"]}
        return [names[row["client"]] for row in status["actors"] if row["client"]]

    def kill(self, name: str, *, with_disk: bool = False) -> None:
        """Kill a daemon and its workers. With `with_disk`, it later starts as a new machine."""
        daemon = (self.isolated.clients | self.isolated.coordinators)[name]
        workers = self._workers(name) if name in self.isolated.clients else []
        daemon.kill()
        daemon.wait()
        _kill_all(workers)
        if with_disk:
            shutil.rmtree(self.isolated.root / name / "data", ignore_errors=True)

    def kill_workers(self, client: str) -> int:
        """Kill the client's worker processes, and return their number."""
        return _kill_all(self._workers(client))

    def suspend(self, client: str) -> None:
        """Suspend a client until the cluster has declared it dead. Its workers continue meanwhile."""
        self.isolated.clients[client].send_signal(signal.SIGSTOP)
        try:
            wait_until(lambda: client not in self.client_ids(), f"{client} was not declared dead")
        finally:
            self.isolated.clients[client].send_signal(signal.SIGCONT)

    def running(self) -> list[str]:
        return [name for name, daemon in self.isolated.clients.items() if daemon.poll() is None]

    def heal_coordinators(self) -> None:
        for name, daemon in list(self.isolated.coordinators.items()):
            if daemon.poll() is not None:
                self.isolated.start(name)

    def heal(self) -> None:
        """Start the daemons that are down, and wait until the live clients are exactly those that run."""
        self.heal_coordinators()
        for name in self.isolated.clients.keys() - self.running():
            self.isolated.start(name)

        def is_complete() -> bool:
            return sorted(row["labels"][0] for row in self.status()["clients"]) == list(self.isolated.clients)

        wait_until(is_complete, "the clients did not all join")

    def _workers(self, client: str) -> list[psutil.Process]:
        found = []
        with contextlib.suppress(psutil.NoSuchProcess):
            for process in psutil.Process(self.isolated.clients[client].pid).children(recursive=True):
                with contextlib.suppress(psutil.NoSuchProcess):
                    if "python" in process.name():
                        found.append(process)
        return found


def _kill_all(processes: list[psutil.Process]) -> int:
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
    return len(processes)


@contextlib.contextmanager
def faulty_cluster(folder: Path, **options: Any) -> Iterator[FaultyCluster]:
    """Start a cluster with the options of `isolated_cluster`, and wait until all its clients have joined."""
    with isolated_cluster(folder, **options) as isolated, Cluster(**isolated.options) as api:
        cluster = FaultyCluster(isolated, api)
        cluster.heal()
        yield cluster
