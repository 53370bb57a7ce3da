"""Fail an aggregate that would count the total row of a spreadsheet (see `data.inputs.total_rows`).

The row does no harm if the user's function filters it out, if it finds no partner in a join, or if it shares no key
with an ordinary row and no later stage aggregates again. A combiner hides which rows a value has come from, so the map
task maps its other rows once more to compare their keys. It then notes the total's keys in its files, and the reduce
tasks look for those among the records of the other map tasks.
"""

import tempfile
from collections.abc import Buffer, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from tasksprint.apps.mapreduce.collecting import MapBuffer, parts_of
from tasksprint.apps.mapreduce.functions import Pairs, Stage
from tasksprint.data.inputs.total_rows import TotalRow
from tasksprint.native.lines import pairs_of
from tasksprint.native.records import Merger
from tasksprint.sdk import TaskFailed

Keys = Mapping[str, str]  # The keys of total rows as text, each with the refusal of its row.


def is_counted(mapping: Callable[[Any], Pairs], total: TotalRow, *, may_skip: bool) -> bool:
    """Return whether the row gives any pairs. As a table or a batch, it must give others than an empty one."""
    without: list[Any] = []
    with suppress(Exception):  # A function need not cope with an empty table.
        without = [] if type(total.item) is dict else list(pairs_of(mapping(total.item[:0])))
    with suppress(Exception):
        return repr(list(pairs_of(mapping(total.item)))) not in (repr(without), "[]")
    if may_skip and type(total.item) in (dict, list):  # The row has been skipped as a bad record.
        return False
    raise TaskFailed(total.refusal)  # The function fails on the row alone, so its keys are unknown.


def joined(notes: Iterable[tuple[int, str]]) -> list[str]:
    """Return a refusal if the total rows of two sides of a join may have met. A note has a side and its refusal."""
    sides = dict(notes)
    return [sides[min(sides)]] if len(sides) > 1 else []


def keys_from(feed: Callable[[MapBuffer], object], stage: Stage, folder: Path, memory: int) -> Iterator[str]:
    """Yield the keys of the pairs that a function collects, in the form that they have after the shuffle."""
    with tempfile.TemporaryDirectory(dir=folder) as own:
        feed(collected := MapBuffer(Path(own), replace(stage, partition=None), 1, None, memory))
        files = [Path(own, name) for name in collected.finish(1) if name]
        yield from _keys_in(parts_of(files, range(1), 1, Path(own))[0], stage)


def refuse_shared(totals: Keys, others: Iterable[str]) -> None:
    for key in filter(totals.__contains__, others):
        raise TaskFailed(totals[key])


def check_part(runs: Sequence[Buffer], noted: Sequence[Keys], stage: Stage) -> None:
    """Fail if a map task's records have the key of a total row that is not its own. It has checked those itself."""
    totals = {key: refusal for each in reversed(noted) for key, refusal in each.items()}
    for run, own in zip(runs, noted, strict=True):
        if foreign := {key: refusal for key, refusal in totals.items() if key not in own}:
            refuse_shared(foreign, _keys_in([run], stage))


def _keys_in(runs: Sequence[Buffer], stage: Stage) -> Iterator[str]:
    for key, values in Merger(runs):
        yield from map(_as_text, [key] if stage.keys_in is None else stage.keys_in(values))


def _as_text(key: Any) -> str:
    """Return the same text for keys that form one group, such as 1 and 1.0, or two NaNs."""
    if isinstance(key, list | tuple):
        return f"[{','.join(map(_as_text, key))}]"
    if isinstance(key, dict):
        return f"{{{','.join(sorted(map(_as_text, key.items())))}}}"
    return ascii(int(key) if type(key) is bool or (type(key) is float and key.is_integer()) else key)
