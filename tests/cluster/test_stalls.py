"""A client whose loop hangs in a call of the system does not count as dead."""

from __future__ import annotations

import asyncio
import json
import os
from pathlib import Path

import pytest
import uvloop
from tests.cluster.harness import field

from tasksprint.limits import CLIENT_TIMEOUT_MS
from tasksprint.view.operations import JobSpec

pytestmark = pytest.mark.cluster

SDK = ["@python", "-m", "tasksprint.sdk"]
TASKS = 1_000  # their trace is more than a pipe holds
JOB = JobSpec(
    "stall",
    [*SDK, "tasksprint.apps.probe.scheduler", "scheduler"],
    [*SDK, "tasksprint.apps.probe.node", "node"],
    json.dumps({"shape": "independent", "count": TASKS}).encode(),
    0,
)


def test_a_client_that_cannot_write_its_trace_keeps_its_session(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "trace")
    trace = os.open(tmp_path / "trace", os.O_RDWR | os.O_NONBLOCK)

    async def story() -> None:
        async with field(tmp_path / "cluster", replicas=1, clients=0, slots=1) as at:
            at.cluster.add_client("client-1", "--trace", str(tmp_path / "trace"))
            job = await at.start(JOB)
            done = since_ms = now_ms = 0
            while not done or now_ms < since_ms + 2 * CLIENT_TIMEOUT_MS:
                cluster, count = await at.status("cluster"), (await at.status(f"job:{job}"))["done"]
                now_ms = cluster["time_ms"]
                if count > done:
                    done, since_ms = count, now_ms
            assert done < TASKS, "the client stands still"
            assert (len(cluster["clients"]), cluster["dead"]) == (1, 0)
            asyncio.get_running_loop().add_reader(trace, os.read, trace, 1 << 16)
            assert (await at.end(job)).state == "done"
            assert (await at.status(f"job:{job}"))["second_attempts"] == 0

    try:
        uvloop.run(story())
    finally:
        os.close(trace)
