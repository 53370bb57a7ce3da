"""`tasksprint bench tasks`: measure the overhead of no-op tasks, and compare it with a `multiprocessing.Pool`.

The cluster has three coordinators with their journals in the given directory, one client and two nodes. Each task costs
a logged decision, a call in a node process and a durable report, and the scheduler checks the returned value. The
scheduler measures the time from its first decision to its last event.

The baseline is a pool of two processes that does the same work with a chunksize of 1, timed from the first submission
to the last result. The two alternate for several rounds, and medians are reported.
"""

import asyncio
import json
import multiprocessing
import multiprocessing.pool
import os
import shutil
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psutil
import uvloop

from tasksprint.bench.errors import BenchmarkError
from tasksprint.limits import KIB, MIB
from tasksprint.local.cluster import LocalCluster
from tasksprint.native.syncer import synced
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.job_watch import follow
from tasksprint.submitter.new_jobs import new_job_id, submit
from tasksprint.transfer.fetch import Fetcher
from tasksprint.view.operations import JobSpec
from tasksprint.wire import messages as wire
from tasksprint.wire import queries

SDK = ["@python", "-m", "tasksprint.sdk"]
PART_BYTES = 64 * KIB
IDLE_S = 5.0
SHAPES = {"independent": 10_000, "chain": 500, "events": 500, "fan_in": 1_000, "shuffle": 32, "round_trip": 300}


# --- The baseline: multiprocessing.Pool ---


def echo(value: int) -> int:
    return value


def step(value: int) -> int:
    return value + 1


def scatter(arguments: tuple[int, int]) -> list[bytes]:
    parts, size = arguments
    return [bytes([part % 256]) * size for part in range(parts)]


def collect(pieces: list[bytes]) -> int:
    return sum(map(len, pieces))


def pool_independent(pool: multiprocessing.pool.Pool, count: int) -> list[float]:
    if sorted(pool.imap_unordered(echo, range(count), chunksize=1)) != list(range(count)):
        raise AssertionError("the pool lost a value")
    return []


def pool_chain(pool: multiprocessing.pool.Pool, count: int) -> list[float]:
    trips, value = [], 0
    for _ in range(count):
        sent = time.monotonic()
        value = pool.apply(step, (value,))
        trips.append(time.monotonic() - sent)
    if value != count:
        raise AssertionError("the pool lost a step")
    return trips


def pool_fan_in(pool: multiprocessing.pool.Pool, count: int) -> list[float]:
    parts = list(pool.imap(echo, range(count), chunksize=1))
    if pool.apply(sum, (parts,)) != count * (count - 1) // 2:
        raise AssertionError("the pool lost a part")
    return []


def pool_shuffle(pool: multiprocessing.pool.Pool, count: int) -> list[float]:
    rows = list(pool.imap(scatter, [(count, PART_BYTES)] * count, chunksize=1))
    for total in pool.imap(collect, list(map(list, zip(*rows, strict=True))), chunksize=1):
        if total != count * PART_BYTES:
            raise AssertionError("the pool lost bytes")
    return []


POOL: dict[str, Callable[[multiprocessing.pool.Pool, int], list[float]]] = {
    "independent": pool_independent,
    "chain": pool_chain,
    "events": pool_chain,
    "fan_in": pool_fan_in,
    "shuffle": pool_shuffle,
    "round_trip": pool_chain,
}


def pool_round(pool: multiprocessing.pool.Pool, shape: str, count: int) -> dict[str, Any]:
    """Run the workload named `shape` on the process pool, and return its duration and its round-trip times."""
    began = time.monotonic()
    trips = POOL[shape](pool, count)
    return {"seconds": time.monotonic() - began, "trips": trips}


# --- TaskSprint ---


class ProbeRunner:
    """Runs the benchmark's jobs on one cluster, one after another."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.connection = ClusterConnection(cluster.coordinators, cluster.identity)
        self.fetcher = Fetcher(cluster.identity)

    async def job(self, shape: str, count: int) -> dict[str, Any]:
        """Run one job of `count` tasks, and return the timings that its scheduler measured."""
        probe = "tasksprint.apps.probe"
        arguments = json.dumps({"shape": shape, "count": count, "size": PART_BYTES}).encode()
        spec = JobSpec(shape, [*SDK, f"{probe}.scheduler", "scheduler"], [*SDK, f"{probe}.node", "node"], arguments, 0)
        job_id = new_job_id()
        await submit(self.connection, job_id, spec)
        outcome = await follow(self.connection, job_id, self.cluster.folder, self.fetcher)
        if outcome.state != "done":
            raise BenchmarkError(f"the benchmark job {shape} ended as {outcome.state}: {outcome.error}")
        return await self._measured(job_id)

    async def _measured(self, job_id: str) -> dict[str, Any]:
        """Return the timings that the job's scheduler on the leader has written to its log."""
        for address in self.connection.coordinators:
            status = await self.connection.query_one(address, queries.CoordinatorStatus())
            if status is None or not status["leading"]:
                continue
            log = await self.connection.one(address, lambda request: wire.SchedulerLog(request, job_id, 0))
            for line in (log or b"").decode().splitlines():
                if line.startswith("measured "):
                    measured: dict[str, Any] = json.loads(line.removeprefix("measured "))
                    return measured
        raise BenchmarkError("the scheduler of the benchmark job logged no timings")

    def cpu_seconds(self) -> dict[str, float]:
        """Return the CPU time of each coordinator and client since it started, excluding its schedulers and nodes."""
        return {name: sum(process.cpu_times()[:2]) for name, process in self._daemons().items()}

    def wake_ups(self) -> dict[str, float]:
        """Return the number of voluntary context switches of each daemon's main thread since it started."""
        return {name: process.num_ctx_switches().voluntary for name, process in self._daemons().items()}

    def _daemons(self) -> dict[str, psutil.Process]:
        return {name: psutil.Process(each.child.pid) for name, each in self.cluster.members.items() if each.child}

    async def close(self) -> None:
        self.fetcher.close()
        await self.connection.close()


# --- Running and reporting ---


def measure(folder: Path, rounds: int, scale: float) -> dict[str, Any]:
    """Run the benchmark with its journals in `folder`. `scale` multiplies the task counts. Raises BenchmarkError."""
    work_dir = Path(tempfile.mkdtemp(prefix=".tasksprint-bench-", dir=folder))
    pool = multiprocessing.get_context("spawn").Pool(2)
    try:
        pool.map(echo, range(100))
        counts = {shape: max(2, round(count * scale)) for shape, count in SHAPES.items()}
        results: dict[str, Any] = uvloop.run(_measure(work_dir, pool, rounds, counts))
        return {"disk": disk(work_dir), **results}
    finally:
        pool.terminate()
        pool.join()
        shutil.rmtree(work_dir, ignore_errors=True)


async def _measure(
    work_dir: Path, pool: multiprocessing.pool.Pool, rounds: int, counts: dict[str, int]
) -> dict[str, Any]:
    started = time.monotonic()
    async with LocalCluster(replicas=3, clients=1, slots=2, data_dir=work_dir / "cluster") as cluster:
        ours = ProbeRunner(cluster)
        await ours.job("independent", 1)
        start_up = time.monotonic() - started
        samples: dict[str, list[tuple[dict[str, Any], dict[str, Any]]]] = {shape: [] for shape in counts}
        for _ in range(rounds):
            for shape, count in counts.items():
                before, woken = ours.cpu_seconds(), ours.wake_ups()
                cluster_result = await ours.job(shape, count)
                cluster_result["processor_s"] = {name: used - before[name] for name, used in ours.cpu_seconds().items()}
                cluster_result["wake_ups"] = {name: times - woken[name] for name, times in ours.wake_ups().items()}
                pool_result = await asyncio.to_thread(pool_round, pool, shape, count)
                samples[shape].append((cluster_result, pool_result))
        idle = await _idle()
        await ours.close()
    trip = statistics.median(t for pairs in samples.values() for _, peer in pairs for t in peer["trips"])
    shapes = {shape: summary(shape, counts[shape], pairs, trip) for shape, pairs in samples.items()}
    return {"start_up_s": round(start_up, 3), "pool_round_trip_ms": round(trip * 1e3, 3), **idle, "shapes": shapes}


def summary(shape: str, count: int, pairs: list[tuple[dict[str, Any], dict[str, Any]]], trip: float) -> dict[str, Any]:
    """Summarize the repeated measurements of one workload.

    The summary's `ratio` is the median, over all rounds, of the cluster's time divided by the process pool's time.
    """
    cluster_result = statistics.median(m["seconds"] for m, _ in pairs)
    pool_result = statistics.median(t["seconds"] for _, t in pairs)
    row: dict[str, Any] = {"count": count, "seconds": round(cluster_result, 4), "pool_seconds": round(pool_result, 4)}
    row["ratio"] = round(statistics.median(m["seconds"] / t["seconds"] for m, t in pairs), 2)
    row["tasks_per_s"] = round(count / cluster_result)
    row["pool_tasks_per_s"] = round(count / pool_result)
    if shape in ("chain", "events"):
        row["step_ms"] = round(cluster_result / count * 1e3, 3)
        row["pool_round_trips_a_step"] = round(cluster_result / count / trip, 2)
    for field, source, scale, digits in (("processor_us", "processor_s", 1e6, 0), ("wake_ups", "wake_ups", 1.0, 1)):
        spent = [m[source] for m, _ in pairs if source in m]
        if spent:  # Divide by the number of tasks, to get figures per task.
            row[field] = by_process(spent, scale / count, digits)
    trips = sorted(t for m, _ in pairs for t in m["trips"])
    if trips:
        row["p50_ms"] = round(trips[len(trips) // 2] * 1e3, 3)
        row["p99_ms"] = round(trips[min(len(trips) - 1, len(trips) * 99 // 100)] * 1e3, 3)
    return row


def by_process(spent: list[dict[str, float]], scale: float, digits: int) -> dict[str, Any]:
    """Return each process's median over the rounds, multiplied by `scale`.

    Coordinators are listed busiest first instead of by name, because the leader varies between runs.
    """
    used = {name: round(statistics.median(one[name] for one in spent) * scale, digits or None) for name in spent[0]}
    coordinators = sorted((each for name, each in used.items() if name.startswith("coordinator")), reverse=True)
    return {"coordinators": coordinators, "client": used["client-1"]}


async def _idle() -> dict[str, Any]:
    """Return the total memory (PSS) and CPU usage of the cluster's processes while it is idle."""
    children = psutil.Process().children(recursive=True)
    ours = [each for each in children if "tasksprint" in " ".join(each.cmdline())]
    before = sum(sum(each.cpu_times()[:2]) for each in ours)
    await asyncio.sleep(IDLE_S)
    after = sum(sum(each.cpu_times()[:2]) for each in ours)
    used = [each.memory_full_info() for each in ours]
    memory = sum(getattr(each, "pss", each.uss) for each in used)  # Only Linux reports PSS. Other systems use USS.
    return {"idle_pss_mib": round(memory / MIB, 1), "idle_cpu_percent": round((after - before) / IDLE_S * 100, 2)}


def disk(folder: Path) -> dict[str, Any]:
    """Return the type of the file system at `folder`, and the median time of a 4 KiB write with fdatasync on it."""
    times = []
    path = folder / "fdatasync"
    with open(path, "wb", buffering=0) as file:
        file.write(bytes(MIB))
        file.flush()
        for number in range(100):
            began = time.monotonic()
            os.pwrite(file.fileno(), bytes(4 * KIB), number * 4 * KIB)
            synced(file.fileno())
            times.append(time.monotonic() - began)
    path.unlink()
    mounts = [each for each in psutil.disk_partitions(all=True) if str(folder.resolve()).startswith(each.mountpoint)]
    mount = max(mounts, key=lambda each: len(each.mountpoint))
    return {"file_system": mount.fstype, "fdatasync_ms": round(statistics.median(times) * 1e3, 3)}


def table(measured: dict[str, Any]) -> list[str]:
    """Format the results as lines of text."""
    where = measured["disk"]
    lines = [
        f"journals on {where['file_system']}, an fdatasync takes {where['fdatasync_ms']} ms",
        f"{'':<14}{'count':>8}{'ours':>12}{'pool':>12}{'ours/pool':>11}   ",
    ]
    for shape, row in measured["shapes"].items():
        notes = []
        if "pool_round_trips_a_step" in row:
            notes.append(f"{row['step_ms']} ms per step = {row['pool_round_trips_a_step']} pool round trips")
        elif shape == "independent":
            notes.append(f"{row['tasks_per_s']} tasks/s, the pool {row['pool_tasks_per_s']}")
        if "processor_us" in row:
            coordinators = ", ".join(map(str, row["processor_us"]["coordinators"]))
            notes.append(f"CPU µs per task: coordinators {coordinators}, client {row['processor_us']['client']}")
        if "wake_ups" in row and "p50_ms" in row:
            coordinators = ", ".join(map(str, row["wake_ups"]["coordinators"]))
            notes.append(f"wake-ups per task: coordinators {coordinators}, client {row['wake_ups']['client']}")
        if "p50_ms" in row:
            notes.append(f"p50 {row['p50_ms']} ms, p99 {row['p99_ms']} ms")
        times = f"{row['count']:>8}{row['seconds']:>11.3f}s{row['pool_seconds']:>11.3f}s{row['ratio']:>11}"
        lines.append(f"{shape:<14}{times}   {'; '.join(notes)}")
    lines.append(f"a round trip through the pool: {measured['pool_round_trip_ms']} ms")
    lines.append(f"from cluster start to the first task's result: {measured['start_up_s']} s")
    lines.append(f"idle: {measured['idle_pss_mib']} MiB (PSS), {measured['idle_cpu_percent']} % of a core")
    return lines
