"""The lazy collection that `Executor.read` returns. Its operations become the stages of one MapReduce job.

Per-item operations (`map`, `filter`, `flat_map`; "verbs" in this module) are chained in the task that produces the
item. The other operations need a shuffle, so each starts a new stage. An item is shuffled as a record whose value is
the pickled item, so the item arrives unchanged. The record's key determines its destination.

The verbs of `map_tables` come first in their chain, and pass Arrow tables to each other.
"""

import operator
import os
import pickle
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from heapq import nlargest
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Protocol

from tasksprint.apps.mapreduce.command import READ_OPTIONS
from tasksprint.apps.mapreduce.task_state import task_state
from tasksprint.data.inputs.naming import output_format_of

AGGREGATES = ("sum", "count", "min", "max", "mean")

Items = Iterable[Any]
Records = Iterable[tuple[Any, Any]]
Verb = Callable[[Items], Items]
FOR_TOTAL_ROWS = ("keeps_items", "keys_in")  # The attributes of a gathering that become those of its `Stage`.


class Gathering(Protocol):
    """An operation that needs a shuffle.

    It turns items into records before the shuffle, and turns the records back into items afterwards. If it only
    arranges them, and aggregates nothing, its attribute `keeps_items` is true.
    """

    def records(self, items: Items, side: int) -> Records:
        """Turn items into records. `side` is 1 for the right side of a join, and 0 otherwise."""
        ...

    def items(self, values: Iterable[bytes]) -> Items:
        """Turn the values of all records with one key, which are in input order, into output items."""
        ...


@dataclass(frozen=True)
class Group:
    """The shuffle of `Collection.group`."""

    key: Callable[[Any], Any]

    def records(self, items: Items, side: int) -> Records:
        return ((self.key(item), pickle.dumps(item)) for item in items)

    def items(self, values: Iterable[bytes]) -> Items:
        found = [pickle.loads(value) for value in values]
        # Compute the key again from an item, because the shuffle has turned any tuples in the record's key into lists.
        return [(self.key(found[0]), found)]


@dataclass(frozen=True)
class ReduceByKey:
    """The shuffle of `Collection.reduce_by_key`."""

    function: Callable[[Any, Any], Any]
    of_tables: bool = False

    def merged(self, total: Any, value: Any) -> Any:
        try:
            return self.function(total, value)
        except TypeError:
            if self.of_tables and (total is None or value is None):  # A batch had only nulls for this key.
                return value if total is None else total
            raise

    def records(self, items: Items, side: int) -> Records:
        for item in items:
            if not isinstance(item, tuple | list) or len(item) != 2:
                raise TypeError(f"reduce_by_key needs (key, value) pairs, but got {item!r:.200}")
            yield item[0], pickle.dumps(item)

    def items(self, values: Iterable[bytes]) -> Items:
        pairs = map(pickle.loads, values)
        key, total = next(pairs)
        for _, value in pairs:
            total = self.merged(total, value)
        return [(key, total)]

    def combine(self, key: Any, values: Iterable[bytes]) -> Records:
        return self.records(self.items(values), 0)


@dataclass(frozen=True)
class Join:
    """The shuffle of `Collection.join`."""

    keeps_items = True

    def records(self, items: Items, side: int) -> Records:
        for key, value in task_state().key_types.watching(side, map(self._pair, items)):
            yield key, pickle.dumps((side, key, value))

    @staticmethod
    def _pair(item: Any) -> Any:
        if type(item) is dict:  # A row of two columns would give their names.
            raise TypeError(
                f"join needs (key, value) pairs, but got the row {item!r:.200}: use map first, or join(on=...)"
            )
        return item

    def items(self, values: Iterable[bytes]) -> Items:
        first: list[Any] = []
        # For each key, the values from the right side of the join come after those from the left side.
        for side, key, value in map(pickle.loads, values):
            if side:
                yield from ((key, (each, value)) for each in first)
            else:
                first.append(value)


@dataclass(frozen=True)
class Sort:
    """The shuffle of `Collection.sort`."""

    key: Callable[[Any], Any] | None
    sort_outputs = keeps_items = True

    def records(self, items: Items, side: int) -> Records:
        return ((self.key(item) if self.key else item, pickle.dumps(item)) for item in items)

    def items(self, values: Iterable[bytes]) -> Items:
        return map(pickle.loads, values)


@dataclass(frozen=True)
class Top:
    """The shuffle of `Collection.top`."""

    count: int
    key: Callable[[Any], Any] | None

    def records(self, items: Items, side: int) -> Records:
        return ((None, pickle.dumps(item)) for item in items)

    def items(self, values: Iterable[bytes]) -> Items:
        return nlargest(self.count, map(pickle.loads, values), self.key)

    def combine(self, key: None, values: Iterable[bytes]) -> Records:
        return self.records(self.items(values), 0)


@dataclass(frozen=True)
class OnTables:
    """The verb of `Collection.map_tables`."""

    function: Callable[[Any], Any]

    def __call__(self, tables: Items) -> Items:
        import pyarrow

        from tasksprint.apps.mapreduce.returned_tables import applied

        for table in tables:
            if type(table) not in (pyarrow.Table, pyarrow.Schema):
                raise TypeError("map_tables follows another map_tables, which must therefore return tables")
            yield from applied(self.function, table)


def linked(verbs: Sequence[Verb], following: Gathering | None, stage: int, form: str, outlines: bool) -> Sequence[Verb]:
    """Insert the verbs that turn the results of `map_tables` into what the next operation or the output takes.

    `form` is the format of the output files, if there are any. For `outlines`, see `returned_tables.applied`.
    """
    count = sum(isinstance(verb, OnTables) for verb in verbs)
    if not count:
        return verbs
    from tasksprint.apps.mapreduce.returned_tables import as_keys, as_pairs, as_rows, joinable, without_outlines
    from tasksprint.executor.collection.aggregate import Aggregate
    from tasksprint.executor.collection.batches import inspected, tried
    from tasksprint.executor.collection.table_join import TableJoin

    start = () if outlines else (without_outlines,)
    if count == len(verbs):
        if following is None and form == "csv":
            return (*start, *verbs, as_keys)
        is_named_join = isinstance(following, TableJoin) and following.on
        if is_named_join or isinstance(following, Aggregate) or (following is None and form == "parquet"):
            return (*start, *verbs)
        if isinstance(following, ReduceByKey):
            merge = following.merged
            return (*start, partial(tried, verbs, merge, stage > 0), *verbs, partial(inspected, merge), as_pairs)
        if isinstance(following, TableJoin | Join):
            return (*start, *verbs, joinable, *([as_pairs] if isinstance(following, Join) else []))
    return (*start, *verbs[:count], as_rows, *verbs[count:])


def unchanged(table: Any) -> Any:
    return table


def column_names(names: object) -> tuple[str, ...] | None:
    """Return one name or a list of different names as a tuple, and None for anything else."""
    found = (names,) if isinstance(names, str) else tuple(names) if isinstance(names, Iterable) else (names,)
    return found if all(type(name) is str for name in found) and len(set(found)) == len(found) else None


def counted(key: Callable[[Any], Any] | None, item: Any) -> tuple[Any, int]:
    return item if key is None else key(item), 1


def returned(items: Items, side: int) -> Records:
    """Turn the final items into records to return to the caller."""
    return ((None, pickle.dumps(item)) for item in items)


def written(items: Items, side: int) -> Records:
    """Turn the final items into records to write to files."""
    return (item if type(item) is tuple and len(item) == 2 else (item, None) for item in items)


def done(verbs: Sequence[Verb], items: Items) -> Items:
    """Apply the per-item operations in order."""
    for verb in verbs:
        items = verb(items)
    return items


# These three are generators, because the built-in `map` and `filter` would end silently at a StopIteration.


def applied_to(function: Callable[[Any], Any], items: Items) -> Items:
    return (function(item) for item in items)


def kept_by(function: Callable[[Any], Any] | None, items: Items) -> Items:
    return (item for item in items if (item if function is None else function(item)))


def flattened(function: Callable[[Any], Items], items: Items) -> Items:
    return (each for item in items for each in function(item))


def mapped(
    sides: Sequence[tuple[int, Sequence[Verb]]], records: Callable[[Items, int], Records], item: Any, source: Any
) -> Records:
    """Run the job's map step on one item.

    For each input path, `sides` holds its side of the join (0 for left, 1 for right) and its per-item operations.
    """
    side, verbs = sides[source.input]
    return records(done(verbs, [item]), side)


def reduced(
    gathering: Gathering, verbs: Sequence[Verb], records: Callable[[Items, int], Records], key: Any, values: Any
) -> Records:
    """Run the reduce step of one stage."""
    return records(done(verbs, gathering.items(values)), 0)


@dataclass(frozen=True)
class Collection:
    """A lazy sequence of items, created by `Executor.read`.

    Each operation returns a new collection. Nothing is read until you iterate over a collection or call `write`, so
    errors in the inputs and functions are raised then.
    """

    _mapreduce: Callable[..., list[Any]]
    _options: dict[str, Any]
    _paths: tuple[str, ...]
    # For each input path, its side of the join (0 or 1) and its per-item operations.
    _sides: tuple[tuple[int, tuple[Verb, ...]], ...]
    # Each shuffle, with the per-item operations that follow it.
    _stages: tuple[tuple[Gathering, tuple[Verb, ...]], ...] = ()
    # The read options of each input path. The two sides of a join may have different options.
    _reading: tuple[dict[str, Any], ...] = ()

    @classmethod
    def of(cls, paths: Sequence[str], mapreduce: Callable[..., list[Any]], options: dict[str, Any]) -> Collection:
        """Create a collection of the items in files. This is the implementation of `Executor.read`.

        Parameters:
            paths: The input files, directories or URLs.
            mapreduce: The function that runs the job, normally `Executor.mapreduce`.
            options: Keyword arguments for `mapreduce`.

        Returns:
            A collection without any operations.
        """
        options = {"delimiter" if name == "separator" else name: value for name, value in options.items()}
        reading = {name: options.pop(name) for name in READ_OPTIONS if name in options}
        return cls(mapreduce, options, tuple(paths), ((0, ()),) * len(paths), (), (reading,) * len(paths))

    def map(self, function: Callable[[Any], Any]) -> Collection:
        """Apply a function to each item.

        Parameters:
            function: Takes an item and returns the new item.

        Returns:
            A collection of the results, in the same order.
        """
        return self._with(partial(applied_to, function))

    def filter(self, function: Callable[[Any], Any]) -> Collection:
        """Keep the items that satisfy a condition.

        Parameters:
            function: Takes an item and returns whether to keep it.

        Returns:
            A collection of the remaining items, in the same order.
        """
        return self._with(partial(kept_by, function))

    def flat_map(self, function: Callable[[Any], Items]) -> Collection:
        """Replace each item with any number of items.

        Parameters:
            function: Takes an item and returns an iterable of new items.

        Returns:
            A collection of all new items, in the same order.
        """
        return self._with(partial(flattened, function))

    def map_tables(
        self, function: Callable[[Any], Any], columns: Sequence[str] | Mapping[str, Any] | None = None
    ) -> Collection:
        """Apply a function to batches of rows, which it gets as Arrow tables. This needs pyarrow.

        It can follow `read`, `map_tables`, `aggregate`, or the `join` of two collections that end in `map_tables`.

        Parameters:
            function: Takes a `pyarrow.Table`, and returns a table or an iterable of items.
            columns: The columns to read, as a list of names or as a dict of names and types. The name `...` stands
                for all others. The default is the `columns` of `Executor.read`, or else all.

        Returns:
            A collection of the returned items. The rows of a returned table become dicts, or `(key, value)` pairs if
            `reduce_by_key` or `join` comes next.

        Raises:
            ValueError: The collection has no tables at this point, or `columns` is given after the files are read.
        """
        verb, chains = OnTables(function), [verbs for _, verbs in self._sides]
        if not self._stages and not any(chains):
            options = dict(self._options)
            columns = options.pop("columns", None) if columns is None else columns
            reading = tuple(each | {"columns": columns} for each in self._reading)
            return replace(self, _options=options, _reading=reading)._with(verb)
        if columns is not None:
            raise ValueError("only a map_tables that directly follows read takes columns")
        is_join = len(self._stages) == 1 and self._stages[0] == (Join(), ())
        if self._stages and not is_join:
            chains = [self._stages[-1][1]]
        if not all(verbs and isinstance(verbs[-1], OnTables) for verbs in chains):
            raise ValueError(
                "aggregate and map_tables must follow read, map_tables, aggregate, or a join of tables. So filter and "
                "convert rows in map_tables instead of filter or map, and name the column of a join with join(on=...)"
            )
        if not is_join:
            return self._with(verb)
        from tasksprint.executor.collection.table_join import TableJoin

        return replace(self, _stages=((TableJoin(), (verb,)),))

    def aggregate(self, keys: str | Sequence[str] = (), /, **results: tuple[str | None, str]) -> Collection:
        """Compute sums, counts, minimums, maximums and means for each key, like SQL's `GROUP BY`. This needs pyarrow.

        It can follow whatever `map_tables` can follow. Null values are ignored, and null keys form a group.

        Parameters:
            keys: The name of the key column, or a list of names. Without any, the result is one row of totals.
            **results: For each column of the result, a column of the input and one of `"sum"`, `"count"`, `"min"`,
                `"max"` and `"mean"`, as in `total=("cents", "sum")`. `(None, "count")` counts rows.

        Returns:
            A collection of tables, like that of `map_tables`, with one row for each key, in no particular order.

        Raises:
            ValueError: An argument is invalid, or the collection has no tables at this point.
        """
        from tasksprint.executor.collection.aggregate import Aggregate, declared_in

        names = column_names(keys)
        if names is None or not (names or results) or results.keys() & names:
            raise ValueError(f"aggregate needs the names of key columns, which no result may have, not {keys!r:.200}")
        for name, each in results.items():
            is_pair = isinstance(each, tuple | list) and len(each) == 2 and each[1] in AGGREGATES
            if not is_pair or not (type(each[0]) is str or tuple(each) == (None, "count")):
                raise ValueError(f"{name} must be a column and one of {', '.join(AGGREGATES)}, not {each!r:.200}")
        needed = [*names, *(column for column, _ in results.values() if column is not None)]
        is_first = not (self._stages or any(verbs for _, verbs in self._sides) or "columns" in self._options)
        tables = self.map_tables(unchanged, needed if is_first and needed else None)
        described = tuple((name, *each) for name, each in results.items())
        gathering = Aggregate(names, described, declared_in(tables._reading))
        return tables._gathered(gathering)._with(OnTables(unchanged))

    def reduce_by_key(self, function: Callable[[Any, Any], Any]) -> Collection:
        """Merge the values of `(key, value)` pairs that have the same key. Each task merges its own pairs first.

        Parameters:
            function: Takes two values in input order and returns one. It must be associative, like `operator.add`.

        Returns:
            A collection with one `(key, value)` pair for each key, in no particular order.
        """
        return self._gathered(ReduceByKey(function, self._ends_in_tables()))

    def count_by(self, key: Callable[[Any], Any] | None = None) -> Collection:
        """Count the items that have the same key. Each task counts its own items first.

        Parameters:
            key: Takes an item and returns its key. By default the item is its own key.

        Returns:
            A collection of `(key, count)` pairs, in no particular order.

        Raises:
            TypeError: `key` is not a function.
        """
        if key is not None and not callable(key):
            raise TypeError(f"count_by takes a function, such as lambda row: row[{key!r}]")
        return self.map(partial(counted, key)).reduce_by_key(operator.add)

    def group(self, key: Callable[[Any], Any]) -> Collection:
        """Group the items by key. The items of each group must fit into memory.

        Parameters:
            key: Takes an item and returns its key.

        Returns:
            A collection of `(key, [items])` pairs, in no particular order.
        """
        return self._gathered(Group(key))

    def join(self, other: Collection, *, on: str | Sequence[str] | None = None) -> Collection:
        """Compute the inner join of two collections of `(key, value)` pairs, or with `on`, of tables.

        Parameters:
            other: The right side of the join. Each side is read with its own options.
            on: The name of a column that both sides have, or a list of names. Each side must come directly from `read`
                or `map_tables`. This needs pyarrow. Tables need it unless their first columns have the same name.

        Returns:
            A collection with `(key, (value, other_value))` for each combination of pairs that have the same key. With
            `on`, a collection of tables, like that of `map_tables`, with the columns of both sides.

        Raises:
            ValueError: Either side has already used an operation that needs a shuffle, such as `group` or `join`, or
                `on` is invalid.
        """
        if self._stages or other._stages:
            raise ValueError(
                "join must come before group, sort, top and other joins: write that side to files, and read it again. "
                "The same holds for reduce_by_key and count_by"
            )
        if on is not None:
            return self._join_on(other, on)
        sides = self._sides + tuple((1, verbs) for _, verbs in other._sides)
        both = replace(self, _options=other._options | self._options, _paths=self._paths + other._paths, _sides=sides)
        return replace(both, _reading=self._reading + other._reading)._gathered(Join())

    def sort(self, key: Callable[[Any], Any] | None = None) -> Collection:
        """Sort the items in ascending order. Like `sorted`, the sort is stable.

        Parameters:
            key: Takes an item and returns the value to sort by. By default the items themselves are compared.

        Returns:
            A sorted collection.
        """
        return self._gathered(Sort(key))

    def top(self, count: int, key: Callable[[Any], Any] | None = None) -> Collection:
        """Select the largest items.

        Parameters:
            count: The number of items to keep.
            key: Takes an item and returns the value to compare. By default the items themselves are compared.

        Returns:
            A collection of at most `count` items, in descending order.
        """
        return self._gathered(Top(count, key))

    def write(self, folder: str | os.PathLike[str], **options: Any) -> list[Path]:
        """Compute the collection and write it to files, one per partition.

        A name such as `out.csv` or `out.parquet` selects the format. By default a pair is written as `key TAB value`,
        and any other item as a line.

        Parameters:
            folder: The output directory to create.
            **options: The options of `Executor.mapreduce`, such as `output_format`.

        Returns:
            The paths of the output files.

        Raises:
            MapReduceFailed: The job failed, for example because a function raised an exception.
            Exception: Any other exception that `Executor.mapreduce` documents.
        """
        form = (self._options | options).get("output_format") or output_format_of(os.fspath(folder))
        return self._run(written, form, output=folder, **options)

    def __iter__(self) -> Iterator[Any]:
        """Compute the collection and return an iterator over its items. This raises the same errors as `write`."""
        return (pickle.loads(value) for _, value in self._run(returned))

    def _join_on(self, other: Collection, on: object) -> Collection:
        from tasksprint.executor.collection.table_join import TableJoin

        if not (names := column_names(on)):
            raise ValueError(f"on must be the name of a column or a list of names, not {on!r:.200}")
        if any(verbs and not isinstance(verbs[-1], OnTables) for _, verbs in self._sides + other._sides):
            raise ValueError("both sides of a join with on= must come directly from read or map_tables")
        both = self.map_tables(unchanged).join(other.map_tables(unchanged))
        return replace(both, _stages=((TableJoin(names), (OnTables(unchanged),)),))

    def _ends_in_tables(self) -> bool:
        verbs = self._stages[-1][1] if self._stages else self._sides[0][1] if self._sides else ()
        return bool(verbs) and isinstance(verbs[-1], OnTables)

    def _with(self, verb: Verb) -> Collection:
        if self._stages:
            *before, (gathering, verbs) = self._stages
            return replace(self, _stages=(*before, (gathering, (*verbs, verb))))
        return replace(self, _sides=tuple((side, (*verbs, verb)) for side, verbs in self._sides))

    def _gathered(self, gathering: Gathering) -> Collection:
        return replace(self, _stages=(*self._stages, (gathering, ())))

    def _run(self, end: Callable[[Items, int], Records], form: str = "", /, **options: Any) -> list[Any]:
        """Run the job. Each stage emits the records for the next shuffle, and `end` makes the last stage's records.

        `form` is the format of the output files, if there are any.
        """
        following = [*(gathering.records for gathering, _ in self._stages), end]
        gatherings = [*(gathering for gathering, _ in self._stages), None]
        has_total = any(getattr(each, "keys", None) == () for each in gatherings)
        # Even without rows, Parquet and CSV files have columns, and a total has a value.
        outlines = form == "parquet" or has_total or (form == "csv" and self._ends_in_tables())
        stages = [SimpleNamespace()] if not self._stages else []
        for number, (gathering, verbs) in enumerate(self._stages, 1):
            more = {name: getattr(gathering, name) for name in ("combine", "sort_outputs") if hasattr(gathering, name)}
            more |= {f"_tasksprint_{it}": getattr(gathering, it) for it in FOR_TOTAL_ROWS if hasattr(gathering, it)}
            reduce = partial(
                reduced, gathering, linked(verbs, gatherings[number], number, form, outlines), following[number]
            )
            stages.append(SimpleNamespace(reduce=reduce, **more))
        chains = [(side, linked(verbs, gatherings[0], 0, form, outlines)) for side, verbs in self._sides]
        stages[0].map = partial(mapped, chains, following[0])
        sides = [(side, reading) for (side, _), reading in zip(self._sides, self._reading, strict=False)]
        if all(getattr(gathering, "keeps_items", False) for gathering, _ in self._stages):
            options["total_row"] = options.get("total_row") or "keep"
        return self._mapreduce(self._paths, stages=stages, sides=sides, **self._options | options)
