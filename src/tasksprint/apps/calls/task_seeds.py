"""Seeds for the tasks of joblib and Dask.

A call's seed follows from its number.  These libraries make their calls in an order, and in batches, that depend on
timing.  So each of their tasks gets a seed that follows from what the task is instead.
"""

from __future__ import annotations

import hashlib

from tasksprint.apps.calls import given


def derive(*parts: object) -> int:
    """Return a 64-bit seed that depends only on the representations of the parts."""
    return int.from_bytes(hashlib.blake2b(repr(parts).encode(), digest_size=8).digest())


def reseed(seed: int) -> None:
    """Seed `random` and `numpy.random` in this node, as the start of a call does."""
    given.work._seed(seed)
