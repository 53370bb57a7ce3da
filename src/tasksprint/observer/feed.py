"""Gives each of several readers in the observed process all events."""

from tasksprint.observer import muting
from tasksprint.observer.events import Event


class Feed:
    """The events since this object was created. Without an observer, there are none."""

    def __init__(self) -> None:
        self._waiting: list[Event] = []
        _feeds.append(self)

    def has_events(self) -> bool:
        return bool(self._waiting) or (muting.channel is not None and muting.channel.has_events())

    def take(self) -> list[Event]:
        """Return the events since the last call. This costs no system call."""
        if muting.channel is not None and (new := muting.channel.take()):
            for each in _feeds:
                each._waiting += new
        found, self._waiting = self._waiting, []
        return found


_feeds: list[Feed] = []
