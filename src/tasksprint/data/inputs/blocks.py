"""The types that all readers yield. Items are grouped into blocks to reduce the overhead per item."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple


@dataclass(slots=True)
class Block:
    """A batch of consecutive items from one file."""

    items: list[Any]
    read: int  # The number of bytes of the file that these items occupied, for reporting progress.
    place: Callable[[int], str]  # Describes the location of item n in the file, for messages.
    bad: Iterable[str] = ()  # An error message for each record that could not be parsed.
    is_table: bool = False  # True if the item is an Arrow table, which is too much to skip as a bad record.
    stored: Any = None  # The `StoredFields` of a table that comes from Parquet, if the output is Parquet too.
    total_row: Any = None  # The `TotalRow` with which an earlier block of the file has ended.


class JsonLine(NamedTuple):
    """A line of JSON Lines that must be written out exactly as it was read."""

    text: str
