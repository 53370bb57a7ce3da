"""Collects the script's globals that a call needs into a table of pickled definitions.

`worker.caller_code.script` loads the table in the worker process.
"""

from __future__ import annotations

import sys
import threading
import weakref
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pickle import PicklingError
from types import FunctionType, ModuleType
from typing import Any

import xxhash
from cloudpickle import cloudpickle as internals

from tasksprint.executor.caller_code.imported_code import functions_of
from tasksprint.executor.pickling import bytecode, pickles
from tasksprint.executor.pickling.pickles import Owner, Pickled, are_same, pickled, plain, travelling
from tasksprint.worker.caller_code import script
from tasksprint.worker.pickling import blobs, by_value

# The size limit for an optional global. A global is optional if the call's code does not name it, but may look it up
# dynamically, for example with `globals()` or `eval`.
OPTIONAL_BYTES = 16 << 20
TABLES_KEPT = 64
_SET_BY_NODE = frozenset(["__builtins__", "__file__", "__loader__", "__name__", "__package__", "__spec__"])
_OF_IPYTHON = frozenset(["In", "Out", "exit", "get_ipython", "open", "quit"])


@dataclass(slots=True, eq=False)
class _Global:
    """The pickled definition of one global, and the state that detects changes to it."""

    digest: bytes  # The digest of the pickled value.
    pickled: Pickled
    identity: int  # The `id()` of the global's value.
    # The objects from which the pickle was made. The pickle can be reused as long as the value still consists of these
    # same objects. If this is None, the value must be pickled again to detect changes.
    stamp: tuple[Any, ...] | None
    # The other globals that this value contains, as a map from their names to the `id()` of their values.
    aliases: dict[str, int]
    # A counter that is incremented when the name is bound to another object. The workers then reload the global, even
    # if the new value equals the old one.
    binding: int = 0
    class_ref: weakref.ref[type] | None = None  # The value, if it is a class.


@dataclass(slots=True)
class GlobalsTable:
    """The definitions of the globals that a call may use."""

    pickled: Pickled | None = None
    digest: str = ""
    classes: set[str] = field(default_factory=set)
    blob: str | int = ""


# Globals, by name, whose pickled definitions have already been checked against the script's current values.
Checked = dict[str, _Global]
_EMPTY = GlobalsTable()
_DELETED = _Global(b"", Pickled(b"", []), 0, None, {})


class ScriptGlobals:
    """Tracks the script's globals, and builds a table of those that each call can reach."""

    def __init__(self, owner: Owner) -> None:
        self._owner = owner
        self._lock = threading.RLock()
        self._globals: dict[str, _Global] = {}
        self._tables: dict[tuple[frozenset[str], frozenset[str]], GlobalsTable] = {}
        # The globals that failed to pickle or were too large, but that no call names directly. Maps each name to the
        # `id()` of its value.
        self._unsendable: dict[str, int] = {}
        self._set_by_initializer: set[str] = set()
        self._class_versions: dict[str, tuple[weakref.ref[type], int]] = {}

    def table(
        self, needs: Sequence[Pickled], checked: Checked | None = None, *, initializes: bool = False
    ) -> GlobalsTable:
        """Return the table of all globals that the pickles can reach. Raise PicklingError if one cannot be pickled.

        Calls that share `checked` get the values that the globals had when the first of these calls was submitted.
        """
        roots = {name for each in needs for name in each.names}
        if not roots:
            return _EMPTY
        checked = {} if checked is None else checked
        with self._lock:
            needed, failures = self._reach(roots, checked)
            if initializes:
                for each in (*needs, *(found.pickled for found in needed.values())):
                    self._set_by_initializer |= each.assigned
            # An unpicklable global, such as a connection, is not an error if the initializer assigns it in the worker.
            for name in sorted(failures.keys() - self._set_by_initializer):
                raise failures[name]
            wildcards = roots.union(*(found.pickled.names for found in needed.values()))
            optional = self._optional(wildcards, checked)
            return self._table(needed, {name: found for name, found in optional.items() if name not in needed})

    def _table(self, needed: Checked, optional: Checked) -> GlobalsTable:
        everything = {**needed, **optional}
        key = (frozenset(needed), frozenset(optional))
        is_current = all(self._globals[name] is found for name, found in everything.items())
        if is_current and key in self._tables:
            return self._tables[key]
        if not everything:
            return _EMPTY
        order = {name: place for place, name in enumerate(list(_namespace()))}
        everything = dict(sorted(everything.items(), key=lambda item: order.get(item[0], -1)))
        made = plain({
            name: script.Definition(b"%b%d" % (found.digest, found.binding), _blob(found), name in optional)
            for name, found in everything.items()
        })  # fmt: skip
        digest = xxhash.xxh3_128()
        for name, found in sorted(everything.items()):
            made.given |= found.pickled.given
            made.modules |= found.pickled.modules
            made.maps_files |= found.pickled.maps_files
            digest.update(name.encode() + found.digest)
        classes = {name for name, found in needed.items() if found.class_ref is not None}
        table = GlobalsTable(made, digest.hexdigest(), classes, travelling(made, self._owner).blob)
        if is_current:
            if len(self._tables) >= TABLES_KEPT:
                self._tables.clear()
            self._tables[key] = table
        return table

    def _reach(
        self, roots: Iterable[str], checked: Checked, *, is_optional: bool = False
    ) -> tuple[Checked, dict[str, PicklingError]]:
        """Return the globals reachable from `roots`, and the errors for those that cannot be pickled."""
        namespace = _namespace()
        found: Checked = {}
        failures: dict[str, PicklingError] = {}
        waiting = list(roots)
        while waiting:
            name = waiting.pop()
            if name in found or name in failures or name in _SET_BY_NODE:
                continue
            if name not in namespace and name not in checked:
                if name in self._globals and name not in self._set_by_initializer:
                    found[name] = self._replace(name, _DELETED)
                continue
            try:
                found[name] = checked[name] = checked.get(name) or self._check(name, (), is_optional=is_optional)
            except PicklingError as error:
                failures[name] = error
            else:
                waiting += found[name].pickled.names
        return found, failures

    def _optional(self, wildcards: set[str], checked: Checked) -> Checked:
        """Return the globals that the call may look up dynamically (as with `eval`), if they can be sent."""
        found: Checked = {}
        if bytecode.ANY_GLOBAL not in wildcards and bytecode.ANY_CLASS not in wildcards:
            return found
        is_notebook = "get_ipython" in _namespace()
        for name, value in list(_namespace().items()):
            is_wanted = bytecode.ANY_GLOBAL in wildcards or isinstance(value, type)
            if not is_wanted or self._unsendable.get(name) == id(value) or name.startswith("__"):
                continue
            if is_notebook and (name.startswith("_") or name in _OF_IPYTHON):
                continue
            reached, failures = self._reach([name], checked, is_optional=True)
            if failures:
                self._unsendable[name] = id(value)
            else:
                found |= reached
        return found

    def _check(self, name: str, containers: tuple[str, ...], *, is_optional: bool = False) -> _Global:
        """Return the definition of a global, creating a new one if the value has changed."""
        namespace = _namespace()
        value, known = namespace[name], self._globals.get(name)
        stamp = _stamp(value)
        if known is not None and known.identity == id(value):
            if is_optional and not isinstance(value, script.NAMED):
                # The call does not name this global, and only might look it up dynamically. Assume that it is
                # unchanged, because pickling all of the script's data for each call would be too slow.
                return known
            if stamp is not None and known.stamp is not None and are_same(stamp, known.stamp):
                return known
        made = self._pickled(name, value)
        size = len(made.data) + sum(buffer.nbytes for buffer in made.buffers)
        if is_optional and (made.given or size > OPTIONAL_BYTES):
            raise PicklingError(
                f"the optional global {name!r} is too large to send, or refers to a future or uploaded data"
            )
        digest = made.digest()
        binding = known.binding + (known.identity != id(value)) if known else 0
        if known and known.digest == digest and all(id(namespace.get(n)) == it for n, it in known.aliases.items()):
            if binding == known.binding or type(value) in blobs.SIMPLE:
                known.identity, known.stamp = id(value), stamp
                return known
            return self._replace(name, replace(known, identity=id(value), stamp=stamp, binding=binding))
        aliases: dict[str, int] = {}
        if stamp is None:
            made = self._with_aliases(name, value, (*containers, name), aliases) or made
        made = travelling(made, self._owner)
        ref = weakref.ref(value) if isinstance(value, type) else None
        return self._replace(name, _Global(digest, made, id(value), stamp, aliases, binding, ref))

    def _replace(self, name: str, found: _Global) -> _Global:
        if self._globals.get(name) is not found:
            self._globals[name] = found
            self._tables.clear()
        return found

    def _with_aliases(
        self, name: str, value: Any, containers: tuple[str, ...], aliases: dict[str, int]
    ) -> Pickled | None:
        """Pickle a global so that any other globals that it contains are stored as references to their names.

        The contained globals thus keep their identity in the worker. Return None if the value cannot contain other
        globals. `containers` are the globals currently being pickled. They are not referenced by name, because a node
        could not load a cycle of references.
        """
        namespace = _namespace()
        candidates: dict[int, str] = {}
        for other in sorted(_names_in_code() & namespace.keys() - _SET_BY_NODE):
            if _stamp(namespace[other]) is None and not isinstance(namespace[other], (*script.NAMED, tuple)):
                candidates.setdefault(id(namespace[other]), other)
        if candidates.get(id(value)) in containers:
            del candidates[id(value)]
        if not candidates and not isinstance(value, type):
            return None

        def alias(each: Any) -> str | None:
            other = candidates.get(id(each))
            if other is None or other in containers:
                return None
            if other not in aliases and not isinstance(value, script.NAMED):
                self._check(other, containers)
                if not set(containers).isdisjoint(self._contained(other)):
                    return None
            aliases[other] = id(each)
            return other

        made = self._pickled(name, value, alias)
        made.names |= aliases.keys()
        return made

    def _contained(self, name: str) -> Iterator[str]:
        """Yield the names of the globals that a worker must load completely before it can load the global `name`."""
        if not isinstance(_namespace().get(name), script.NAMED):
            for other in self._globals[name].aliases:
                yield other
                yield from self._contained(other)

    def _pickled(self, name: str, value: Any, alias: Any = None) -> Pickled:
        version = 0
        if isinstance(value, type):
            if name not in self._class_versions or self._class_versions[name][0]() is not value:
                self._class_versions[name] = (weakref.ref(value), self._class_versions.get(name, (0, 0))[1] + 1)
            version = self._class_versions[name][1]
        kind = _DefinitionPickler if alias is None else _AliasPickler
        pickler = partial(kind, root=(name, value), version=version, alias=alias)
        what = f"the global {name!r} of the script, of type {type(value).__name__},"
        return pickled(value, self._owner, lambda: what, pickler=pickler)


class _DefinitionPickler(pickles.Pickler):
    """Pickles one global by value. The script's other functions and classes are pickled as references."""

    def __init__(self, *arguments: Any, root: tuple[str, Any], version: int, alias: Any) -> None:
        """Pickle the global `root`. `version` distinguishes a class from earlier ones of the same name."""
        self._alias = alias
        super().__init__(*arguments)
        self._root, self._version = root, version

    def reducer_override(self, value: Any) -> Any:
        reduced = by_value.reduce_lock(value)
        return super().reducer_override(value) if reduced is NotImplemented else reduced

    def reduce_named(self, value: Any, name: str) -> Any:
        top, _, inner = name.partition(".")
        if top != self._root[0] and (not inner or isinstance(value, type)):
            self._pickled.names.add(top)
            return script.lookup, (name,)
        if isinstance(value, type):
            return self.reduce_class(value) if inner else self._root_class(value, name)
        if not isinstance(value, FunctionType):
            return by_value.reduce_cached(value)
        make, arguments, *rest = reduced = self.reduce_function(value)
        if inner or make is not internals._make_function:
            return reduced
        return script.define_function, (name, *arguments), *rest

    def _root_class(self, value: type, name: str) -> Any:
        state = by_value.class_state(value)
        attributes = {key: (self._digest(each), each) for key, each in state.items()}
        arguments = (name, self._version, *by_value.skeleton_of(value))
        return script.define_class, arguments, attributes, None, None, script.update_class

    def _digest(self, attribute: Any) -> bytes:
        """Return an empty digest for a class attribute.

        No digest is needed, because this pickler's output only serves to detect changes and is never sent to a worker.
        """
        return b""

    def _sentinel(self, value: object) -> Any:
        # A sentinel (a unique marker such as `MISSING = object()`) inside a global needs no special case. It is pickled
        # like any other global that another global contains.
        return NotImplemented


class _AliasPickler(_DefinitionPickler):
    """Pickles the definition of a global that is actually sent to the workers.

    It is slower than its base class, because it checks whether each object is the value of another global.
    """

    def persistent_id(self, value: Any) -> str | None:
        return self._alias(value)  # type: ignore[no-any-return]

    def _digest(self, attribute: Any) -> bytes:
        """Return the digest of a class attribute.

        A node uses the digests to update only the attributes that have changed. Attributes that the initializer has set
        in the node are thus preserved.
        """
        pickler = partial(_DefinitionPickler, root=("", None), version=0, alias=None)
        return pickled(attribute, self._owner, str, pickler=pickler).digest()


def redefined_classes(names: Iterable[str], checked: Checked) -> list[str]:
    """Return those of the globals that were a class when they were checked, and are another object now."""
    refs = {name: checked[name].class_ref for name in names if name in checked}
    return sorted(name for name, ref in refs.items() if ref is not None and ref() is not _namespace().get(name))


def _namespace() -> dict[str, Any]:
    return vars(sys.modules["__main__"])


def _names_in_code() -> set[str]:
    """Return the globals that the script's functions and methods use."""
    return {name for each in functions_of(sys.modules["__main__"]) for name in bytecode.globals_used(each.__code__)}


def _stamp(value: Any) -> tuple[Any, ...] | None:
    """Return the objects from which the pickle of `value` is made.

    As long as a later call returns these same objects, the pickle is unchanged. Return None if the value can change in
    place, so that only pickling it again reveals a change.
    """
    if type(value) in blobs.SIMPLE or isinstance(value, ModuleType):
        return (value,)
    if type(value) is FunctionType and value.__globals__ is _namespace():
        return pickles.unchanging(value, shares_globals=True)
    return None


def _blob(found: _Global) -> bytes | int | None:
    if found is _DELETED:
        return None
    return found.pickled.data if found.pickled.shared is None else found.pickled.shared.number
