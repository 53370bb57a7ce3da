"""The caller's script in a worker process: one `__main__` module that all calls share, as in a process pool.

Each call comes with a *table* of the script's globals that it can reach. Each global is pickled separately as a
*definition*, with a digest of its contents. A global is loaded only when its digest differs from the one that was
loaded before, so whatever the initializer or an earlier call has done to it stays until the caller changes it.
Arguments and results then refer to the script's functions and classes by name, as plain `pickle` does. The script
itself runs only if a copy fails (`script_import`). `executor.caller_code.script_globals` builds the tables.
"""

from __future__ import annotations

import gc
import io
import pickle
import sys
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, suppress
from functools import partial, reduce
from types import CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

from tasksprint.worker.caller_code import script_import
from tasksprint.worker.caller_code.held_globals import HeldGlobals, Pair
from tasksprint.worker.caller_code.script_import import SOURCE, Source, TakenGlobal
from tasksprint.worker.pickling import blobs, by_value, exceptions, given, layout, notices, unpickling, unsendable
from tasksprint.worker.pickling.shared_memory import WATCHED, WatchedCopies
from tasksprint.worker.pickling.unsendable import Unsendable

# The maximum size of the copy of a function or class that is attached to a result, in case the script that reads the
# result does not define it.
FALLBACK_BYTES = 1 << 20
CHANGES = "$changes"  # The entry of a table that holds the script's changes to modules, instead of a global.


class Definition(NamedTuple):
    """One pickled global of the caller's script."""

    digest: bytes
    # The pickle, or the number of the input that holds it. None if the caller has deleted the global.
    blob: bytes | int | None
    # True if no code refers to the global by name, so that a failure to load it is ignored.
    is_optional: bool = False
    is_partial: bool = False  # True if some parts are placeholders, without which it may not load.


class _NotImported(Exception):
    """A global cannot be taken from an import of the script."""


class Script:
    """The worker's replica of the caller's `__main__` module."""

    def __init__(
        self,
        open_input: Callable[[int], tuple[Any, blobs.Buffers]],
        module_object: Callable[[int], Any],
        undoing: Callable[[], AbstractContextManager[None]],
    ) -> None:
        """Create an empty module.

        `open_input` returns the pickle and the buffers of an input of the current call. `module_object` returns the
        object of a module that has this number. `undoing` takes back what an import of the script does to the process.
        """
        self.module = ModuleType("__main__")
        self._open_input, self._module_object, self._undoing = open_input, module_object, undoing
        self._table: Mapping[str, Definition] = {}
        self._loaded: dict[str, tuple[bytes, Any]] = {}  # The globals loaded so far: name → (digest, value).
        self._parts: dict[str, dict[int, Any]] = {}  # The objects in each global that others may refer to.
        self._borrowers: dict[str, set[str]] = {}  # For each global, those that refer to it or to its parts.
        # The script's classes: name → (version, class, digest of each attribute).
        self._classes: dict[str, tuple[int, type, dict[str, bytes]]] = {}
        self._fallbacks: dict[str, bytes] = {}
        self.is_frozen = False  # Whether a global that has been loaded is never replaced, as in an actor's process.
        self._imported: dict[str, Any] | None = None  # The globals that an import of the script has created.
        self._taken: dict[str, TakenGlobal] = {}  # Those of them that have been used instead of copies.
        self._originals: dict[int, tuple[Unsendable, Any]] = {}  # What each placeholder stands for, by its `id`.
        self._held = HeldGlobals()
        self.watched = WatchedCopies()
        self._depth = 0  # The number of definitions that are being loaded.
        self._lock = threading.RLock()

    def offer(self, table: Mapping[str, Definition]) -> None:
        """Make `table` the source of the globals that pickles refer to."""
        if self.is_frozen:
            kept = table.keys() & self._loaded.keys()
            table = {**table, **{name: table[name]._replace(digest=self._loaded[name][0]) for name in kept}}
        self._table = table
        outdated = [name for name in table if name in self._loaded and not self._is_loaded(name)]
        for name in outdated:
            self._loaded.pop(name, None)
            outdated += self._borrowers.pop(name, ())

    def update(self, names: Iterable[str]) -> None:
        """Load those of the offered globals that are new to this process, or that the caller has changed."""
        for name in names:
            definition = self._table[name]
            if name in (CHANGES, SOURCE) or self._is_loaded(name):
                continue
            if definition.blob is None:
                self._loaded[name] = (definition.digest, None)
                vars(self.module).pop(name, None)
                continue
            self._load_whole(name)
        for name in self._taken.keys() & self._table.keys() if SOURCE in self._table else ():
            self._update_taken(name)
        self._share_held()

    def _load_whole(self, name: str) -> None:
        """Load a global. If that fails, forget the globals that were loaded with it."""
        before = self._loaded.copy()
        try:
            self.value(name)
        except BaseException as error:
            for each in [each for each, loaded in self._loaded.items() if before.get(each) is not loaded]:
                del self._loaded[each]  # The value may be only partly built.
            if not (self._table[name].is_optional and isinstance(error, Exception)):
                raise

    def open(self, definition: Definition) -> unpickling.Unpickler:
        blob = definition.blob
        assert blob is not None, "a pickle refers to a global that the caller has deleted"
        data, buffers = (blob, []) if isinstance(blob, bytes) else self._open_input(blob)
        return unpickling.Unpickler(io.BytesIO(data), buffers=buffers)

    def value(self, name: str) -> Any:
        """Return the value of one of the globals that came with the current call, loading it first if necessary."""
        if self._is_loaded(name):
            return self._loaded[name][1]
        definition, top = self._table[name], name.partition(".")[0]
        is_class = SOURCE in self._table and name != SOURCE and top in self._source.generated
        is_imported = self._imported is not None and top not in self._classes
        if is_class and (is_imported or (self._source.generated[top] and not definition.is_optional)):
            with suppress(_NotImported):
                return self._take(name)
        try:
            return self._load(name)
        except (MemoryError, ModuleNotFoundError, given.InputFailed):
            raise
        except Exception as error:
            # Unpickling has used a placeholder. That need not concern a call that does not use the global.
            if isinstance(error, by_value.UnpicklableType) and definition.is_partial and not self._is_loaded(name):
                return self.define(name, Unsendable(str(error).removesuffix(f". {unsendable.REMEDY}")))
            if definition.is_optional or name == SOURCE:
                raise
            with suppress(_NotImported):
                return self._take(name)
            if self._depth:
                raise
            text = f"the global {name!r} of the script fails with {type(error).__name__}: {error}".removesuffix(".")
            raise pickle.UnpicklingError(f"{text}. {unsendable.REMEDY}") from error

    def _load(self, name: str) -> Any:
        unpickler = self.open(self._table[name])
        unpickler.persistent_load = partial(self._referred, name)  # type: ignore[method-assign]
        parts = {}
        self._depth += 1
        try:
            value = unpickler.load()
            with suppress(EOFError):
                parts = unpickler.load()
        finally:
            self._depth -= 1
        if not self._is_loaded(name):
            self.watched.watch(name, parts.pop(WATCHED, ()))
            self._parts[name] = parts
        return self.define(name, value)

    @property
    def _source(self) -> Source:
        return Source(*self.value(SOURCE))

    def _from_import(self, name: str) -> Any:
        """Return a global as an import of the script creates it. Raise `_NotImported` if that would not be right."""
        top, *rest = name.split(".")
        if SOURCE not in self._table or self._source.changes.get(top, ()) is None:
            raise _NotImported
        if self._imported is None:
            self._imported = {}  # The script must not run again for each call, even if it fails.
            with self._undoing():
                self._import(top)
            gc.collect()  # A registry may have held the second version of a kept class until now.
        if top not in self._imported:
            raise _NotImported
        return self._imported[name] if name in self._imported else reduce(getattr, rest, self._imported[top])

    def _import(self, wanted: str) -> None:
        generated, self._held.rebound = self._source.generated, self._source.rebound
        kept = {name: kind for name, (_, kind, _) in self._classes.items()}
        if script_import.is_in_use_by_threads(vars(self.module)):
            notices.warn(
                f"a worker has imported the script for its global {wanted!r} while other threads were running, which "
                "may have seen the first values of globals: use it once in an initializer, or move it into a module"
            )
        try:
            self._imported = script_import.run(self._source, vars(self.module), kept)
        except (Exception, SystemExit) as error:
            notices.warn(f"importing the script for its global {wanted!r} has failed in a worker with {error!r}")
            return
        for name, each in self._imported.items():
            if issubclass(type(each), type) and name_in(self.module, each) == name and name not in generated:
                self._classes.setdefault(name, (0, each, {}))

    def _take(self, name: str) -> Any:
        self._held.add(value := self._from_import(name))
        if "." not in name:
            self._taken.setdefault(name, TakenGlobal(value))
            self._update_taken(name)
        self._loaded.pop(name, None)
        return self.define(name, value)

    def _update_taken(self, name: str) -> None:
        self._taken[name].update(self._table[name].digest, *self._source.changes.get(name) or ())

    def original(self, placeholder: Unsendable) -> Any:
        """Return the object for which a placeholder stands, from an import of the script, or None."""
        with self._lock:  # Other threads wait until the import is complete.
            if id(placeholder) not in self._originals and not self._depth and SOURCE in self._table:
                self._find_originals(placeholder)
                self._share_held()
        return self._originals.get(id(placeholder), (None, None))[1]

    def _find_originals(self, placeholder: Unsendable) -> None:
        # A global that is not partial has a placeholder if it refers to a module's object that cannot be sent.
        names = [name for name in self._table if name in self._loaded]
        for name in sorted(names, key=lambda each: not self._table[each].is_partial):
            copy = self._loaded[name][1]
            is_searched = self._table[name].is_partial or id(placeholder) not in self._originals
            if is_searched and any(part is placeholder for *_, part in layout.walk(copy)):
                with suppress(_NotImported):
                    self._graft(copy, self._take(name) if copy is placeholder else self._from_import(name))

    def _graft(self, copy: Any, imported: Any) -> None:
        for placeholder, original in script_import.graft(copy, imported):
            self._originals[id(placeholder)] = placeholder, original
            self._held.add(original)

    def _share_held(self) -> None:
        """Search the globals that have been loaded since the last time for what the imported objects hold."""
        if not self._imported:
            return
        script_import.report_setups(self._source.setups if SOURCE in self._table else (), self._imported)
        names = [name for name, it in self._loaded.items() if name in self._imported and type(it[1]) is not Unsendable]
        partials = {name for name in names if name in self._table and self._table[name].is_partial}
        for name in self._held.unsearched(partials):  # A twin must not get placeholders in place of its parts.
            try:
                self._graft(self._loaded[name][1], self._from_import(name))
            except _NotImported:
                names.remove(name)
        for name in self._held.unsearched(names):
            holder = self._classes[name.partition(".")[0]][1] if "." in name else self.module
            self._held.search(Pair(name, holder, self._loaded[name][1], self._imported[name]), name in partials)
        if twins := self._held.replace(self._parts.values()):
            self._loaded = {name: (it[0], twins.get(id(it[1]), it[1])) for name, it in self._loaded.items()}
        self._held.report_copies_in_use()

    def _referred(self, borrower: str, reference: Any) -> Any:
        """Return the object of a module, or the part of another global, to which a definition refers."""
        if isinstance(reference, int):
            return self._module_object(reference)
        name, digest, place = (reference, None, -1) if isinstance(reference, str) else reference
        value = self.value(name)
        self._borrowers.setdefault(name, set()).add(borrower)
        if place < 0 or type(value) is Unsendable:
            return value
        if digest != self._loaded[name][0]:
            raise pickle.UnpicklingError(f"the global {borrower!r} shares a part with another version of {name!r}")
        return self._parts[name][place]

    def define(self, name: str, value: Any) -> Any:
        """Set a global of the script and return its value.

        Globals that refer to each other in a cycle are unpickled twice. In that case, the first value is kept.
        """
        if not self._is_loaded(name):
            self._loaded[name] = (self._table[name].digest, value)
            if "." not in name:  # Otherwise it is an attribute of a class.
                vars(self.module)[name] = value
            self._fallbacks.clear()
            self._held.searched.discard(name)
        return self._loaded[name][1]

    def _is_loaded(self, name: str) -> bool:
        return name in self._loaded and self._loaded[name][0] == self._table[name].digest

    def define_class(self, name: str, version: int, make: Callable[..., type], arguments: tuple[Any, ...]) -> Any:
        """Set a global of the script to a class. The existing class object is reused, unless the caller has executed
        the `class` statement again.
        """
        if name in self._classes and self._classes[name][0] == 0:  # An import of the script has created it.
            self._classes[name] = (version, *self._classes[name][1:])
        if name not in self._classes or self._classes[name][0] != version:
            self._classes[name] = (version, by_value.build_class(make, arguments), {})
        return self.define(name, self._classes[name][1])

    def update_class(self, name: str, attributes: dict[str, tuple[bytes, Any]]) -> None:
        """Update the class `name`: set the attributes whose digests have changed, and remove those that the caller has
        removed.
        """
        _, kind, digests = self._classes[name]
        for gone in (digests.keys() - attributes.keys()) & vars(kind).keys():
            delattr(kind, gone)
        changed = {key: value for key, (digest, value) in attributes.items() if digests.get(key) != digest}
        by_value.fill_class(kind, changed)
        digests.clear()
        digests.update((key, digest) for key, (digest, _) in attributes.items())

    def has(self, value: Any) -> bool:
        """Return whether the value is a function or class that the caller has under the same name."""
        name = name_in(self.module, value)
        top = name.partition(".")[0]
        return top in self._loaded and self._loaded[top][1] is vars(self.module).get(top)

    def fallback(self, value: Any) -> bytes:
        """Return a copy of one of the script's functions or classes, for a receiver that lacks it."""
        if value.__qualname__ not in self._fallbacks:
            self._fallbacks[value.__qualname__] = by_value.small_pickle(value, FALLBACK_BYTES)
        return self._fallbacks[value.__qualname__]


_current: Script | None = None
_replaced: list[ModuleType] = []  # Keeps the node's original __main__ alive, since it is still running.


def install(script: Script) -> None:
    """Make the script the `__main__` module of this process."""
    global _current
    _current, unsendable.find_original = script, script.original
    _replaced.append(sys.modules["__main__"])
    sys.modules["__main__"] = sys.modules["__mp_main__"] = script.module


def _script() -> Script:
    if _current is None:
        raise pickle.UnpicklingError("this pickle belongs to a call, and can be loaded only in its worker process")
    return _current


def name_in(main: ModuleType, value: Any) -> str:
    """Return the qualified name of a function or class if that name resolves to it in `main`, or else `""`."""
    if getattr(value, "__module__", None) != "__main__":
        return ""
    name: str = getattr(value, "__qualname__", "")
    top, *rest = name.split(".")
    found = reduce(lambda outer, part: getattr(outer, part, None), rest, vars(main).get(top))
    return name if found is value else ""


# --- Functions that the caller's pickles refer to ---


def namespace() -> dict[str, Any]:
    return vars(_script().module)


def lookup(name: str) -> Any:
    top, *rest = name.split(".")
    return reduce(getattr, rest, _script().value(top))


def define_function(name: str, code: CodeType, scope: dict[str, Any], _: None, __: None, closure: Any) -> Any:
    return _script().define(name, FunctionType(code, scope, None, None, closure))


def fill_cell(cell: Any, contents: list[Any]) -> None:
    cell.cell_contents = contents[0]


def define_class(name: str, version: int, make: Callable[..., type], arguments: tuple[Any, ...]) -> Any:
    return _script().define_class(name, version, make, arguments)


def update_class(kind: type, attributes: dict[str, tuple[bytes, Any]]) -> None:
    _script().update_class(kind.__qualname__, attributes)


# --- Results ---


def named_or(name: str, fallback: bytes) -> Any:
    """Return the function or class of this name in the receiver's script, or else a copy of the sender's."""
    try:
        return reduce(getattr, name.split("."), sys.modules["__main__"])
    except AttributeError:
        if not fallback:
            raise
    return pickle.loads(fallback)


class ResultPickler(by_value.Pickler):
    """A pickler that writes the script's functions and classes by name, so the caller gets its originals back."""

    def __init__(
        self,
        stream: Any,
        buffer_callback: blobs.BufferCollector | None = None,
        *,
        outlives_caller: bool = False,
        survives: exceptions.Check | None = None,
    ) -> None:
        """Set `outlives_caller` if another script may read the result. For `survives`, see `exceptions.reduce`."""
        super().__init__(stream, buffer_callback)
        self._outlives_caller, self._survives = outlives_caller, survives

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, BaseException):
            return exceptions.reduce(value, self._survives)
        if _current is None or not isinstance(value, by_value.NAMED) or not _current.has(value):
            return super().reducer_override(value)
        # A class needs no fallback copy: a later call that takes this result as an argument also receives the classes
        # that this call used. That is not true of functions.
        if isinstance(value, type) and not self._outlives_caller:
            return NotImplemented
        return named_or, (value.__qualname__, _current.fallback(value))


def dumps_error(error: BaseException, *, outlives_caller: bool = False) -> bytes:
    """Return the pickle of an exception that a call raised, or `b""` if only its text can be sent."""

    def dump(value: Any, survives: exceptions.Check | None) -> bytes:
        with io.BytesIO() as stream:
            ResultPickler(stream, outlives_caller=outlives_caller, survives=survives).dump(value)
            return stream.getvalue()

    return exceptions.dumps(error, dump)
