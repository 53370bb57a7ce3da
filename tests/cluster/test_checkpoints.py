"""A long task whose client is killed goes on from its last checkpoint."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest
import uvloop
from tests.cluster import jobs
from tests.cluster.harness import PATIENCE_S, field

pytestmark = pytest.mark.cluster
STEPS = 60


@pytest.mark.parametrize("all_die", [False, True])
def test_the_next_attempt_goes_on_from_the_checkpoint(tmp_path: Path, all_die: bool) -> None:
    """It is a file of 100 KB, which the other client has copied.  When both are killed, both start again."""

    async def scenario() -> None:
        async with field(tmp_path, clients=2, slots=1, supervise=all_die) as at:
            job = await at.start(*jobs.program("long", {"steps": STEPS, "large": True}))
            async with asyncio.timeout(PATIENCE_S):
                while not any(row["fraction"] > 0.3 for row in (await at.status(f"job:{job}"))["running"]):  # noqa: ASYNC110
                    await asyncio.sleep(0.05)  # a look now and then
            names = ["client-1", "client-2"]
            for name in [name for name in names if all_die or at.children(name, "long.py")]:
                at.shoot(name)
            ended = await at.end(job)
            values = json.loads(ended.values)
            assert values["sum"] == sum(range(STEPS))
            assert 0 < values["began"] < STEPS

    uvloop.run(scenario())


def test_no_attempt_goes_on_from_a_checkpoint_that_is_not_what_it_was(tmp_path: Path) -> None:
    """The third attempt finds the damage, and goes back.  Nobody else has a copy, so the fourth begins anew."""

    async def scenario() -> None:
        async with field(tmp_path, clients=1, slots=1) as at:
            ended = await at.end(await at.start(*jobs.program("spoiler", {})))
            assert json.loads(ended.values) == {"found": [4, None]}

    uvloop.run(scenario())
