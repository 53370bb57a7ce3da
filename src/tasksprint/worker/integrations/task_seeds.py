"""Random seeds for the tasks of joblib and Dask.

A call's seed is normally derived from its number. But the order and batching of these libraries' calls depend on
timing, so each of their tasks gets a seed that is derived from the task's identity instead.
"""

import hashlib

from tasksprint.worker.current_call import current


def derive(*parts: object) -> int:
    """Return a 64-bit seed that depends only on the representations of the parts."""
    return int.from_bytes(hashlib.blake2b(repr(parts).encode(), digest_size=8).digest())


def reseed(seed: int) -> None:
    """Seed `random` and `numpy.random` in this node, as the start of a call does."""
    if current.recorder is not None:
        current.recorder.note_draws()
    current.task._seed(seed)
