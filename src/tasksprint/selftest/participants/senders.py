"""Sends messages to a running job, some of them twice, and checks that the job receives each message exactly once."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol

from tasksprint.selftest.participants.submitters import Plan, SimulatedSubmitter
from tasksprint.selftest.workloads.scripts import JobAnswer, text
from tasksprint.sim.participants.coordinators import NAME, SECRET
from tasksprint.sim.runtime.hosts import Host
from tasksprint.sim.runtime.network import Network
from tasksprint.sim.runtime.world import World
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.messages import send
from tasksprint.transport import Identity
from tasksprint.view.operations import JobSpec


class SenderContext(Protocol):
    world: World
    network: Network
    addresses: dict[int, str]
    patience_ms: int


def listening(job_id: str, count: int) -> Plan:
    """Return the `Plan` (specification and expected answer) of a job that ends after receiving `count` messages."""
    spec = JobSpec("listener", ["listener"], ["node"], text({"n": count}), 1)
    return Plan(spec, job_id, JobAnswer("done", text([*range(count)]), {}, {}))


class SimulatedSender(Host):
    """Sends the numbers from 0 upwards to a job, each after the previous one was acknowledged."""

    def __init__(self, cluster: SenderContext, name: str, folder: Path, job: SimulatedSubmitter, count: int) -> None:
        super().__init__(cluster.world, cluster.network, name, folder)
        self.cluster, self.job, self.count = cluster, job, count

    def begin(self) -> None:
        self.spawn(self._send())

    async def _send(self) -> None:
        identity = Identity(SECRET, NAME, "command")
        connection = ClusterConnection(
            list(self.cluster.addresses.values()), identity, patience_ms=self.cluster.patience_ms
        )
        for value in range(self.count):
            number = self.world.between(0, 1 << 52)
            await send(connection, self.job.plan.job_id, text(value), number)
            while self.world.chance(300):
                self.world.counters.hit("message sent twice")
                await send(connection, self.job.plan.job_id, text(value), number)
        await connection.close()

    def verify(self) -> None:
        """Check that the job's submitter has seen each published value once, in order."""
        values = [text(value) for value in range(self.count)]
        if self.job.read != values:
            self.world.violate("messages", f"{self.job.name} received {self.job.read}, but {values} were published")
