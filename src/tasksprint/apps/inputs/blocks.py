"""What all readers yield.  Items come in blocks, because work that is done for each item alone costs the most."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple


@dataclass(slots=True)
class Block:
    """Some items of a file."""

    items: list[Any]
    read: int  # bytes of the file that they took
    place: Callable[[int], str]  # describes where item number n stands
    bad: Iterable[str] = ()  # a message for each record that is not an item
    header: list[str] | None = None  # the names in the first line of a CSV file, unless --header was given


class JsonLine(NamedTuple):
    """A line of JSON Lines that is to be written as it was read."""

    text: str
