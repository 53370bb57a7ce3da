"""Keeps the current definition of each global, and makes a new one when its value has changed.

Each object is sent only once. If a module owns it, a definition refers to the module's object. If an
earlier definition has it, that one is its *lender*, and a later definition refers to the lender's copy. The two are
then loaded together. If only the lender changes, the borrower is *relinked*: it gets a new definition too.

After `a = [rows]` and `b = [rows]`, changing, rebinding or deleting the lender therefore resets the other in a worker,
and the call raises if that alters its first `script.COMPARED_MAX` parts or 8 MB. That does not happen if `rows` is
itself a global that one of the script's functions names.
"""

import itertools
import pickle
import sys
import time
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any

from msgspec.structs import replace

from tasksprint.executor.pickling.pickles import Owner, Pickled, pickled, plain, travelling
from tasksprint.mirror.copies import (
    definitions,
    hashed_cycles,
    kept_links,
    lenders,
    lost_classes,
    named_nans,
    seals,
    stored_hashes,
    tables,
)
from tasksprint.mirror.copies.definitions import Parts, Subject
from tasksprint.mirror.copies.global_warnings import GlobalWarnings
from tasksprint.mirror.copies.lenders import HELD, value_of
from tasksprint.mirror.copies.sent_globals import Checked, Global
from tasksprint.mirror.modules.module_snapshots import ModuleSnapshots
from tasksprint.mirror.reading.connection_settings import GlobalConnections
from tasksprint.mirror.script_import import script_source
from tasksprint.mirror.script_import.imported_globals import is_as_imported, is_generated
from tasksprint.mirror.script_import.taken_globals import arrays_in, state_of
from tasksprint.pickling import by_value, effects, forms, layout, sentinels, trial_copies
from tasksprint.pickling.blobs import SIMPLE
from tasksprint.pickling.layout import MISSING
from tasksprint.pickling.module_locations import SCRIPT_NAMES
from tasksprint.pickling.unsendable import Unsendable
from tasksprint.worker.caller_code.main import name_in

# The size limit for an optional global. A global is optional if the call's code does not name it, but may look it up
# dynamically, for example with `globals()` or `eval`.
OPTIONAL_BYTES = 16 << 20
STEADY_BYTES = 4 << 20  # A larger pickle is not made again just to see whether it stays the same.
DELETED = Global(b"", b"0", Pickled(b"", []))


class GlobalVersions:
    """`on_change` is called when a definition is replaced, or gets another digest."""

    def __init__(
        self, owner: Owner, snapshots: ModuleSnapshots, warnings: GlobalWarnings, on_change: Callable[[], None]
    ) -> None:
        self._owner, self._snapshots, self._warnings, self._on_change = owner, snapshots, warnings, on_change
        self.latest: Checked = {}
        self.set_by_initializer: set[str] = set()
        self.replaced_by_initializer: set[str] = set()  # Those of them that it assigns without reading them first.
        self._class_versions: dict[str, tuple[weakref.ref[type], int]] = {}
        self._serials, self._connections = itertools.count(1), GlobalConnections()
        self._in_progress: set[str] = set()  # The globals that are being defined. They cannot lend yet.
        # The parts of the definitions that the table in progress has made. While they are held, their `id` is proof
        # enough, whereas a second pickle may differ from the first, as that of a matplotlib figure does.
        self._new_parts: dict[Global, Parts] = {}
        self._shared = cache(lambda: lenders.shared_parts(snapshots.script))  # It is cleared for each table.
        self._covered = definitions.Covered()  # By the table in progress.

    @contextmanager
    def for_one_table(self) -> Iterator[None]:
        self._shared.cache_clear()
        try:
            yield
        finally:
            self._new_parts, self._covered = {}, definitions.Covered()

    def note_initializer(self, needs: Sequence[Pickled], needed: Checked) -> None:
        for each in (*needs, *(found.pickled for found in needed.values())):
            self.set_by_initializer |= each.assigned
        self.replaced_by_initializer = effects.globals_replaced(map(value_of, needed), vars(sys.modules["__main__"]))

    def entry(self, name: str, made: Pickled) -> Global:
        """Return the definition of an entry of the table that is not a global."""
        known, digest = self.latest.get(name), made.digest()
        if known is None or known.digest != digest:
            sent = travelling(replace(made, names=set()), self._owner)
            known = self.store(name, Global(digest, digest, sent))
        return known

    def is_workers_own(self, name: str, known: Global) -> bool:
        """Return whether a global is not sent, because the initializer assigns it a value such as a connection."""
        is_own = (known.is_partial or known.has_primitive) and name in self.set_by_initializer
        return is_own or (known.has_shared_memory and name in self.replaced_by_initializer)

    def check(self, name: str, checked: Checked, *, is_optional: bool = False) -> Global:
        """Return the definition of a global, creating a new one if the value has changed."""
        value, known = value_of(name), self.latest.get(name)
        if known is not None and known.generation not in (0, self._snapshots.generation):
            known = None
        # Assume that an optional global is unchanged, because pickling all of the script's data for each call would be
        # too slow.
        is_assumed = is_optional and not issubclass(type(value), by_value.NAMED)
        is_same, began_s = known and known.identity == id(value), time.thread_time()
        is_same = known and is_same and ((is_assumed and not known.lenders) or (known.seal and known.seal()))
        self._warnings.of_cost(name, time.thread_time() - began_s if is_same else 0)
        self._in_progress.add(name)
        try:
            if known and is_same and self._still_borrows(known, checked):
                checked[name] = known
                return known
            seal = seals.seal(name, value, known.checks if known else 0)
            found = self._current(self._subject(name, value), known, checked, is_optional=is_optional)
        except pickle.PicklingError as error:  # No part of it can be pickled.
            references = self._snapshots.link(name, {id(value): value}, value)  # A worker's module may have it.
            made = self._subject(name, value).linked(references, {}) if references else self._by_name(name, value)
            made = made or _placeholder(str(error))
            is_same = known is not None and (known.identity, known.digest) == (id(value), made.digest())
            found = known if known and is_same else self._new(value, made, is_partial=True)
            found.generation = self._snapshots.generation if references else 0
        finally:
            self._in_progress.discard(name)
        found.identity, found.seal, found.checks = id(value), seal, found.checks + 1
        checked[name] = self.store(name, found)
        return found

    def digest_in(self, form: forms.Form, name: str, found: Global) -> bytes:
        """Return a definition's digest for a cache key. If the global has changed since, that is its ordinary one."""
        if form.marks.isdisjoint(found.marks):
            return found.digest
        if form not in found.in_forms:
            found.in_forms[form], value = found.digest, value_of(name)
            with suppress(pickle.PicklingError):
                if self._subject(name, value).fingerprint().digest() in (found.digest, found.inspected):
                    with forms.current.set(form):
                        found.in_forms[form] = self._subject(name, value).fingerprint().digest()
        return found.in_forms[form]

    def _new(self, value: Any, made: Pickled, *, is_partial: bool) -> Global:
        digest = made.digest()
        found = Global(digest, b"%b%d" % (digest, next(self._serials)), made, is_partial=is_partial)
        found.marks = forms.marks_in(made.data)
        found.is_doubtful, found.flaws.state = is_generated(value), state_of(value) if is_partial else ""
        if is_partial:
            found.flaws.connections = self._connections.settings_in(value, self._snapshots.read_script())
        found.class_ref = weakref.ref(value) if issubclass(type(value), type) else None
        return found

    def _is_left_to_import(self, subject: Subject) -> bool:
        """Return whether a global is a class that only an import of the script can create."""
        name, value = subject.name, subject.value
        if not is_generated(value):
            return False
        return script_source.needs_its_body(value) or (subject.is_partial and script_source.can_import(name))

    def _subject(self, name: str, value: Any) -> Subject:
        version = 0
        if issubclass(type(value), type):
            if name not in self._class_versions or self._class_versions[name][0]() is not value:
                self._class_versions[name] = (weakref.ref(value), self._class_versions.get(name, (0, 0))[1] + 1)
            version = self._class_versions[name][1]
        return Subject(name, value, self._owner, version, self.latest.get(name, DELETED).is_partial)

    def _current(self, subject: Subject, known: Global | None, checked: Checked, *, is_optional: bool) -> Global:
        began_s = time.thread_time()
        # With `covered`, the version of a class depends on the other classes in the call. If the script calls one of
        # its methods, a new version would cause a false error that the method has changed it.
        if is_generated(subject.value) and is_as_imported(subject.name):
            subject.covered = self._covered
        made, name, value = subject.fingerprint(), subject.name, subject.value
        if is_optional and (made.given or len(made.data) + sum(each.nbytes for each in made.buffers) > OPTIONAL_BYTES):
            raise OverflowError(f"the optional global {name!r} is too large, or refers to a future or to uploaded data")
        digest = made.digest()
        # Only the inspection has changed the pickle. Release 0.4 puts the new digest into the keys of later calls.
        if known and digest == known.inspected and digest != known.digest:
            known.digest = digest
            self._on_change()
        is_same = known and (known.identity == id(value) or type(value) in SIMPLE) and known.digest == digest
        if known and known.steady and known.identity == id(value):
            is_same = known.steady[0] == _steady_digest(value)
        spent_s = time.thread_time() - began_s
        is_same = known and is_same and (not known.shared or known.shared <= subject.memo.copy().keys())
        if known and is_same and self._still_borrows(known, checked):
            self._warnings.of_cost(name, spent_s)
            return known
        if known and not is_same and not known.class_ref:
            self._reset_held(known, checked)
        found = self._define(subject, made, checked)
        if known and is_same:
            found.version = b"%b%b%d" % (tables.copy_version(known.version), tables.RELINKED, next(self._serials))
            # Replacing a formerly shared part must count as a change, even if the new part is equal.
            found.shared |= known.shared
        return found

    def _reset_held(self, changed: Global, checked: Checked) -> None:
        """Reset the held objects in a changed global. A function's are kept if a global with data has them too."""
        for name, held in changed.lenders.items():
            borrowers = (each for each in self.latest.values() if name in each.lenders)
            if HELD in name and not changed.is_code:
                held.is_outdated = True
            elif HELD in name and name not in checked and all(each.is_code for each in borrowers):
                self.latest.pop(name, None)

    def _define(self, subject: Subject, made: Pickled, checked: Checked) -> Global:
        name, value = subject.name, subject.value
        found = self._new(value, made, is_partial=subject.is_partial)
        self._snapshots.sent_globals.add(name)
        if self._is_left_to_import(subject):
            found.pickled = replace(_placeholder(f"the class {name} cannot be copied"), names=made.names)
            found.flaws.needs_import = True
        elif seals.stamp(value) is None or named_nans.references(made):
            self._link(subject, found, checked)
        found.is_doubtful |= found.is_partial and bool(found.generation)  # A module may lack the object too.
        found.is_partial &= Unsendable.__name__.encode() in found.pickled.data
        is_failing = found.is_partial or found.is_doubtful or found.flaws.loss is not None
        if is_failing and not (found.generation or found.class_ref) and (by_name := self._by_name(name, value)):
            found = Global(found.digest, found.version, by_name, found.inspected, found.steady, found.marks)
            found.parts = {id(value): 0}
        found.is_doubtful |= any(each.is_doubtful or each.is_partial for each in found.lenders.values())
        found.pickled = travelling(found.pickled, self._owner)
        found.flaws.changed_cache = next(iter(self._snapshots.changed_caches([value]).values()), None)
        return found

    def _by_name(self, name: str, value: Any) -> Pickled | None:
        """Return a pickle that repeats the script's `from module import name`, for a global that cannot be copied."""
        origin = self._snapshots.script.origin_of(name, value)
        return origin and pickled(by_value.Call(getattr, *origin), self._owner, lambda: name)

    def _still_borrows(self, known: Global, checked: Checked) -> bool:
        """Return whether the lenders of a global that is unchanged are unchanged too."""
        for name, lender in known.lenders.items():
            if name in self._in_progress or id(value_of(name)) != lender.identity:
                return False
            # A lender that lies wholly inside this global is unchanged too.
            is_inside = name not in checked and lender.identity in known.shared and self.latest.get(name) is lender
            if is_inside and self._still_borrows(lender, checked):
                checked[name] = lender
            elif (checked.get(name) or self.check(name, checked)) is not lender:
                return False
        return not known.is_outdated

    def _link(self, subject: Subject, found: Global, checked: Checked) -> None:
        """Replace the pickle of a new definition by one that refers to what modules and other globals have."""
        value, whole = subject.value, found.pickled
        objects = subject.objects()
        subject.early_keys = hashed_cycles.early_keys(objects)
        parts = {key: entry for key, entry in objects.items() if definitions.is_shareable(entry[1])}
        kinds = {type(part) for _, part in parts.values()}
        wanted = {key: part for key, (_, part) in parts.items()}
        arrays = filter(layout.is_array, wanted.values())
        wanted |= {id(base): base for each in arrays for base in subject.bases_of(each, parts)}
        references: dict[int, Any] = self._snapshots.link(subject.name, wanted, value)
        found.generation = self._snapshots.generation if references else 0
        if id(value) not in references and (missing := wanted.keys() - references.keys()):
            self._check_lenders(subject, missing, kinds, checked)
            references |= self._borrow(subject, missing, found, checked)
        references |= (nans := named_nans.references(whole))
        own = {key: entry for key, entry in parts.items() if key not in references and id(value) not in references}
        is_named = issubclass(type(value), by_value.NAMED)
        found.has_primitive, found.has_shared_memory = subject.has_primitive, subject.find_shared_memory()
        is_special = subject.is_partial or is_named or found.has_shared_memory or kept_links.is_own_dict(value)
        is_special |= sentinels.reduce(value) is not NotImplemented
        if references or is_special or definitions.has_inner(own, value):
            found.pickled = subject.linked(references, own)
            found.pickled.names |= whole.names | found.lenders.keys()
            found.pickled.names.update(named_nans.used_by(found.pickled) if nans else ())
            found.pickled.assigned |= whole.assigned
        samples = {type(each): each for _, each in objects.values()}.values()
        hashed = stored_hashes.among(samples, self._owner)
        found.flaws.hashed = [type(it) for it in hashed if id(it) in subject.memo.copy()]
        found.shared = (references.keys() & parts.keys()) - {id(value)} if id(value) not in references else set()
        # A worker defines a function or class before it has loaded its parts, so those cannot be lent.
        found.is_code = is_named and bool(name_in(sys.modules["__main__"], value))
        if not found.is_code:
            found.parts, self._new_parts[found] = {key: place for key, (place, _) in own.items()}, own
        found.is_doubtful |= self._may_fail_to_load(subject, whole)
        self._check_copy(subject, own, found)
        if found.flaws.loss is None:
            found.flaws.loss = lost_classes.first_loss(subject, (it for it in samples if id(type(it)) not in objects))
        again = self._subject(subject.name, value)
        if not found.inspected and any(map(trial_copies.has_lazy_dict, kinds)):
            found.inspected = (made := again.fingerprint()).digest()
            if found.inspected != found.digest:  # The positions of the parts have changed too.
                found.pickled = made
                self._link(again, found, checked)
                return
        self._check_stability(again, own, found, len(whole.data))

    def _may_fail_to_load(self, subject: Subject, whole: Pickled) -> bool:
        # It has a class that was made at run time, as ctypes makes one for each shared library.
        if by_value.tracked_class.__name__.encode() in whole.data:
            return True
        if issubclass(type(value := subject.value), by_value.NAMED):
            return False
        # It wraps the script's function, as `toolz.curry` or a Celery task does, but its pickle lacks that.
        is_wrapper = str(layout.own_dict(value).get("__module__")) in SCRIPT_NAMES
        return (is_wrapper or subject.name in self._snapshots.script.defined) and b"_make_function" not in whole.data

    def _check_stability(self, subject: Subject, parts: Parts, found: Global, size: int) -> None:
        """Give a global a steady digest if each pickling changes its pickle."""
        kinds = {type(part) for _, part in parts.values() if not callable(part)}
        if size > STEADY_BYTES or not any(layout.is_open(each) and layout.has_own_pickling(each) for each in kinds):
            return
        again = found.inspected or subject.fingerprint().digest()
        if again != found.digest and again != subject.fingerprint().digest():
            found.steady = (digest, parts) if (digest := _steady_digest(subject.value)) else None

    def _check_lenders(self, subject: Subject, wanted: set[int], kinds: set[type], checked: Checked) -> None:
        """Check the globals that may lend the wanted objects."""
        names = lenders.preferred(subject, wanted, self._snapshots.script, self._shared)
        names += lenders.used_in_loading(kinds)
        names += (name for name, each in self.latest.items() if not each.parts.keys().isdisjoint(wanted))
        for name in names:
            if name not in checked and name not in self._in_progress and value_of(name) is not MISSING:
                self.check(name, checked)

    def _borrow(self, subject: Subject, wanted: set[int], found: Global, checked: Checked) -> dict[int, Any]:
        """Return references to those of the wanted objects that other globals have."""
        references, independent = dict[int, Any](), set[Global]()
        for name, lender in checked.items():
            if lender.parts.keys().isdisjoint(wanted) or _borrows(lender, subject.name, independent):
                continue
            if self.is_workers_own(name, lender):
                continue
            keys = wanted & lender.parts.keys()
            # An `id` may have been reused, so make sure that the lender has these very objects.
            if keys != {id(value_of(name))} and lender not in self._new_parts and not lender.steady:
                again = self._subject(name, value_of(name))
                is_same = again.fingerprint().digest() in (lender.digest, lender.inspected)
                now = again.objects() if is_same else {}
                keys = {key for key in keys if key in now and now[key][0] == lender.parts[key]}
            for key in keys - references.keys():
                references[key] = (name, lender.version, -1 if key == lender.identity else lender.parts[key])
                found.lenders[name], subject.has_lender = lender, True
                subject.has_old_lender |= lender not in self._new_parts
            lender.shared |= keys - {lender.identity}
        return references

    def _check_copy(self, subject: Subject, parts: Parts, found: Global) -> None:
        in_order = (part for _, part in sorted(parts.values(), key=lambda it: it[0]))
        try:
            found.flaws.loss = trial_copies.first_loss(subject.value, in_order)
            found.flaws.arrays = () if found.flaws.loss is None else arrays_in(subject.value)
        except pickle.UnpicklingError:
            found.is_doubtful = True

    def store(self, name: str, found: Global) -> Global:
        if self.latest.get(name) is not found:
            self.latest[name] = found
            self._on_change()
        return found


def _steady_digest(value: Any) -> bytes:
    def number_of(part: Any) -> int | None:
        return id(part) if issubclass(type(part), by_value.NAMED) and name_in(sys.modules["__main__"], part) else None

    return trial_copies.digest(value, number_of)


def _placeholder(message: str) -> Pickled:
    return plain(by_value.Call(Unsendable, message))


def _borrows(found: Global, name: str, independent: set[Global]) -> bool:
    """Return whether a global borrows from another, even indirectly. `independent` collects those that do not."""
    others = {*found.lenders.values()} - independent
    if name in found.lenders or any(it not in independent and _borrows(it, name, independent) for it in others):
        return True
    independent.add(found)
    return False
