"""Collects the script's globals that a call needs into a table of pickled definitions.

`global_versions` defines each global, and `mirror.copies.script` loads the table in the worker.

A global that a call may find through `globals()`, `eval` or `pickle.load` is optional: it has a size limit, and is sent
again only when its name is rebound. One that a library looks up by a string such as "__main__:job" is not sent.
"""

import sys
import threading
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Any

import xxhash

from tasksprint.executor.caller_code.sender import GlobalsTable
from tasksprint.executor.pickling.pickles import Owner, Pickled, plain, travelling
from tasksprint.mirror.copies import hashed_globals, named_nans, stored_hashes, tables, text_hashes
from tasksprint.mirror.copies.global_versions import DELETED, GlobalVersions
from tasksprint.mirror.copies.global_warnings import GlobalWarnings
from tasksprint.mirror.copies.lenders import HELD, value_of
from tasksprint.mirror.copies.sealed_tables import SealedTables
from tasksprint.mirror.copies.sent_globals import Checked, Global
from tasksprint.mirror.differences import IN_INITIALIZER
from tasksprint.mirror.modules.module_snapshots import ModuleSnapshots
from tasksprint.mirror.reading.script_code import current_version
from tasksprint.mirror.script_import.imported_globals import source_entry, taken_whole
from tasksprint.mirror.script_import.taken_globals import SOURCE
from tasksprint.pickling import bytecode, forms
from tasksprint.pickling.layout import MISSING, SET_BY_PYTHON, is_of_executor

TABLES_KEPT = 64
_SET_BY_NODE = frozenset(["__builtins__", "__file__", "__loader__", "__name__", "__package__", "__spec__"])
_OF_IPYTHON = frozenset(["In", "Out", "exit", "get_ipython", "open", "quit"])


_EMPTY = GlobalsTable()


class ScriptGlobals:
    """Tracks the script's globals, and builds a table of those that each call can reach."""

    def __init__(self, owner: Owner, snapshots: ModuleSnapshots, lock: threading.RLock) -> None:
        self._owner, self._snapshots, self._lock = owner, snapshots, lock
        self._places: dict[str, int] = {}  # The order in which the script has defined its globals.
        self._tables: dict[tuple[frozenset[str], frozenset[str]], GlobalsTable] = {}
        self._too_large: dict[str, int] = {}  # The `id()` of each optional global that is not sent.
        self.warnings = GlobalWarnings()
        self._versions = GlobalVersions(owner, snapshots, self.warnings, self._forget_tables)
        self._sealed = SealedTables()

    def _forget_tables(self) -> None:
        self._tables.clear()
        self._sealed.clear()

    def table(
        self, needs: Sequence[Pickled], checked: Checked, *, initializes: bool = False, has_modules: bool = True
    ) -> GlobalsTable:
        """Return the table of all globals that the pickles can reach, and with `has_modules` the changes to modules.

        Calls that share `checked` get the values that the globals had when the first of these calls was submitted.
        """
        roots = frozenset(needs[0].names if len(needs) == 1 else [name for each in needs for name in each.names])
        changes, is_ordinary = self._snapshots.changes, has_modules and not initializes
        if not roots and not (has_modules and (changes.data or changes.names or self._snapshots.may_need_script)):
            return _EMPTY
        if is_ordinary and (known := self._sealed.find(roots, self._state(), checked)) is not None:
            return known
        with self._lock, self._versions.for_one_table():
            if (names := list(_namespace())) != list(self._places):
                self._places = {name: place for place, name in enumerate(names)}
            starts, earlier = roots.union(changes.names) if has_modules else roots, len(checked)
            needed = self._reach(starts, checked)
            if any(each.is_outdated for each in needed.values()):  # It was checked before the global that resets it.
                while len(checked) > earlier:
                    checked.popitem()
                needed = self._reach(starts, checked)
            if initializes:
                self._versions.note_initializer(needs, needed)
            optional = self._optional(roots.union(*[found.pickled.names for found in needed.values()]), checked)
            while has_modules and changes is not self._snapshots.changes:  # A global has added to the changes.
                changes = self._snapshots.changes
                checked.pop(tables.CHANGES, None)
                needed |= self._reach(changes.names, checked)
            if has_modules and changes.data:
                needed[tables.CHANGES] = checked.setdefault(
                    tables.CHANGES, self._versions.entry(tables.CHANGES, changes)
                )
            if has_modules:
                self._add_remedies(needs, needed, optional, initializes=initializes)
            table = self._table(needed, optional and {name: it for name, it in optional.items() if name not in needed})
            if is_ordinary and not optional and self._follows_from_seals(roots, needed, checked):
                self._sealed.add(roots, self._state(), table, checked)
            return table

    def _state(self) -> tuple[object, ...]:
        snapshots = self._snapshots
        return snapshots.changes, snapshots.generation, snapshots.may_need_script, current_version(), [*_namespace()]

    def _follows_from_seals(self, roots: frozenset[str], needed: Checked, checked: Checked) -> bool:
        """Return whether a table without optional entries stays the same while `_state` and the checked globals do."""
        names = roots.union(*[found.pickled.names for found in needed.values()])
        has_hashes = self._snapshots.script.hashed_globals
        is_dynamic = bytecode.ANY_GLOBAL in names or bytecode.ANY_CLASS in names or has_hashes
        has_flaws = any(each.flaws.loss is not None or each.flaws.changed_cache for each in needed.values())
        return not (is_dynamic or has_flaws) and checked.items() <= self._versions.latest.items()

    def _add_remedies(self, needs: Sequence[Pickled], needed: Checked, optional: Checked, *, initializes: bool) -> None:
        """Add the entries for what the copies lack: the script if a worker can import it, and what it must refuse."""
        versions = self._versions
        used = {name: it for name, it in needed.items() if name not in versions.replaced_by_initializer}
        taken = taken_whole(used)
        is_wanted = self._snapshots.may_need_script
        if hashed := hashed_globals.among(needs, used, self._snapshots):
            optional[text_hashes.HASHED] = versions.entry(text_hashes.HASHED, plain(tuple(hashed)))
        importable = set(hashed.importable if hashed and not stored_hashes.is_seed_shared(self._owner) else ())
        if source := source_entry(needed, taken, importable, is_wanted=is_wanted, initializes=initializes):
            optional[SOURCE] = versions.entry(SOURCE, source)
        if lacking := sorted({*_lacking(needs, used, taken)}):
            optional[tables.DIFFERENCES] = versions.entry(tables.DIFFERENCES, plain(lacking))

    def _table(self, needed: Checked, optional: Checked) -> GlobalsTable:
        everything = {**needed, **optional}
        key = (frozenset(needed), frozenset(optional))
        is_current = everything.items() <= self._versions.latest.items()
        if is_current and key in self._tables:
            return self._tables[key]
        if not everything:
            return _EMPTY
        everything = dict(sorted(everything.items(), key=lambda item: self._places.get(item[0], len(self._places))))
        made = plain({
            name: tables.Definition(found.version, _blob(found), name in optional or HELD in name, found.is_partial)
            for name, found in everything.items()
        })  # fmt: skip
        for _, found in sorted(everything.items()):
            made.given |= found.pickled.given
            made.modules |= found.pickled.modules
            made.maps_files |= found.pickled.maps_files
        classes = {name for name, found in needed.items() if found.class_ref is not None}
        # An upload with code is no part of a key, because the digest of the globals covers its contents.
        code = [it for name, it in everything.items() if it.marks & forms.CODE_MARKS or name.startswith("$script.")]
        given = [each for each in made.given.values() if not any(each is it.pickled.shared for it in code)]
        digest = partial(self._digest, everything)
        blob = travelling(made, self._owner).blob
        table = GlobalsTable(made, digest(forms.SENT), classes, blob, lambda form: (digest(form), given))
        table.versions = {name: found.digest for name, found in needed.items() if not found.is_partial}
        if is_current:
            if len(self._tables) >= TABLES_KEPT:
                self._tables.clear()
            self._tables[key] = table
        return table

    def _digest(self, everything: Checked, form: forms.Form) -> str:
        digest = xxhash.xxh3_128()
        with self._lock:
            for name, found in sorted(everything.items()):
                if "." not in name:  # The digest of its class covers an attribute.
                    digest.update(name.encode() + self._versions.digest_in(form, name, found))
        return digest.hexdigest()

    def _reach(self, roots: Iterable[str], checked: Checked, *, is_optional: bool = False) -> Checked:
        """Return the globals that can be reached from `roots`. Raise OverflowError for a large optional one."""
        namespace = _namespace()
        found: Checked = {}
        waiting = self._lenders_last(roots)
        while waiting:
            name = waiting.pop()
            if name in found or name in _SET_BY_NODE:
                continue
            if name in named_nans.MODULES:
                checked[name] = self._versions.entry(name, named_nans.entry(name))
            if name not in namespace and name not in checked:
                if name in self._versions.latest and name not in self._versions.set_by_initializer and "." not in name:
                    found[name] = self._versions.store(name, DELETED)
                continue
            known = checked.get(name) or self._versions.check(name, checked, is_optional=is_optional)
            if not self._versions.is_workers_own(name, known):
                found[name] = known
                waiting += self._lenders_last(known.pickled.names)
                for each, lender in known.lenders.items():
                    checked.setdefault(each, lender)
        return found

    def _lenders_last(self, names: Iterable[str]) -> list[str]:
        """Sort globals for a stack. Functions and classes cannot lend, and an array is usually older than its views."""
        namespace, places = _namespace(), self._places
        return sorted(names, key=lambda it: (not callable(namespace.get(it)), -places.get(it, -1), it))

    def _optional(self, wildcards: frozenset[str], checked: Checked) -> Checked:
        """Return the globals that the call may look up dynamically (as with `eval`), if they can be sent."""
        found: Checked = {}
        if bytecode.ANY_GLOBAL not in wildcards and bytecode.ANY_CLASS not in wildcards:
            return found
        # IPython records the variables that it sets, and those of its startup files.
        hidden = getattr(getattr(sys.modules.get("IPython"), "get_ipython", object)(), "user_ns_hidden", {})
        for name, value in _namespace().copy().items():
            is_wanted = bytecode.ANY_GLOBAL in wildcards or issubclass(type(value), type)
            if not is_wanted or self._too_large.get(name) == id(value) or name in SET_BY_PYTHON:
                continue
            if hidden.get(name, MISSING) is value and (name.startswith("_") or name in _OF_IPYTHON):
                continue
            try:
                found |= self._reach([name], checked, is_optional=True)
            except OverflowError:
                self._too_large[name] = id(value)
        return found


def _lacking(needs: Sequence[Pickled], used: Checked, taken: set[str]) -> Iterator[tuple[str, str]]:
    """Yield the items of the entry `tables.DIFFERENCES`."""
    # A call need not run every method of a class, or use every part of a global, so those raise only when it does.
    functions = [*needs, *(it.pickled for it in used.values() if it.is_code and it.class_ref is None)]
    for name, found in used.items():
        shown, flaws = name.partition(HELD)[0], found.flaws
        is_named = found.is_partial and any(name in it.names for it in functions)
        if flaws.needs_import or (is_named and not any(name in it.pickled.assigned for it in used.values())):
            yield from [("placeholder", name)] * (not is_of_executor(type(value_of(name))))
        if flaws.loss is not None and name not in taken:
            yield (
                f"{shown}{flaws.loss} is not the same in the workers as in the script, because its pickle leaves it "
                f"out: create the global {shown!r} in a module, or {IN_INITIALIZER}"
            ), ""  # fmt: skip
        if flaws.changed_cache and name not in taken:
            yield flaws.changed_cache[0], ""
        for kind in (it for it in flaws.hashed if stored_hashes.is_created(it, used)):
            yield (
                f"a {kind.__name__} in the global {name.partition('.')[0]!r} has stored the hash of a text, which is "
                "different in the workers, so a set or dict does not match it with an equal one that a call creates: "
                "compute the hash in __hash__ each time, or run the script with PYTHONHASHSEED=0"
            ), ""  # fmt: skip


def redefined_classes(names: Iterable[str], checked: Checked) -> list[str]:
    """Return those of the globals that were a class when they were checked, and are another object now."""
    refs = {name: checked[name].class_ref for name in names if name in checked}
    return sorted(name for name, ref in refs.items() if ref is not None and ref() is not _namespace().get(name))


def _namespace() -> dict[str, Any]:
    return vars(sys.modules["__main__"])


def _blob(found: Global) -> bytes | int | None:
    if found is DELETED:
        return None
    return found.pickled.data if found.pickled.shared is None else found.pickled.shared.number
