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
_thread, _paused = 0, set[int]()


def begin(new: Channel) -> None:
    """Take the channel of the observer that this thread has just started."""
    global channel, _thread
    channel, _thread = new, get_native_id()
    _apply()


def pause(reader: object) -> None:
    """Ignore that thread, and the programs that are started, until each reader that has paused has resumed."""
    _paused.add(id(reader))
    _apply()


def resume(reader: object) -> None:
    _paused.discard(id(reader))
    _apply()


def _apply() -> None:
    if channel is not None:
        channel.words[MUTED], channel.words[IGNORES_NEW] = (_thread, 1) if _paused else (0, 0)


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
            words[MUTED] = _thread if _paused else 0
        if ignores:
            words[IGNORES_NEW] = bool(_paused)
