"""The form in which the state of modules travels: a graph with one numbered `Record` for each object.

A pickle can only make a copy. A worker, however, has imported the module itself, and must change the objects that it
already has. So each record says where its object is found (`parent` and `step`), and what its *fields* contain. An
object that cannot be read field by field, such as an array, is a *leaf*, and is compared through its pickle.

`mirror.modules.module_objects` writes the records, and `module_state` applies them. Records are part of stored
calls, so their format must not change.
"""

import marshal
import pickle
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from types import FunctionType, ModuleType
from typing import Any, NamedTuple

from xxhash import xxh3_64_intdigest

from tasksprint.mirror import differences
from tasksprint.mirror.modules.array_memory import Placement
from tasksprint.mirror.modules.cached_functions import Contents
from tasksprint.pickling import layout, trial_copies
from tasksprint.pickling.layout import Route, Step

# The kinds of record. The comments say what `Record.content` holds.
ROOT = 0  # The namespace of a module, or of a library's class. As for NAMED.
MODULE = 1  # A reference to a module. Its name.
NAMED = 2  # A class, or a function of a library. Its module and its qualified name.
SCRIPT = 3  # A function or class of the script. Its qualified name.
FUNCTION = 4  # The module with its globals, and its stored code, or None if a `def` of that module has it.
OBJECT = 5  # An instance, dict, list or closure cell. The number of its class, or None if it cannot be rebuilt.
TUPLE = 6  # A tuple, or a frozendict if the signature says so. None.
LEAF = (
    7  # The digest of its pickle, and the pickle, or the number of its upload, or None if a MapReduce job has no room.
)
OPAQUE = 8  # An object that cannot be pickled. The reason. It is not whole if the script may have changed it.

# The value of a field is an atom, or a list with the number of a record, or this marker for a field to be left alone.
KEEP = [-1]
# A module or class that has this field lists all its names. Release 0.4 omits the private ones that are left alone.
LISTS_ALL = "__doc__"
protocol = 5  # That of the pickles in fingerprints. Legacy: a worker sets it for the script of an earlier release.
ANY = ""  # The signature for which any object can stand.
FROZEN_DICT = "builtins.frozendict"
_DICTS = ("builtins.dict", FROZEN_DICT, "collections.OrderedDict", "collections.defaultdict")
_Report = tuple[int, Step | None, str, Callable[[], bool]]


class Record(NamedTuple):
    kind: int
    signature: str  # A worker's object can stand for this one only if it has the same `signature`.
    parent: int  # The number of the object in which this one was first found, or -1.
    step: Step
    content: Any
    fields: dict[Step, Any]
    is_whole: bool = True  # Whether the object has no other fields, or a leaf's pickle is taken to show all changes.
    is_internal: bool = False  # Whether it is part of a library's object, and so of no concern to the user.


def is_same_record(one: Record, other: Record) -> bool:
    if one is other or (one.kind, one.content) != (other.kind, other.content):
        return one is other
    with suppress(ValueError):  # This is much faster, but the name of an attribute may have any type.
        if marshal.dumps(one.fields, 2) == marshal.dumps(other.fields, 2):
            return True
    return layout.is_same_atom(list(one.fields.items()), list(other.fields.items()))


def with_own_nans(record: Record, own: Mapping[Step, Any]) -> Record:
    """Give a record the worker's version of each key that has a NaN in it, since such a key does not equal its copy."""
    # Version 2 of marshal writes no references, so the bytes of a key depend only on its value.
    keys = {marshal.dumps(it, 2): it for it in own.keys() - record.fields.keys() if type(it) is tuple}
    steps = (keys.pop(marshal.dumps(it, 2), it) if type(it) is tuple else it for it in record.fields)
    return record._replace(fields=dict(zip(steps, record.fields.values(), strict=True))) if keys else record


def is_own_method(kind: type, name: str, value: Any) -> bool:
    """Return whether a value is a special method or a descriptor, and has a function from its class's module.

    If the initializer assigns such a method, the script's version must not replace it.
    """
    functions = layout.functions_in(value).values() or [value] * name.endswith("__")
    return any(type(each) is FunctionType and each.__globals__.get("__name__") == kind.__module__ for each in functions)


def fingerprint(value: Any, visit: Callable[[Any], None] = lambda _: None) -> int:
    """Return a hash of an atom or a leaf, or of the type of an object whose fields are compared one by one.

    `visit` is called with the parts of a leaf.
    """
    kind = type(value)
    if layout.is_atom(value):
        return xxh3_64_intdigest(pickle.dumps(value, protocol) if kind is int else ascii(value).encode())
    if value is layout.MISSING:
        return 0
    if kind is Record:  # It stands for an object of the script that has not been built.
        return xxh3_64_intdigest(value.content[0] if value.kind == LEAF else value.signature.encode())
    if kind is partial:
        return fingerprint(tuple(map(fingerprint, [value.func, *value.args, *value.keywords.values()])))
    if functions := layout.functions_in(value):
        return fingerprint(tuple(map(fingerprint, functions.values())))
    is_named = issubclass(kind, ModuleType) or callable(value)
    is_leaf = not is_named and kind not in layout.FROZEN and (not layout.is_open(kind) or layout.has_own_pickling(kind))
    digest = trial_copies.digest(value, visit) if is_leaf or layout.is_long(value) else b""
    return xxh3_64_intdigest(digest or layout.signature(value).encode())


class Intent(NamedTuple):
    """What the script's own code does."""

    written: frozenset[str] = frozenset()  # The attributes and keys that it assigns.
    mentioned: frozenset[str] = frozenset()
    # Legacy: the stored calls of releases 0.4 to 0.6 have these four fields.
    qualified: object = None
    in_functions: object = None
    passed: object = None
    taken: object = None


class Snapshot(NamedTuple):
    """The state of the script's modules when a call first needed them. This is part of stored calls."""

    records: Mapping[int, Record]
    intent: Intent


class Hints(NamedTuple):
    """Further evidence from the script. It follows the snapshot as a dict."""

    # The environment variables that it assigns, and whose present values are in its code or on its command line. This
    # is empty if the cluster is not local, because such workers need the imports to set them.
    variables: frozenset[str] = frozenset()
    settings: Collection[str] = ()  # The keys of `settings.changed()`.
    rows: Mapping[int, int] = {}  # The size of the databases in memory that each object holds, unless they are empty.
    contents: Mapping[int, int] = {}  # A hash of each of them.
    changed_rows: Mapping[int, int] = {}  # For those that the hash covers only in part, the number of changes.
    enum_values: Mapping[int, int] = {}  # A hash of the plain value of each member of an enum, which cannot be set.
    files: Mapping[int, str] = {}  # The path of each open file and SQLite database.
    set_up_early: Collection[int] = ()  # The objects without a pickle that it changes only outside its guard.
    hashing: Collection[str] = ()  # The modules whose import calls `hash` or `id`, unless that is the same in a worker.
    initialized: Collection[Any] = ()  # The names that the initializer's functions assign.
    flags: Mapping[str, Collection[Any]] = {}  # For each module, those of them that they test too.
    # The fields that are set by functions whose other effects cannot be copied. Each has the text of the difference
    # that a copy of it would cause, or "" if the initializer runs that function.
    setup_flags: Mapping[Step, str] = {}
    repeated_in: Collection[str] = ()  # The modules with a setup that the initializer repeats.
    caches: Mapping[int, Contents] = {}  # The user's cached functions that it may have cleared or changed.
    # If the user's code lists subclasses, the module and the name of each class, and of its subclasses.
    subclasses: Mapping[tuple[str, str], Sequence[tuple[str, str]]] = {}
    # Its classes that have a metaclass or `__init_subclass__` from a user module, and are older than all records.
    early_classes: Collection[str] = ()
    receivers: Mapping[int, Collection[str]] = {}  # The names of the functions that are connected to each signal.
    imports_late: bool = True  # Whether its own code may import a user module after the workers have started.
    # The parts of libraries that it has configured, each with the function that it has called and its `outline`.
    configured: Mapping[Route, tuple[str, dict[int, int]]] = {}
    virtual_subclasses: Sequence[tuple[Route, Route]] = ()  # A library's abstract class, and one registered with it.
    orders: Mapping[int, list[int]] = {}  # The labels of some containers' items. See `item_order`.
    joined: Mapping[int, list[int]] = {}  # The leaves that share items, by the leaf that has the contents of them all.
    # The objects that it may have put in place of others. Each has no other holder, or is in this cache with this key.
    rebound: Mapping[int, tuple[Route, Any] | None] = {}
    unshared: Collection[int] = ()  # Their parts that have no other holder.
    arrays: Mapping[int, tuple[Any, ...]] = {}  # The fields of each array's `Placement`.
    written_maps: Mapping[int, bytes] = {}  # The digest of each `numpy.memmap` into which it may have written.
    connections: Mapping[int, Sequence[tuple[str, int]]] = {}  # The settings of each. See `mirror.connections`.
    first_uses: Collection[tuple[str, Step]] = ()  # The fields that a module sets on first use, each after its name.


class Records:
    """The current version of each record, by its number."""

    def __init__(self) -> None:
        self.snapshot, self.hints = Snapshot({}, Intent()), Hints()
        self.changes: Mapping[int, Record] = {}
        self.roots: dict[str, list[int]] = {}  # The records of each module's namespace, or of its parts.
        self.is_foreign = False  # Whether another version of Python has made the records.
        self.is_muted = False
        self._postponed: list[_Report] | None = None

    def __getitem__(self, number: int) -> Record:
        return self.changes.get(number) or self.snapshot.records[number]

    def extend(self, snapshot: Snapshot, hints: Hints) -> list[int]:
        """Take a snapshot, which may be older than the last one. Return its new records, parents before children."""
        known, records, self.hints = self.snapshot.records, snapshot.records, hints
        self.snapshot = snapshot._replace(records={**records, **known})
        new = sorted(records.keys() - known.keys())
        for number in new:
            if records[number].kind == ROOT:
                self.roots.setdefault(records[number].content[0], []).append(number)
        return new

    def part(self, number: int, step: Step) -> int | None:
        """Return the record to which a field refers, or None if it holds anything else."""
        item = self[number].fields.get(step)
        return item[0] if type(item) is list and item != KEEP else None

    def placement(self, number: int) -> Placement | None:
        return Placement(*self.hints.arrays[number]) if number in self.hints.arrays else None

    def path(self, number: int) -> tuple[int, list[Step]]:
        """Return the object from which a record was first reached, which is usually a module, and the steps."""
        steps = []
        while (record := self[number]).parent >= 0:
            number = record.parent
            steps.append(record.step)
        return number, steps[::-1]

    def route_of(self, number: int) -> Route:
        """Like `path`, but start with the name of the module, or ""."""
        root, steps = self.path(number)
        return self[root].content[0] if self[root].kind == ROOT else "", *steps

    def report(self, number: int, step: Step | None, reason: str, is_settled: Callable[[], bool] = bool) -> None:
        """Note that an object, or one of its fields, stays different."""
        if self.is_muted or self[number].is_internal:
            return
        if self._postponed is not None:
            self._postponed.append((number, step, reason, is_settled))
            return
        text = differences.of_object(self.describe(number, step), reason)
        differences.note(text, str(self.route_of(number)[0]), is_settled)

    @contextmanager
    def postponing(self) -> Iterator[list[_Report]]:
        """Collect the arguments of `report` in the block, instead of noting them."""
        outer, self._postponed = self._postponed, []
        try:
            yield self._postponed
        finally:
            self._postponed = outer

    def describe(self, number: int, step: Step | None = None) -> str:
        """Return an expression for an object, or for one of its fields."""
        text = "" if step is None else self._step_text(number, step)
        while (record := self[number]).parent >= 0:
            number, text = record.parent, self._step_text(record.parent, record.step) + text
        return (".".join(filter(None, record.content)) if record.kind == ROOT else f"<{record.signature}>") + text

    def _step_text(self, number: int, step: Step) -> str:
        if type(step) is not int or self[number].signature not in _DICTS:
            return layout.step_text(step)
        key = self.part(number, step - step % 2)  # Keys have even steps, and values odd ones.
        if key is not None and self[key].kind == NAMED:
            return f"[{self[key].content[1]}]"
        return f"[<key number {step // 2 + 1}>]"

    def data_among(self, module: str, names: frozenset[str]) -> set[Step]:
        """Return those of the names that are globals of a user module, and are not functions, classes or modules."""
        root = self.roots.get(module, [-1])[0]
        parts = {step: self.part(root, step) for step in self[root].fields if step in names} if root >= 0 else {}
        return {step for step, part in parts.items() if part is None or self[part].kind >= OBJECT}
