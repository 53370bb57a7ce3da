"""A client with a budget for its disk leaves the rest of a job to the others."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import uvloop
from tests.cluster.harness import field

from tasksprint.view.operations import JobSpec

pytestmark = pytest.mark.cluster

SDK = ["@python", "-m", "tasksprint.sdk"]
SHUFFLE = JobSpec(
    "shuffle",
    [*SDK, "tasksprint.apps.probe.scheduler", "scheduler"],
    [*SDK, "tasksprint.apps.probe.node", "node"],
    json.dumps({"shape": "shuffle", "count": 16, "size": 1 << 16}).encode(),  # 16 results of 1 MiB
    0,
)


def test_a_job_that_needs_more_than_the_budget_needs_another_client(tmp_path: Path) -> None:
    async def story() -> None:
        async with field(tmp_path / "cluster", replicas=1, clients=0, slots=1) as at:
            at.cluster.add_client("client-1", "--disk", "1M")
            alone = await at.end(await at.start(SHUFFLE))
            assert alone.state == "failed" and "--disk allows 1.0" in alone.error
            at.cluster.add_client("client-2")
            while len((await at.status("cluster"))["clients"]) < 2:
                pass
            helped = await at.end(await at.start(SHUFFLE))
            assert helped.state == "done", helped.error

    uvloop.run(story())
