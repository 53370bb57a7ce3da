"""Lets an observed process keep what it does for its own purposes from the observer. Without one, this does nothing."""

from _thread import get_native_id
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tasksprint.observer.channel import Channel

# The words of the channel that say what is ignored: the system calls of a thread, and for good, each new process.
MUTED, IGNORES_NEW = 5, 6
channel: Channel | None = None  # It is set once this process is observed.


def mute(thread: int) -> None:
    """Ignore a thread and the programs that are started from now on, or with 0, nothing."""
    if channel is not None:
        channel.words[MUTED], channel.words[IGNORES_NEW] = thread, bool(thread)


@contextmanager
def unobserved(*, with_programs: bool = False) -> Iterator[None]:
    """Ignore what this thread does in the block unless another is muted, and on request what is started meanwhile."""
    words = [1] * (IGNORES_NEW + 1) if channel is None else channel.words
    mutes, ignores = not words[MUTED], with_programs and not words[IGNORES_NEW]
    if mutes:
        words[MUTED] = get_native_id()
    if ignores:
        words[IGNORES_NEW] = 1
    try:
        yield
    finally:
        if mutes and words[MUTED] == get_native_id():
            words[MUTED] = 0
        if ignores:
            words[IGNORES_NEW] = 0
