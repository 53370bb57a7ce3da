r"""Load the functions of each stage from a user's job file.

    def map(line):                       # or map(line, source), see `Source`; by default each line is a key
        for word in line.split():
            yield word, 1

    def reduce(word, counts):            # optional: without it, the pairs from map are the output, in input order
        yield word, sum(counts)

    combine = reduce                     # optional: reduces the output of each map task before it is sent
    def partition(key, parts): ...       # optional: returns the number of the output file for a key
    sort_values = True                   # optional: the values of a key arrive in ascending order
    unique_values = True                 # optional: like sort_values, but without duplicates
    sort_outputs = True                  # optional: the keys are sorted across all output files
    def setup(**options): ...            # optional: called once in each node, with the job's `--set NAME=VALUE`

Instead of map:

    def map_batch(lines): ...            # or map_batch(lines, source): yields the pairs for a list of items
    def map_blocks(blocks): ...          # or map_blocks(blocks, source): gets a file's lines as blocks of bytes
    def map_table(table): ...            # or map_table(table, source): gets Arrow tables, and returns one or pairs
    columns = ["city", "cents"]          # optional: the columns for map_table, or a dict of their names and types
    key_column = 1; separator = "\t"     # a line's key is this column, and its value is the rest

Instead of reduce:

    def join_inputs(key, first, second): ...    # gets the values from each INPUT for a key that all INPUTs have

For several stages, define these names in classes and list the classes as `stages = [First, Second]`. The map function
of a later stage gets the pairs that the previous stage produced.
"""

import importlib.util
import inspect
import os
import sys
from annotationlib import Format
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path
from typing import Any, NamedTuple

from tasksprint.apps.mapreduce.task_state import task_state
from tasksprint.native.lines import pairs_of

Pairs = Iterable[tuple[Any, Any]] | None


class Unusable(ValueError):
    """The file does not define a valid job. The message says what is wrong."""


class Source(NamedTuple):
    """The file and the input that an item comes from."""

    path: str
    input: int  # 0 for the first INPUT on the command line, 1 for the second, and so on.


@dataclass(frozen=True, slots=True)
class Stage:
    """The functions and settings of one map and reduce stage."""

    map: Callable[..., Pairs]
    batch: bool  # True if `map` takes a list of items.
    blocks: bool  # True if `map` takes an iterator over blocks of lines.
    reduce: Callable[[Any, Iterable[Any]], Pairs] | None
    join: Callable[..., Pairs] | None
    combine: Callable[[Any, Iterable[Any]], Pairs] | None
    partition: Callable[[Any, int], int] | None
    sort_values: bool
    unique_values: bool
    sort_outputs: bool
    tables: bool = False  # True if `map` takes an Arrow table.
    columns: Any = None  # The columns of those tables, as the job gives them.
    refusal: str = ""  # Why no new job may have this stage. A stored job still runs it.
    # Only collections set these, for `total_rows`: whether `reduce` aggregates nothing, and the user's keys among the
    # values of a key that is only a bucket.
    keeps_items: bool = False
    keys_in: Callable[[Iterable[Any]], Iterable[Any]] | None = None

    @property
    def reduces(self) -> bool:
        """Whether the stage needs a shuffle, which brings pairs with the same key to the same task."""
        return self.reduce is not None or self.join is not None or self.sort_outputs or self.unique_values

    def mapping(self, source: Source, keeps_tables: bool = False) -> Callable[[Any], Pairs]:
        """Return the map function as a function of one item, with `source` bound if it takes that argument.

        With `keeps_tables`, a table that goes directly to the output is the key of a pair, and not turned into rows.
        """
        function = self.map
        bound: Callable[[Any], Pairs] = (lambda item: function(item, source)) if takes(function, 2) else function
        paired = self._on_tables(bound, keeps_tables) if self.tables else bound
        if self.join is None:
            return paired
        watching = task_state().key_types.watching
        return lambda item: watching(source.input, pairs_of(paired(item)))

    def _on_tables(self, function: Callable[[Any], Any], keeps_tables: bool) -> Callable[[Any], Pairs]:
        from tasksprint.apps.mapreduce.returned_tables import applied, as_keys, as_pairs, joinable

        if not self.reduces:
            return lambda table: as_keys(applied(function, table), keeps_tables=keeps_tables)
        return lambda table: as_pairs((joinable if self.join else iter)(applied(function, table)))


@dataclass(frozen=True, slots=True)
class Columns:
    """The default map function, which takes the key from column number `key`.

    If `key` is 0, a pair is passed on unchanged, and any other item becomes a key without a value.
    """

    key: int
    separator: str

    def __call__(self, item: Any) -> Pairs:
        if not self.key:
            return (item if type(item) is tuple else (item, None),)
        if type(item) is dict:  # The item is a row, such as one from a CSV file.
            fields = ["" if cell is None else str(cell) for cell in item.values()]
        else:
            fields = item.split(self.separator)
        if len(fields) < self.key:
            return None
        return ((fields.pop(self.key - 1), self.separator.join(fields) if fields else None),)


def _signature(function: Callable[..., Any]) -> inspect.Signature:
    """An annotation may name what only a type checker imports."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def takes(function: Callable[..., Any], count: int) -> bool:
    """Return whether the function can be called with `count` positional arguments."""
    try:
        _signature(function).bind(*[None] * count)
    except TypeError:
        return False
    except ValueError:  # Some built-in functions have no signature.
        return False
    return True


def load(where: str, options: dict[str, Any]) -> list[Stage]:
    """Import a job file (`job.py`) or module (`a.b`), call its `setup` with `options`, and return its stages.

    Raises `Unusable` if it does not define a valid job.
    """
    module = _module(where)
    setup = getattr(module, "setup", None)
    if setup is not None:
        try:
            _signature(setup).bind(**options)
        except TypeError as error:
            raise Unusable(f"{where}: {error}: give the options of its setup{_signature(setup)} with --set") from None
        setup(**options)
    elif options:
        raise Unusable(f"{where} has no function setup, so it takes no --set {next(iter(options))}=...")
    namespaces = getattr(module, "stages", None) or [module]
    return [
        _stage(namespace, where, number if len(namespaces) > 1 else 0) for number, namespace in enumerate(namespaces, 1)
    ]


def _module(where: str) -> Any:
    if not where.endswith(".py"):
        return importlib.import_module(where)
    folder, name = os.path.split(os.path.abspath(where))
    spec = importlib.util.spec_from_file_location(name.removesuffix(".py"), where)
    if spec is None or spec.loader is None:
        raise Unusable(f"{where} is not a Python file")
    module = importlib.util.module_from_spec(spec)
    if folder not in sys.path:
        sys.path.insert(0, folder)
    # Legacy: with this line, an Executor of release 0.7 or earlier has stored bytecode of an unknown Python.
    if b"\nglobals().update(pickle.loads(" in Path(where).read_bytes():
        from tasksprint.legacy.bytecode_0_7.loading import refuse_foreign_code

        refuse_foreign_code()
    spec.loader.exec_module(module)
    return module


FUNCTIONS = ("map", "map_batch", "map_blocks", "reduce", "join_inputs", "combine", "partition")
SETTINGS = ("key_column", "separator", "sort_values", "unique_values", "sort_outputs", "stages", "columns")
NAMES = (*FUNCTIONS, "map_table", *SETTINGS)
MAPS = ("map", "map_batch", "map_blocks", "key_column")


def _stage(namespace: Any, where: str, number: int) -> Stage:
    what = f"{where}, stage {number}" if number else where
    found = {name: getattr(namespace, name, None) for name in (*FUNCTIONS, "key_column")}
    for name in FUNCTIONS:
        if found[name] is not None and not callable(found[name]):
            raise Unusable(f"{what}: {name} is not a function")
    for one, other in (*combinations(MAPS, 2), ("reduce", "join_inputs")):
        if found[one] is not None and found[other] is not None:
            raise Unusable(f"{what} defines both {one} and {other}: leave one out")
    batch, blocks, column = found["map_batch"], found["map_blocks"], found["key_column"] or 0
    table, refusal = getattr(namespace, "map_table", None), ""
    maps = [name for name in MAPS if found[name] is not None]
    if not callable(table):
        table = None
    elif maps:  # Legacy: a job that was submitted before release 0.7 ignores its `map_table`.
        table, refusal = None, f"{what} defines both {maps[0]} and map_table: leave one out, or rename it"
    stage = Stage(
        map=found["map"] or batch or blocks or table or Columns(column, getattr(namespace, "separator", "\t")),
        batch=batch is not None,
        blocks=blocks is not None,
        reduce=found["reduce"],
        join=found["join_inputs"],
        combine=found["combine"],
        partition=found["partition"],
        sort_values=bool(getattr(namespace, "sort_values", False)),
        unique_values=bool(getattr(namespace, "unique_values", False)),
        sort_outputs=bool(getattr(namespace, "sort_outputs", False)),
        tables=table is not None,
        columns=getattr(namespace, "columns", None),
        refusal=refusal,
        keeps_items=getattr(namespace, "_tasksprint_keeps_items", False),
        keys_in=getattr(namespace, "_tasksprint_keys_in", None),
    )
    if isinstance(stage.map, Columns):
        _check_columns(stage.map, what)
        if not stage.reduces and not column:
            raise Unusable(f"{what} defines no function map(line) or map_table(table)")
    if not stage.reduces and (stage.combine or stage.partition):
        raise Unusable(f"{what} defines no function reduce(key, values), which combine and partition need")
    if (stage.blocks or stage.tables) and number > 1:
        raise Unusable(
            f"{what}: {'map_blocks' if stage.blocks else 'map_table'} is for the first stage, which reads files"
        )
    if stage.join and number > 1:
        raise Unusable(f"{what}: join_inputs is for the first stage, which reads the INPUTs")
    if stage.join and (stage.sort_values or stage.unique_values):
        raise Unusable(
            f"{what}: join_inputs gets values in input order, so sort_values and unique_values do not apply: sort "
            "them in join_inputs"
        )
    if stage.combine and stage.unique_values:
        raise Unusable(
            f"{what}: combine cannot be used with unique_values, because it would see duplicate values: remove one "
            "of them"
        )
    return stage


def _check_columns(columns: Columns, what: str) -> None:
    if type(columns.key) is not int or columns.key < 0:
        raise Unusable(f"{what}: key_column must be a column number, starting at 1, not {columns.key!r}")
    if type(columns.separator) is not str or not columns.separator or "\n" in columns.separator:
        raise Unusable(f"{what}: separator must be a non-empty string without a newline, not {columns.separator!r}")
