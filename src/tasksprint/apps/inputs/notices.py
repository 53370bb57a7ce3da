"""Warnings about a job's files, on their way from its tasks to the user.  They are limited, as files are not."""

from __future__ import annotations

import re
from collections.abc import Iterable

WARNINGS_MAX = 10
WARNING_CHARS = 900  # all of them fit into the 64 KiB that a scheduler may see of a result
MORE = "there are more warnings than these"
DIFFERENT_HEADERS = "have different headers"  # one pair of files is enough as an example


class Warnings:
    """Collects messages.  Of those that differ only in a position, it keeps the first."""

    def __init__(self, messages: Iterable[str] = ()) -> None:
        self._messages: dict[str, str] = {}
        for message in messages:
            self.add(message)

    def add(self, message: str) -> None:
        message = message[:WARNING_CHARS].encode("utf-8", "backslashreplace").decode()
        kind = DIFFERENT_HEADERS if DIFFERENT_HEADERS in message else re.sub(r"(?<=byte |line )[\d,]*\d", "", message)
        if kind not in self._messages and len(self._messages) >= WARNINGS_MAX:
            kind = message = MORE
        self._messages.setdefault(kind, message)

    def messages(self) -> list[str]:
        return list(self._messages.values())
