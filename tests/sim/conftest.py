from __future__ import annotations

import os
import random

import pytest


@pytest.fixture
def seeded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ids, nonces and the times of elections are the same in each run."""
    chance = random.Random(1).randbytes
    monkeypatch.setattr(os, "urandom", chance)
    monkeypatch.setattr(random, "_urandom", chance)  # what `secrets` draws from
