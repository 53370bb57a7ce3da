"""Tests that a client that is suspended with SIGSTOP keeps its running task when it resumes."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path

import pytest
import uvloop
from tests.cluster import jobs
from tests.cluster.harness import running_cluster
from tests.waiting import TIMEOUT_S, wait_until_async

pytestmark = pytest.mark.faults


def test_a_client_that_was_declared_dead_comes_back_with_its_running_task(tmp_path: Path) -> None:
    """The client is suspended four times, because a task fails after three client deaths if they count against it."""

    async def scenario() -> None:
        async with running_cluster(tmp_path / "cluster", replicas=1, clients=1, slots=1) as harness:
            gate = tmp_path / "gate"
            job = await harness.start(*jobs.program("printer", {"tasks": 1, "gate": str(gate)}))

            async def has_reported() -> bool:
                return "says that it is 25.0% through" in await harness.status(f"why:{job}")

            await wait_until_async(has_reported)
            for _ in range(4):
                os.kill(harness.pid("client-1"), signal.SIGSTOP)
                await harness.wait_for_clients(0)
                os.kill(harness.pid("client-1"), signal.SIGCONT)
                await harness.wait_for_clients(1)
            assert "as attempt 1" in await harness.status(f"why:{job}:1")
            gate.touch()
            outcome = await harness.end(job)
            assert outcome.values == b'{"nodes":1}'
            assert (await harness.status(f"job:{job}"))["second_attempts"] == 0

    uvloop.run(asyncio.wait_for(scenario(), 2 * TIMEOUT_S))
