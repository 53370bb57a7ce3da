"""What a user's file defines: the functions of each stage.

    def map(line):                       # or map(line, source): see `Source`; without it, a line is a key
        for word in line.split():
            yield word, 1

    def reduce(word, counts):            # optional: without it, what map gives is the output, in the input's order
        yield word, sum(counts)

    combine = reduce                     # optional: reduces what one map task has, before it travels
    def partition(key, parts): ...       # optional: the number of the output file that a key belongs to
    sort_values = True                   # optional: values of a key come in ascending order
    unique_values = True                 # optional: so they come, and each once
    sort_outputs = True                  # optional: the output files one after another are in order of their keys
    def setup(**options): ...            # optional: called once in each node, with the job's `--set NAME=VALUE`

Instead of map:

    def map_batch(lines): ...            # or map_batch(lines, source): pairs of many items at once, a list of them
    def map_blocks(blocks): ...          # or map_blocks(blocks, source): pairs of a file's lines, which come as bytes
    key_column = 1; separator = "\t"     # a line's key is this column, and its value is the rest

Instead of reduce:

    def join_inputs(key, first, second): ...    # for the keys that all INPUTs have: the values of each INPUT

Several stages: classes with the same names in them, and `stages = [First, Second]`; the map of a later stage gets the
pairs that the stage before it gave.
"""

from __future__ import annotations

import importlib.util
import inspect
import os
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import combinations
from typing import Any, NamedTuple

Pairs = Iterable[tuple[Any, Any]] | None


class Unusable(ValueError):
    """The file does not define a job; the text says what is missing."""


class Source(NamedTuple):
    """Where a line comes from."""

    path: str
    input: int  # 0 for the first INPUT of the command line, 1 for the second, ...


@dataclass(frozen=True, slots=True)
class Stage:
    map: Callable[..., Pairs]
    batch: bool  # `map` takes a list of items
    blocks: bool  # `map` takes an iterator over blocks of lines
    reduce: Callable[[Any, Iterable[Any]], Pairs] | None
    join: Callable[..., Pairs] | None
    combine: Callable[[Any, Iterable[Any]], Pairs] | None
    partition: Callable[[Any, int], int] | None
    sort_values: bool
    unique_values: bool
    sort_outputs: bool

    @property
    def reduces(self) -> bool:
        """Whether pairs with one key have to meet."""
        return self.reduce is not None or self.join is not None or self.sort_outputs or self.unique_values

    def mapping(self, source: Source) -> Callable[[Any], Pairs]:
        """The map function for items of this source."""
        function = self.map
        return (lambda item: function(item, source)) if takes(function, 2) else function


@dataclass(frozen=True, slots=True)
class Columns:
    """The map of a stage that has none.  Column 0: a pair stays one, anything else is a key."""

    key: int
    separator: str

    def __call__(self, item: Any) -> Pairs:
        if not self.key:
            return (item if type(item) is tuple else (item, None),)
        if type(item) is dict:  # a row of CSV, for instance
            fields = ["" if cell is None else str(cell) for cell in item.values()]
        else:
            fields = item.split(self.separator)
        if len(fields) < self.key:
            return None
        return ((fields.pop(self.key - 1), self.separator.join(fields) if fields else None),)


def takes(function: Callable[..., Any], count: int) -> bool:
    """Whether it can be called with so many arguments."""
    try:
        inspect.signature(function).bind(*[None] * count)
    except TypeError:
        return False
    except ValueError:  # a built-in function without a signature
        return False
    return True


def load(where: str, options: dict[str, Any]) -> list[Stage]:
    """The stages of a file (`job.py`) or a module (`a.b`), which `options` have set up."""
    module = _module(where)
    setup = getattr(module, "setup", None)
    if setup is not None:
        try:
            inspect.signature(setup).bind(**options)
        except TypeError as error:
            raise Unusable(
                f"{where}: {error}: give the options of its setup{inspect.signature(setup)} with --set"
            ) from None
        setup(**options)
    elif options:
        raise Unusable(f"{where} has no function setup, so it takes no --set {next(iter(options))}=...")
    places = getattr(module, "stages", None) or [module]
    return [_stage(place, where, number if len(places) > 1 else 0) for number, place in enumerate(places, 1)]


def _module(where: str) -> Any:
    if not where.endswith(".py"):
        return importlib.import_module(where)
    folder, name = os.path.split(os.path.abspath(where))
    spec = importlib.util.spec_from_file_location(name.removesuffix(".py"), where)
    if spec is None or spec.loader is None:
        raise Unusable(f"{where} is no Python file")
    module = importlib.util.module_from_spec(spec)
    if folder not in sys.path:
        sys.path.insert(0, folder)
    spec.loader.exec_module(module)
    return module


FUNCTIONS = ("map", "map_batch", "map_blocks", "reduce", "join_inputs", "combine", "partition")
NAMES = (*FUNCTIONS, "key_column", "separator", "sort_values", "unique_values", "sort_outputs", "stages")
MAPS = ("map", "map_batch", "map_blocks", "key_column")


def _stage(place: Any, where: str, number: int) -> Stage:
    what = f"{where}, stage {number}" if number else where
    found = {name: getattr(place, name, None) for name in (*FUNCTIONS, "key_column")}
    for name in FUNCTIONS:
        if found[name] is not None and not callable(found[name]):
            raise Unusable(f"{what}: {name} is no function")
    for one, other in (*combinations(MAPS, 2), ("reduce", "join_inputs")):
        if found[one] is not None and found[other] is not None:
            raise Unusable(f"{what} defines both {one} and {other}: leave one out")
    batch, blocks, column = found["map_batch"], found["map_blocks"], found["key_column"] or 0
    stage = Stage(
        map=found["map"] or batch or blocks or Columns(column, getattr(place, "separator", "\t")),
        batch=batch is not None,
        blocks=blocks is not None,
        reduce=found["reduce"],
        join=found["join_inputs"],
        combine=found["combine"],
        partition=found["partition"],
        sort_values=bool(getattr(place, "sort_values", False)),
        unique_values=bool(getattr(place, "unique_values", False)),
        sort_outputs=bool(getattr(place, "sort_outputs", False)),
    )
    if isinstance(stage.map, Columns):
        _check_columns(stage.map, what)
        if not stage.reduces and not column:
            raise Unusable(f"{what} defines no function map(line)")
    if not stage.reduces and (stage.combine or stage.partition):
        raise Unusable(f"{what} defines no function reduce(key, values), which combine and partition need")
    if stage.blocks and number > 1:
        raise Unusable(f"{what}: map_blocks is for the first stage, which reads files")
    if stage.join and number > 1:
        raise Unusable(f"{what}: join_inputs is for the first stage, which reads the INPUTs")
    if stage.join and (stage.sort_values or stage.unique_values):
        raise Unusable(f"{what}: join_inputs gets values in the order of the input: sort them there")
    if stage.combine and stage.unique_values:
        raise Unusable(f"{what}: combine would get values more than once: leave it out, or unique_values")
    return stage


def _check_columns(columns: Columns, what: str) -> None:
    if type(columns.key) is not int or columns.key < 0:
        raise Unusable(f"{what}: key_column is the number of a column, from 1, not {columns.key!r}")
    if type(columns.separator) is not str or not columns.separator or "\n" in columns.separator:
        raise Unusable(f"{what}: separator is a text that stands between columns, not {columns.separator!r}")
