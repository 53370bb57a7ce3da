"""Fills a worker's `__main__` module with copies of the script's globals.

Each call comes with a *table* of the script's globals that it can reach. Each global is pickled separately as a
*definition*, with a digest of its contents. A global is loaded only when its digest differs from the one that was
loaded before, so whatever the initializer or an earlier call has done to it stays until the caller changes it.
The script itself runs only if copies are not enough (`mirror.script_import`). `script_globals` builds the tables.
"""

import io
import pickle
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import islice
from types import FunctionType, ModuleType
from typing import Any

from tasksprint.legacy.worker import mirror_0_6
from tasksprint.mirror import differences
from tasksprint.mirror.copies.early_instances import EarlyInstances
from tasksprint.mirror.copies.initializer_stores import InitializerStores
from tasksprint.mirror.copies.script_classes import ScriptClasses
from tasksprint.mirror.copies.tables import CHANGES, Definition, copy_version, current_script
from tasksprint.mirror.copies.text_hashes import HASHED, PROBE, Hashed, TextHashes, have_same_texts
from tasksprint.mirror.script_import.imported_script import ImportedScript
from tasksprint.mirror.script_import.taken_globals import SOURCE, Source
from tasksprint.pickling import blobs, by_value, call_inputs, layout, trial_copies, unpickling, unsendable
from tasksprint.pickling.shared_memory import WATCHED, WatchedCopies
from tasksprint.pickling.unsendable import Unsendable
from tasksprint.worker.caller_code.main import FALLBACK_BYTES, name_in
from tasksprint.worker.packages.plan import NotInstalled

DEEP_LOADS = 100  # Once this many loads are nested, the recursion limit is raised to DEEP_FRAMES.
DEEP_FRAMES = 10_000
COMPARED_MAX = 2_000  # The number of parts of a relinked global that are compared with its old copy, each time.
NOTES_MAX = 10  # The number of placeholders that an error names.


class Script:
    """The worker's replica of the caller's `__main__` module."""

    def __init__(
        self,
        open_input: Callable[[int], tuple[Any, blobs.Buffers]],
        module_object: Callable[[int], Any],
        classes: ScriptClasses,
    ) -> None:
        """Create an empty module.

        `open_input` returns the pickle and the buffers of an input of the current call. `module_object` returns the
        object of a module that has this number.
        """
        self.module = ModuleType("__main__")
        self._open_input, self._module_object = open_input, module_object
        self._table: Mapping[str, Definition] = {}
        self._loaded: dict[str, tuple[bytes, Any]] = {}  # The globals loaded so far: name → (digest, value).
        self._outdated: dict[str, tuple[bytes, Any]] = {}  # The same for those that must be loaded again.
        self._parts: dict[str, dict[int, Any]] = {}  # The objects in each global that others may refer to.
        self._borrowers: dict[str, set[str]] = {}  # For each global, those that refer to it or to its parts.
        self.classes = classes
        self._fallbacks: dict[str, bytes] = {}
        self.is_frozen = False  # Whether a global that has been loaded is never replaced, as in an actor's process.
        self.imported = ImportedScript(self.module, self.classes, self.source)
        self.initializer_stores = InitializerStores(vars(self.module), self._is_from_script)
        self.watched, self.hashes = WatchedCopies(), TextHashes()
        # Keeps parts of incomplete copies alive, because their `__del__` could delete the script's temporary files.
        self._finalizable: list[Any] = []
        self._depth = 0  # The number of definitions that are being loaded.
        self._memos: list[Any] = []  # The unpicklers' memos, which are kept until the outermost definition is loaded.
        self._early = EarlyInstances()

    def offer(self, table: Mapping[str, Definition]) -> None:
        """Make `table` the source of the globals that pickles refer to."""
        if self.is_frozen:
            kept = table.keys() & self._loaded.keys()
            table = {**table, **{name: table[name]._replace(digest=self._loaded[name][0]) for name in kept}}
        self._table = table
        outdated = [name for name in table if name in self._loaded and not self._is_loaded(name)]
        for name in outdated:
            if name in self._loaded:
                self._outdated[name] = self._loaded.pop(name)
            outdated += self._borrowers.pop(name, ())

    def update(self, names: Iterable[str]) -> None:
        """Load those of the offered globals that are new to this process, or that the caller has changed."""
        waiting, postponed = [*names][::-1], set[tuple[str, str]]()
        for name in self.hashed().importable if self.hashes.is_in_import else ():
            if not (self.is_frozen or self.imported.has_taken(name, vars(self.module).get(name))):
                self._loaded.pop(name, None)  # An earlier call that does not use `hash` may have got a copy.
        while waiting:
            definition = self._table[name := waiting.pop()]
            if name.startswith((CHANGES, "$script.")) or self._is_loaded(name):
                continue
            if definition.blob is None:
                self._loaded[name] = (definition.digest, None)
                vars(self.module).pop(name, None)
                self._outdated.pop(name, None)
                continue
            try:
                self._load_whole(name)
            except pickle.UnpicklingError as error:  # A hook such as `__setstate__` may use a later global.
                needed = str(error.__cause__.name) if type(error.__cause__) is NameError else ""
                if needed not in self._table or (name, needed) in postponed:
                    raise
                postponed.add((name, needed))
                waiting += name, needed
        self._early.repair(self.module)
        if self.imported.has_run:
            self._complete_from_import()

    def outdate_except(self, names: Iterable[str]) -> bool:
        """Make the next table load the other globals again, and delete those that only calls have created.

        One with placeholders, or from an import of the script, stays too. Return whether the last table has any other.
        """
        namespace, kept = vars(self.module), set[str]()
        waiting = [*names, *(name for name, it in self._table.items() if it.is_partial or name.startswith("$"))]
        waiting += (name for name, value in namespace.items() if self.imported.has_created(name, value))
        for name in (each for each in waiting if each not in kept):
            kept.add(name)
            waiting += (lender for lender, borrowers in self._borrowers.items() if name in borrowers)
        for name in namespace.keys() - self._loaded.keys() - self._outdated.keys() - kept - layout.SET_BY_PYTHON:
            del namespace[name]
        for name in self._loaded.keys() - kept:
            self._loaded[name] = b"", self._loaded[name][1]
            self.classes.forget_attributes(name)
        return not kept.issuperset(self._table)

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
        is_taken = self.imported.has_run and (source := self.source()) and top in source.taken
        if is_taken and top not in self.classes and (taken := self._take(name)) is not layout.MISSING:
            if not issubclass(type(taken), type) and name == top:
                self._compare_with_copy(name, taken)
            return taken
        if self.hashes.is_in_import and name in self.hashed().importable and self._take_hashed(name):
            return self._loaded[name][1]
        try:
            value = self._load(name)
            return taken if type(value) is Unsendable and (taken := self._take(name)) is not layout.MISSING else value
        except MemoryError, ModuleNotFoundError, NotInstalled, call_inputs.InputFailed:
            raise
        except Exception as error:
            if (taken := self._take(name)) is not layout.MISSING:
                return taken
            # Unpickling has used a placeholder. That need not concern a call that does not use the global.
            if isinstance(error, by_value.UnpicklableType) and definition.is_partial and not self._is_loaded(name):
                unsendable.take_error()
                return self.define(name, Unsendable(str(error).removesuffix(f". {unsendable.REMEDY}")))
            if definition.is_optional or self._depth:
                raise
            text = f"the global {name!r} of the script fails with {type(error).__name__}: {error}".removesuffix(".")
            raise pickle.UnpicklingError(f"{text}. {unsendable.REMEDY}") from error

    def _load(self, name: str) -> Any:
        unpickler, (outdated, old) = self.open(self._table[name]), self._outdated.pop(name, (b"", None))
        old = vars(self.module).get(name, old)  # A call or the initializer may have rebound it.
        unpickler.persistent_load = partial(self._referred, name)  # type: ignore[method-assign]
        parts, is_whole, start, earlier = {}, False, len(self._memos), self.classes.filled(name)
        self._depth += 1
        try:
            value = _load_deep(unpickler) if self._depth == DEEP_LOADS else unpickler.load()
            with suppress(EOFError):
                parts = unpickler.load()
            is_whole = not self._table[name].is_partial
            self._memos.append(unpickler.memo)
            if (kind := self.classes.filled(name)) is not None and kind is not earlier:
                self._early.note(kind, (each for memo in self._memos[start:] for each in memo.copy().values()))
        finally:
            self._depth -= 1
            self._memos = self._memos if self._depth else []
            made = () if is_whole else unpickler.memo.copy().values()
            self._finalizable += (each for each in made if hasattr(type(each), "__del__"))
        if not self._is_loaded(name):
            self.watched.watch(name, parts.pop(WATCHED, ()))
            self._parts[name] = parts
        value = self.define(name, value)
        if copy_version(outdated) == copy_version(self._table[name].digest):
            _check_reset(name, old, vars(self.module).get(name, value))
        return value

    def _compare_with_copy(self, name: str, imported: Any) -> None:
        """Note a difference if an imported global lacks something that even its copy has. Both go through a pickle."""
        from tasksprint.mirror.engines import lost_apart_from_use

        lost = []
        with suppress(Exception):  # It may lie inside another such part, which has been compared instead.
            lost = lost_apart_from_use(self._copy_of(name), trial_copies.copy_of(imported))
        if lost:
            differences.note(
                f"{name}{lost[0]} is different in a worker's import of the script, and a copy of {name!r} would be "
                f"incomplete: create it in a module, or {differences.IN_INITIALIZER}"
            )

    def _copy_of(self, name: str) -> Any:
        unpickler = self.open(self._table[name])
        unpickler.persistent_load = partial(self._referred, name)  # type: ignore[method-assign]
        return unpickler.load()

    def hashed(self) -> Hashed:
        """Return the globals of the current call that depend on hashes which are different here."""
        found = Hashed(*self._entry(HASHED)) if HASHED in self._table else None
        return found if found and found.probe != hash(PROBE) else Hashed(0, (), ())

    def _take_hashed(self, name: str) -> bool:
        """Take a global from the import, unless that has built it from other texts, such as random ones."""
        imported = self.imported.value(name)
        is_same = imported is not layout.MISSING and have_same_texts(self._copy_of(name), imported)
        return is_same and self._take(name) is not layout.MISSING

    def restrict_hashes(self) -> None:
        """Call this when the table has been loaded."""
        copies = (it for it in self.hashed().names if not self.imported.has_taken(it, vars(self.module).get(it)))
        self.hashes.restrict(next(copies, ""))

    def source(self) -> Source | None:
        """Return the script that has come with the current call."""
        if mirror_0_6.SOURCE in self._table:
            return Source(*mirror_0_6.source(self._entry(mirror_0_6.SOURCE), self._table))
        return Source(*self._entry(SOURCE)) if SOURCE in self._table else None

    def _entry(self, name: str) -> Any:
        if not self._is_loaded(name):
            self._loaded[name] = self._table[name].digest, self.open(self._table[name]).load()
        return self._loaded[name][1]

    def _take(self, name: str) -> Any:
        """Define a global by its value in an import of the script, and return that, or else MISSING."""
        if (value := self.imported.take(name, self._table[name].digest)) is layout.MISSING:
            return value
        self._loaded.pop(name, None)
        return self.define(name, value)

    def _complete_from_import(self) -> None:
        for name, definition in self._table.items():
            self.imported.update(name, definition.digest)
        partials = {name for name, definition in self._table.items() if definition.is_partial}
        twins = self.imported.complete(
            {name: copy for name, (_, copy) in self._loaded.items()}, partials, self._parts.values()
        )
        if twins:
            self._loaded = {name: (it[0], twins.get(id(it[1]), it[1])) for name, it in self._loaded.items()}
        self.imported.report_copies_in_use()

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
        self._outdated.pop(name, None)
        if not self._is_loaded(name):
            self._loaded[name] = (self._table[name].digest, value)
            value = self.initializer_stores.merged(name, value)
            if "." not in name:  # Otherwise a class or a function holds it.
                vars(self.module)[name] = value
            self._fallbacks.clear()
            self.imported.note_copy(name)
        return self._loaded[name][1]

    def _is_from_script(self, name: str, value: Any) -> bool:
        return (name in self._loaded and self._loaded[name][1] is value) or self.imported.has_created(name, value)

    def _is_loaded(self, name: str) -> bool:
        return name in self._loaded and self._loaded[name][0] == self._table[name].digest

    def has(self, value: Any) -> bool:
        """Return whether the value is a function or class that the caller has under the same name."""
        name = name_in(self.module, value)
        top = name.partition(".")[0]
        return top in self._loaded and self._loaded[top][1] is vars(self.module).get(top)

    def has_imported(self, value: Any) -> bool:
        """Like `has`, for one that no call has brought, but an import of the script has created."""
        top = name_in(self.module, value).partition(".")[0]
        return self.imported.has_created(top, vars(self.module).get(top))

    def fallback(self, value: Any) -> bytes:
        """Return a copy of one of the script's functions or classes, for a receiver that lacks it."""
        if value.__qualname__ not in self._fallbacks:
            self._fallbacks[value.__qualname__] = by_value.small_pickle(value, FALLBACK_BYTES)
        return self._fallbacks[value.__qualname__]

    def explain(self, error: BaseException) -> None:
        """Compiled code that checks the type of its argument gives a placeholder no chance to explain itself."""
        if type(error) is TypeError and Unsendable.__name__ in repr(error):
            found = (each for value in [*vars(self.module).values()] for each in _placeholders(value))
            for message in dict.fromkeys(map(unsendable.message_of, islice(found, NOTES_MAX))):
                error.add_note(f"{message}. {unsendable.REMEDY}")


def _load_deep(unpickler: pickle.Unpickler) -> Any:
    """Load with a higher recursion limit. Loads are nested for each function that holds a registry of the others."""
    limit = sys.getrecursionlimit()
    sys.setrecursionlimit(max(limit, DEEP_FRAMES))
    try:
        return unpickler.load()
    finally:
        sys.setrecursionlimit(limit)


def _check_reset(name: str, old: Any, new: Any) -> None:
    """Note a difference if a relinked global has lost what calls had stored in it.

    Keeping that could be wrong too. The script may have cleared a cache or seeded a generator in the shared part, which
    leaves no trace if only the calls use them.
    """
    from tasksprint.pickling import copy_check

    def is_skipped(part: Any) -> bool:
        is_of_script = type(part) is FunctionType and part is not new and current_script().has(part)
        return is_of_script or type(part) is Unsendable

    text = (
        f"what a worker has stored in the global {name.partition('.')[0]!r} is lost, because it shares a part with "
        "another global that the script has changed or rebound. To keep it, give each its own copy of that part, or "
        "pass the other one as an argument. To reset it, create the part anew"
    )
    if copy_check.compare(old, new, budget=COMPARED_MAX, is_skipped=is_skipped).lost:
        differences.note(text)


def _placeholders(value: Any) -> Iterator[Unsendable]:
    return (part for *_, part in layout.walk(value) if type(part) is Unsendable)
