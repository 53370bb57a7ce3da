import os
import random
from collections.abc import Iterator

import pytest

from tasksprint.sim.lockstep.puppet_process import close_fork_servers


@pytest.fixture
def seeded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make ids, nonces and election timeouts the same in every run."""
    chance = random.Random(1).randbytes
    monkeypatch.setattr(os, "urandom", chance)
    monkeypatch.setattr(random, "_urandom", chance)  # The `secrets` module draws from this function.


@pytest.fixture(scope="module", autouse=True)
def _no_fork_servers_left() -> Iterator[None]:
    """Stop the simulator's fork servers, because other tests count the children of this process."""
    yield
    close_fork_servers()
