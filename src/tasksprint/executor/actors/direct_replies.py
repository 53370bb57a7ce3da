"""Passes the reply to each direct call on to the actor that has sent it (see `direct_calls`)."""

import itertools
from collections.abc import Callable

from tasksprint.wire.direct_calls import DirectReply


class Replies:
    """It belongs to the session's thread."""

    def __init__(self) -> None:
        self._serials = itertools.count(1)
        self._receivers: dict[int, Callable[[DirectReply], None]] = {}

    def expect(self, on_reply: Callable[[DirectReply], None]) -> int:
        """Return the serial number for a call. `on_reply` gets its reply, if one comes."""
        self._receivers[serial := next(self._serials)] = on_reply
        return serial

    def receive(self, client: str, reply: DirectReply) -> None:
        if (receiver := self._receivers.pop(reply.serial, None)) is not None:
            receiver(reply)
