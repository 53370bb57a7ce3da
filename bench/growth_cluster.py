"""The cluster for `bench/growth.py`. It runs jobs and reports the resources that its processes use."""

import asyncio
import contextlib
import json
import os
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from tasksprint.limits import KIB, MIB
from tasksprint.local.cluster import LocalCluster
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.job_watch import follow
from tasksprint.submitter.new_jobs import new_job_id, submit
from tasksprint.transfer.fetch import Fetcher
from tasksprint.view.operations import JobSpec
from tasksprint.wire import queries

HERE = Path(__file__).resolve().parent
TIMEOUT_S = 3_600  # The timeout for one job.
CONCURRENT_JOBS = 64  # Small jobs run this many at a time, so that each event loop iteration handles several.


class MonitoredCluster(LocalCluster):
    """A local cluster whose processes record their longest event loop iteration (see `watched.py`)."""

    def _start(self, name: str, arguments: list[str]) -> None:
        self.supervisor.program = ["@python", str(HERE / "watched.py")]
        super()._start(name, [str(self.folder / f"{name}.turn"), *arguments])

    def longest_iterations(self) -> dict[str, tuple[int, str]]:
        """Return each process's longest iteration in milliseconds, with the stack samples taken during it."""
        found = {}
        for path in self.folder.glob("*.turn"):
            seconds, _, where = path.read_text().partition("\n")
            found[path.stem] = round(float(seconds or 0) * 1_000), where
        return found


@dataclass
class ResourceUsage:
    """The wall time and CPU time of one measurement."""

    wall_s: float
    cpu_s: dict[str, float]  # CPU seconds by process name.

    def each(self, units: float) -> float:
        """Return the total CPU time of all processes per unit, in microseconds."""
        return sum(self.cpu_s.values()) / units * 1e6


def spec_of(shape: str, **arguments: Any) -> JobSpec:
    words = ["@python", "-m", "tasksprint.sdk"]
    where = str(HERE / "growth_jobs.py")
    text = json.dumps({"shape": shape, **arguments}).encode()
    return JobSpec(shape, [*words, f"{where}:Jobs", "scheduler"], [*words, f"{where}:Work", "node"], text, 0)


class GrowthBench:
    """Runs jobs on a cluster and measures its processes."""

    def __init__(self, cluster: MonitoredCluster) -> None:
        self.cluster = cluster
        self.connection = ClusterConnection(cluster.coordinators, cluster.identity)
        self.fetcher = Fetcher(cluster.identity)
        self.own = psutil.Process()

    def processes(self) -> dict[str, psutil.Process]:
        children = {name: member.child for name, member in self.cluster.members.items()}
        return {name: psutil.Process(child.pid) for name, child in children.items() if child is not None}

    def cpu_s(self) -> dict[str, float]:
        times = {name: process.cpu_times() for name, process in [*self.processes().items(), ("submitter", self.own)]}
        return {name: each.user + each.system for name, each in times.items()}

    def memory_mib(self, which: str = "VmHWM") -> dict[str, int]:
        """Return each process's peak memory, or its current memory if `which` is "VmRSS"."""
        found = {}
        for name, process in self.processes().items():
            for line in Path(f"/proc/{process.pid}/status").read_text().splitlines():
                if line.startswith(f"{which}:"):
                    found[name] = round(int(line.split()[1]) * KIB / MIB)
        return found

    def disk(self) -> dict[str, int]:
        """Return the number and total size of the files in the cluster's directory."""
        files = blocks = 0
        for folder, _, names in os.walk(self.cluster.folder):  # Files may be deleted during the walk.
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    blocks += os.stat(os.path.join(folder, name)).st_blocks
                    files += 1
        return {"files": files, "mib": round(blocks * 512 / MIB)}

    async def run(self, shape: str, **arguments: Any) -> ResourceUsage:
        return await self.used(self.run_to_end(self.connection, spec_of(shape, **arguments)))

    async def wait_for_count(self, job_id: str, what: str, count: int) -> None:
        """Wait until the job's counter `what`, which is "started" or "done", reaches `count`."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                status = await self.connection.query(queries.JobStatus(job_id))
                if status[what] >= count:
                    return
                await asyncio.sleep(0.02)

    async def only_client(self, is_ready: Callable[[dict[str, Any]], bool] = bool) -> dict[str, Any]:
        """Wait until the status of the only client satisfies `is_ready`, and return that status."""
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                status = await self.connection.query(queries.ClusterStatus())
                for client in filter(is_ready, status["clients"]):
                    return dict(client)
                await asyncio.sleep(0.02)

    async def run_small(self, count: int) -> ResourceUsage:
        """Run `count` jobs of one task each, with CONCURRENT_JOBS of them at a time."""
        words = ["sh", str(HERE / "small_job.sh")]
        spec = JobSpec("small", [*words, "scheduler"], [*words, "node"], b"null", 0)
        left = iter(range(count))

        async def run_jobs() -> None:
            connection = ClusterConnection(self.cluster.coordinators, self.cluster.identity)
            for _ in left:
                await self.run_to_end(connection, spec)
            await connection.close()

        return await self.used(asyncio.gather(*[run_jobs() for _ in range(CONCURRENT_JOBS)]))

    async def used(self, work: Awaitable[Any]) -> ResourceUsage:
        began, before = time.monotonic(), self.cpu_s()
        await work
        wall_s, after = time.monotonic() - began, self.cpu_s()
        return ResourceUsage(wall_s, {name: max(used - before.get(name, 0), 0) for name, used in after.items()})

    async def run_to_end(self, connection: ClusterConnection, spec: JobSpec, job_id: str = "") -> None:
        job_id = job_id or new_job_id()
        # The outputs are deleted only at the very end, because deleting can be slow.
        folder = self.cluster.folder / "outputs" / job_id
        folder.mkdir(parents=True)
        async with asyncio.timeout(TIMEOUT_S):
            await submit(connection, job_id, spec)
            outcome = await follow(connection, job_id, folder, self.fetcher)
        if outcome.state != "done":
            raise SystemExit(f"{spec.name} {spec.args.decode()} {outcome.state}: {outcome.error}")

    async def leader(self) -> int:
        """Return the leader's ballot number, which increases with each election."""
        status = await self.connection.query(queries.ClusterStatus())
        return int(status["coordinator"]["ballot"][0])

    async def time_restart(self) -> float:
        """Kill all coordinators at once, and return the seconds until another job has finished."""
        for name, member in self.cluster.members.items():
            if name.startswith("coordinator") and member.child is not None:
                member.child.kill()
        return (await self.run_small(1)).wall_s

    async def close(self) -> None:
        self.fetcher.close()
        await self.connection.close()
