"""Compares what a call has seen of a file with what the script's machine has now."""

import os
import stat
from functools import lru_cache
from typing import Any

from tasksprint.basics import attribute_cache
from tasksprint.limits import KIB
from tasksprint.observer.events import Stamp, stamp_of
from tasksprint.worker.uses.facts import FileState, digest_of

CHANGED, GONE, APPEARED = "has changed", "is gone", "has appeared"
# Two writes within one tick of the clock can leave the same stamp. So a file up to this size is always read.
READ_BYTES = 64 * KIB
DIGESTS_KEPT = 10_000
type State = tuple[Any, ...] | None  # A `FileState` as a plain tuple, or None for an absent path.


def current_stamp_of(path: bytes) -> Stamp | None:
    """Return a path's stamp, even if another machine has just written, created or replaced the file."""
    attribute_cache.refresh(os.path.dirname(path) or b".")
    attribute_cache.refresh(path)
    return stamp_of(path)


def difference(path: bytes, state: State) -> str:
    """Return the end of a sentence about the path, or "" if it is as it was."""
    if (now := current_stamp_of(path)) is None or state is None:
        return "" if now is state else GONE if now is None else APPEARED
    then = FileState(*state)
    if stat.S_IFMT(then.mode) != stat.S_IFMT(now.mode) or (then.inode and then.link != now.link):
        return CHANGED
    return "" if not now.is_file or (then.size == now.size and _has_contents(path, now, then)) else CHANGED


def _has_contents(path: bytes, now: Stamp, then: FileState) -> bool:
    is_same_file = (then.changed_ns, then.inode) == (now.changed_ns, now.inode)
    if not then.digest:
        return then.modified_ns == now.modified_ns and (is_same_file or not then.inode)
    if now.size <= READ_BYTES or not now.changed_ns % 10**9:  # Some file systems count in whole seconds.
        return digest_of(path, 0, now.size) == then.digest
    return (is_same_file and then.modified_ns == now.modified_ns) or _digest(path, now) == then.digest


@lru_cache(DIGESTS_KEPT)
def _digest(path: bytes, stamp: Stamp) -> bytes:
    return digest_of(path, 0, stamp.size)


def is_of_copy(state: State) -> bool:
    return state is not None and not FileState(*state).inode


def of_original(path: bytes, state: tuple[Any, ...], before_ns: int | None) -> tuple[Any, ...]:
    """Give a copy's state the stamp of the script's file, so that later runs need not read that.

    The file must not have changed since `before_ns`. With None, the copy has just been written to it.
    """
    copy, now = FileState(*state), current_stamp_of(path)
    if now is None or not now.is_file or now.size != copy.size:
        return state
    is_same = before_ns is None or (now.modified_ns == copy.modified_ns and now.changed_ns < before_ns)
    return (*now, copy.digest) if is_same else state
