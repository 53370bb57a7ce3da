"""What comes on all links, some of it in each turn of the loop: thousands of small files may come, each of 0.1 ms."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

import msgspec

from tasksprint.transport import Link

PIECES_AT_ONCE = 128  # of all links together: a turn must not grow with the number of suppliers

Hear = Callable[[bytes], int]  # takes a message, and says how many pieces it had


class Pace:
    """Links take turns.  Nothing more is read from one whose messages wait."""

    def __init__(self, rests: Callable[[Link], bool]) -> None:
        """`rests`: whether others want nothing read from the link."""
        self._rests = rests
        self._unread: dict[Link, tuple[Hear, deque[bytes]]] = {}
        self._left = PIECES_AT_ONCE  # until the loop has to turn

    def holds(self, link: Link) -> bool:
        return link in self._unread

    def messages(self, hear: Hear, link: Link, payloads: list[bytes]) -> None:
        if link in self._unread:
            self._unread[link][1].extend(payloads)
        elif not self._take(link, hear, deque(payloads)):
            link.pause_reading()

    def _take(self, link: Link, hear: Hear, payloads: deque[bytes]) -> bool:
        """Whether all were taken.  The rest waits behind the other links."""
        while payloads and self._left > 0:
            try:
                self._left -= hear(payloads.popleft())
            except (msgspec.DecodeError, RecursionError) as error:  # in a later turn the link would not catch it
                link.abort(f"a message that cannot be understood: {error}")
                return True
            if self._left <= 0:
                asyncio.get_running_loop().call_soon(self._go_on)
        if payloads:
            self._unread[link] = hear, payloads
        return not payloads

    def _go_on(self) -> None:
        self._left = PIECES_AT_ONCE
        while self._unread and self._left > 0:
            link = next(iter(self._unread))
            if self._take(link, *self._unread.pop(link)) and not self._rests(link):
                link.resume_reading()
