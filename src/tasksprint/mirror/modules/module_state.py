"""Brings the objects of the modules that a worker has imported into the state that they have in the script.

The script sends a graph of records (see `object_graph`). Each record is first *located*: the worker follows the
record's path through its own module, and takes the object that it finds there. Then the fields are compared, and those
that differ are set. An object therefore keeps its identity, and whatever is equal or cannot be pickled stays untouched.

Later changes by the script arrive as newer versions of some records. Only the fields that differ between two versions
are set, so what an initializer or a call has stored in the other fields stays.

A field that the initializer has set stays even if the script changes it. If both change a list or a leaf, calls raise.
"""

import sys
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from importlib import import_module
from types import CodeType, FunctionType, ModuleType
from typing import Any

from tasksprint.legacy.worker.mirror_0_6 import KeptGlobals
from tasksprint.mirror import connections, differences
from tasksprint.mirror.copies import initializer_stores
from tasksprint.mirror.imports.import_effects import ImportEffects
from tasksprint.mirror.imports.unsent_receivers import MissingReceivers
from tasksprint.mirror.modules import cached_functions, item_order
from tasksprint.mirror.modules import object_graph as graph
from tasksprint.mirror.modules.counterparts import Counterparts, Unavailable
from tasksprint.mirror.modules.grown_lists import GrownLists
from tasksprint.mirror.modules.initialized_fields import InitializedFields
from tasksprint.mirror.modules.leaves import Leaves
from tasksprint.mirror.modules.object_graph import KEEP, Record
from tasksprint.mirror.modules.open_files import OpenFiles
from tasksprint.pickling import by_value, bytecode, effects, generated, layout, stored_code, transient
from tasksprint.pickling.layout import MISSING, SET_BY_PYTHON, Step
from tasksprint.pickling.state_reducers import dicts_assigned
from tasksprint.pickling.unsendable import Unsendable
from tasksprint.worker.caller_code.main import lookup
from tasksprint.worker.caller_code.user_code import UserCode

DEPTH_MAX = 40  # Deeper objects are filled later, so that a long chain does not exhaust the stack.


class ModuleState:
    """Finds or builds this worker's object for each record, and sets its fields."""

    def __init__(self, records: graph.Records, code: UserCode, *, is_local: bool) -> None:
        self._records, self._code, self._is_local = records, code, is_local
        self._own = own = Counterparts(records)
        self._objects, self._applied, self._originals = own.objects, own.applied, own.originals
        self._leaves = Leaves(own, code, self._obtain, self._keeps_own)
        self.import_effects = ImportEffects(own, self._leaves.copy_of)
        self._lists, self._receivers = GrownLists(), MissingReceivers(own)
        self._files = OpenFiles(records, is_local=is_local)
        self.has_script = False  # Whether this worker has imported the script.
        self.in_use: set[str] = set()  # The modules that it has imported before the script did.
        self.legacy: KeptGlobals | None = None
        self._unlocated: dict[int, list[int]] = defaultdict(list)  # By root, with parents before their children.
        self._initialized = InitializedFields(own)
        self._connections: set[int] = set()  # Those that have been compared.
        self._buildable: set[int] = set()
        self._proxies: set[int] = set()  # Libraries' proxies, whose cached values a change can make stale.
        self._failed_imports: dict[str, str] = {}
        self._deferred: list[int] = []
        self._depth = 0

    # --- Updates from the script ---

    def look_for(self, numbers: Iterable[int]) -> None:
        """Note the new records of a snapshot, with parents before their children."""
        roots: dict[int, int] = {}
        for number in numbers:
            if (parent := self._records[number].parent) >= 0:
                roots[number] = roots[parent] if parent in roots else self._records.path(parent)[0]
                self._unlocated[roots[number]].append(number)

    def change(self, changes: Mapping[int, Record], *, is_frozen: bool) -> None:
        """Apply the records that differ from the snapshot, and take back earlier changes that are not among them.

        If `is_frozen` is true, as in an actor's process, only new objects are added.
        """
        if is_frozen:
            new = {number: each for number, each in changes.items() if number not in self._records.snapshot.records}
            self._records.changes = {**new, **self._records.changes}
            return
        earlier, self._records.changes = self._records.changes, changes
        self._buildable.clear()
        for number in earlier.keys() - changes.keys() - self._records.snapshot.records.keys():
            self._own.forget(number)
        numbers = sorted((earlier.keys() | changes.keys()) & self._applied.keys())
        self._try_updates(it for it in numbers if it in self._originals and it in self._objects)
        self._update_all(numbers)
        for proxy in (self._objects[it] for it in self._proxies if it in self._objects):
            for name in layout.cached_in(proxy):
                layout.set_field(proxy, name, MISSING)

    def compare(self, name: str) -> None:
        """Compare a module that has been imported with the script's, unless that has been done."""
        for root in self._records.roots.get(name, ()) if name in sys.modules else ():
            if root not in self._applied or root in self._unlocated:
                with self._reporting_failure(name):
                    self._locate(root)

    def end_comparison(self) -> None:
        """Call this when all imported modules have been compared."""
        self._receivers.compare()
        for number in (self._records.hints.connections.keys() & self._objects.keys()) - self._connections:
            self._connections.add(number)
            settings = self._records.hints.connections[number]
            if lacking := connections.lacking(settings, self._objects[number], has_script=self.has_script):
                self._records.report(number, None, *lacking)
        self._initialized.note_new()

    @contextmanager
    def _reporting_failure(self, module: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            if not self._records.is_muted:
                text = f"the script's changes to {module} have not all reached the workers, because of {error!r}"
                differences.note(f"{text}: make them {differences.IN_INITIALIZER}", module)

    def assign_early(self, name: str, steps: set[Step]) -> None:
        """Set some globals of a module for an import that is about to read them.

        The real comparison comes after that import, so this one leaves no trace in this object.
        """
        if (root := self._records.roots[name][0]) in self._applied:
            return
        early = ModuleState(self._records, self._code, is_local=self._is_local)
        changes, record = self._records.changes, self._records[root]
        early.look_for(sorted(self._records.snapshot.records))
        fields = {step: item for step, item in record.fields.items() if step in steps}
        self._records.changes = {**changes, root: record._replace(fields=fields, is_whole=False)}
        self._records.is_muted = True
        try:
            early.compare(name)
        finally:
            self._records.changes, self._records.is_muted = changes, False

    def import_owner(self, number: int) -> None:
        """Import the module that owns an object, if that is possible."""
        root = self._records[self._records.path(number)[0]]
        if root.kind == graph.ROOT:
            with suppress(Unavailable):
                self._import(root.content[0])

    def value(self, number: int) -> Any:
        """Return the object that a global of the script refers to, or a placeholder if there is none."""
        try:
            return self._obtain(number)
        except Unavailable as error:
            return Unsendable(f"{self._records.describe(number)} cannot be sent to the workers: {error}")

    @contextmanager
    def initializing(self) -> Iterator[None]:
        """Run the initializer in the block. What it sets stays, and ends the differences in those fields."""
        try:
            with self._records.postponing() as reports, self._initialized.recording(reports):
                yield
        finally:
            self._receivers.end_initializer()
            for number, step, reason, is_settled in reports:
                if not self._own.is_replaced(number, step):
                    self._records.report(number, step, reason, is_settled)

    # --- Finding and building objects ---

    def _locate(self, root: int) -> None:
        """Find the objects of a module and then compare them, unless the module cannot be imported."""
        try:
            self._unfilled(root)
        except Unavailable:
            return
        fields, moved = dict[int, dict[Step, Any]](), self._own.moved
        for number in (numbers := self._unlocated.pop(root, [])):
            record = self._records.snapshot.records[number]
            if record.parent in self._objects and number not in self._objects:
                if record.parent not in fields:
                    fields[record.parent] = layout.fields_of(self._objects[record.parent])
                # `stand_in` counts references, so no variable may hold the field's value.
                if self._can_stand_for(record, fields[record.parent].get(record.step, MISSING)):
                    self._own.bind(number, self._own.rebound.stand_in(number, fields[record.parent]))
                    if self._arrange(number) or record.parent in moved:
                        moved.add(number)
        self._locate_files([root, *numbers])
        with self._leaves.keeping_writes(numbers):
            self._obtain(root)
        self._leaves.share_items({*numbers})

    def _arrange(self, number: int) -> bool:
        if not (labels := self._records.hints.orders.get(number)):
            return False
        own = (items := item_order.Items.of(container := self._objects[number])).labels()
        is_known = items.have_fixed_labels() or sorted(own) == sorted(labels)
        has_moved = is_known and item_order.arrange(container, own, labels)
        if has_moved and not items.have_fixed_labels() and self._has_unsendable_part(number):
            self._records.report(number, None, "its items have another order, and parts that cannot be sent")
        return has_moved

    def _has_unsendable_part(self, number: int) -> bool:
        route, records = self._records.route_of(number), self._records.snapshot.records
        unsendable = (it for it, each in records.items() if each.kind == graph.OPAQUE and not each.is_internal)
        return any(self._records.route_of(it)[: len(route)] == route for it in unsendable)

    def _can_stand_for(self, record: Record, own: Any) -> bool:
        # An import of the script may have registered a function, whose place the copy must take.
        is_free = own is not MISSING and self._own.number_of(own) is None and record.kind != graph.SCRIPT
        return is_free and record.signature in (layout.signature(own), graph.ANY) and not _lacks_items(own, record)

    def _locate_files(self, numbers: list[int]) -> None:
        """Find the open files and databases that the script has moved, among the fields of these records' objects."""
        files = (it for it in numbers if it in self._records.hints.files and it not in self._applied)
        moved, objects = self._own.moved, self._objects
        lost = [it for it in files if it in moved or it not in objects or self._files.differs(it, objects[it])]
        holders = (it for it in numbers if lost and it in self._objects and self._records[it].kind != graph.LEAF)
        parts = (it for number in holders for it in layout.fields_of(self._objects[number]).values())
        free = [it for it in parts if self._own.number_of(it) in (None, *lost)]
        for number, found in self._files.matches(lost, free):
            if (earlier := self._own.number_of(found)) is not None:
                self._objects.pop(earlier, None)
            self._own.bind(number, found)

    def _import(self, name: str) -> ModuleType:
        if name in sys.modules:
            return sys.modules[name]
        if name not in self._failed_imports:
            try:
                return import_module(name)
            except (Exception, SystemExit) as error:
                self._failed_imports[name] = f"importing {name} has failed with {type(error).__name__}: {error}"
        raise Unavailable(self._failed_imports[name])

    def _find(self, number: int) -> None:
        may_be_unlocated = self._unlocated and number not in self._objects
        if may_be_unlocated and (root := self._records.path(number)[0]) in self._unlocated:
            self._locate(root)

    def _obtain(self, number: int) -> Any:
        """Return the object for a record, in the script's state. Raise `Unavailable` if there is none."""
        self._find(number)
        is_new = number not in self._objects and self._records[number].kind == graph.OBJECT
        # This compares the modules that own its parts and its class, and one of them may need it too.
        if is_new and not self._obstacle(number) and number not in self._objects:
            self._find(self._records[number].content)
        if number in self._applied:
            if number not in self._objects:
                raise Unavailable("it contains itself")
            return self._objects[number]
        record, own = self._records[number], self._objects.get(number)
        self._applied[number] = record
        if record.kind != graph.OPAQUE and (reason := self._files.other_rows(number, own)):
            self._records.report(number, None, reason, lambda: not self._files.other_rows(number, own))
        try:
            if record.kind == graph.LEAF:
                if number in self._records.hints.caches and number in self._objects:  # A cached lambda has no name.
                    cached_functions.clear_stale(self._objects[number], self._records.hints.caches[number])
                return self._leaves.update(number, None)
            if record.kind == graph.TUPLE:
                return self._tuple(number)
            value = self._unfilled(number)
        except BaseException:
            del self._applied[number]
            raise
        if self._depth > DEPTH_MAX:
            self._deferred.append(number)
        elif record.kind != graph.OPAQUE:
            self._fill(number, None)
        elif reason := self._files.difference(number, value):
            self._records.report(number, None, reason, lambda: not self._files.difference(number, value))
        elif not (record.is_whole or number in self._files.moved or self._is_set_up(number)):
            self._records.report(number, None, f"the script may have changed or replaced it, but {record.content}")
        return self._objects[number]

    def _is_set_up(self, number: int) -> bool:
        return self.has_script and number in self._records.hints.set_up_early

    def _build(self, number: int) -> Any:
        record = self._records[number]
        content = record.content
        if record.kind == graph.MODULE:
            return self._import(content)
        if record.kind == graph.SCRIPT:
            return lookup(content)
        if record.kind in (graph.ROOT, graph.NAMED):
            names = filter(None, content[1].split("."))
            found: Any = self._import(content[0])
            for name in names:
                found = getattr(found, name, None)
            if found is None:
                raise Unavailable(f"importing {content[0]} does not create {content[1]}")
            return found
        if reason := self._obstacle(number):
            raise Unavailable(reason)
        self._own.built.add(number)
        if record.kind == graph.OBJECT:
            return _new_instance(self._obtain(content), record)
        module = self._import(content[0])
        code = stored_code.loads(content[1]) if content[1] else _code_in(module, record.signature)
        # A cell is filled later, because it may hold the function that is being built.
        cells = [self._unfilled(item[0]) for step, item in record.fields.items() if isinstance(step, int)]
        return FunctionType(code, vars(module), None, None, tuple(cells))

    def _unfilled(self, number: int) -> Any:
        """Return the object for a record, and build it if necessary, but do not set its fields."""
        return self._objects[number] if number in self._objects else self._own.bind(number, self._build(number))

    def _obstacle(self, start: int) -> str:
        """Return why an object cannot be built with all its parts, or ""."""
        seen, waiting = {start}, [start]
        while waiting:
            if (number := waiting.pop()) != start:
                self._find(number)
            if number in self._objects or number in self._buildable:
                continue
            record = self._records[number]
            if record.kind == graph.OPAQUE:
                return str(record.content)
            if record.kind == graph.OBJECT and record.content is None:
                return f"a {record.signature} cannot be pickled"
            if record.kind == graph.LEAF and record.content[1] is None:
                return "it is too large"
            parts = {item[0] for item in record.fields.values() if type(item) is list and item != KEEP} - seen
            seen |= parts
            waiting += parts
        self._buildable |= seen
        return ""

    def _tuple(self, number: int) -> Any:
        own: Any = self._objects.get(number)
        fields = layout.fields_of(own) if own is not None else {}
        record = graph.with_own_nans(self._records[number], fields)
        items = {
            step: self._chosen(number, step, item, fields.get(step, MISSING), is_first=own is not None)
            for step, item in record.fields.items()
        }
        if any(each is MISSING for each in items.values()):
            raise Unavailable(self._obstacle(number) or "one of its items cannot be rebuilt")
        kind = layout.FrozenDict if record.signature == graph.FROZEN_DICT else tuple
        is_same = own is not None and not layout.changed_steps(items, fields)
        if is_same and kind is not tuple:  # A key that has got the script's state may have another hash now.
            is_same = layout.is_same_atom([*items], [*fields]) and all(key in own for key in own)
        return own if is_same else self._own.bind(number, layout.frozen_with(kind, items))

    # --- Setting fields ---

    def _try_updates(self, numbers: Iterable[int]) -> None:
        """Update some objects, but undo that if it imports a module, whose effects the records already include."""
        holders = (it for it in numbers if self._records[it].is_whole and not layout.is_long(self._objects[it]))
        before = {it: (self._applied[it], layout.fields_of(self._objects[it])) for it in holders}
        module_count = len(sys.modules)
        self._update_all(before)
        for number, (record, fields) in before.items() if len(sys.modules) != module_count else ():
            self.import_effects.restore(number, fields)
            self._applied[number] = record

    def _update_all(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            with suppress(Unavailable):
                self._update(number)

    def _update(self, number: int) -> None:
        old, new = self._applied[number], self._records[number]
        if graph.is_same_record(old, new):
            return
        self._applied[number], before = new, self._objects[number]
        if new.kind == graph.OPAQUE:
            self._records.report(number, None, f"it cannot be sent, because {new.content}")
        elif new.kind != graph.LEAF:
            self._fill(number, old)
        elif self._initialized.has_changed(number):
            initializer_stores.note_loss(name := self._records.describe(number), name)
        elif (after := self._leaves.update(number, old)) is not before:
            for holder, record in self._applied.items():
                if [number] in record.fields.values() and record.kind != graph.TUPLE:
                    fields = layout.fields_of(self._objects[holder])
                    self._set(holder, fields, {step: after for step, each in fields.items() if each is before})

    def _fill(self, number: int, old: Record | None) -> None:
        """Set the fields that differ from the object's own, or from those of `old`, the record's earlier version."""
        record, value = self._applied[number], self._objects[number]
        of_script = self._records.hints.enum_values.get(number)
        if of_script is not None and of_script != graph.fingerprint(value._value_):
            self._records.report(number, None, "their import gives it another value")
        may_be_stale = old is None and number in self._records.hints.caches
        # If this worker had the module before the script, an initializer or a call may have filled the cache.
        if may_be_stale and (value.__module__ not in self.in_use or self._records.hints.imports_late):
            cached_functions.clear_stale(value, self._records.hints.caches[number])
        if not record.fields and (record.kind not in (graph.ROOT, graph.OBJECT) or not record.is_whole):
            return
        own = layout.fields_of(value)
        if layout.is_proxy(type(value)) and layout.library_name(type(value)):
            self._proxies.add(number)
        if record.kind != graph.FUNCTION and (own or record.parent >= 0) and number not in self._originals:
            self._originals[number] = own
            if number not in self._own.built:  # No import has seen it empty, and it may be a key that needs its hash.
                self._own.remember(number, own)
        record, old = graph.with_own_nans(record, own), old and graph.with_own_nans(old, own)
        wanted = dict(record.fields)
        if old is not None:
            wanted = {step: it for step, it in wanted.items() if not layout.is_same_atom(it, old.fields.get(step, own))}
            if any(isinstance(step, int) for step in [*wanted, *(old.fields.keys() - record.fields.keys())]):
                wanted |= {step: item for step, item in record.fields.items() if not isinstance(step, str)}
        kept = self._initialized.kept(number, wanted) if old is not None else set()
        if self._records.is_foreign:
            kept |= self._left_to_python(value, record, own)
        wanted = {step: item for step, item in wanted.items() if step not in kept}
        self._depth, new = self._depth + 1, dict[Step, Any]()
        try:
            for step, item in wanted.items():
                new[step] = self._chosen(number, step, item, own.get(step, MISSING), is_first=old is None)
                self._set_early(number, step, new[step])
        finally:
            self._depth -= 1
        while self._deferred and not self._depth:
            self._fill(self._deferred.pop(), None)
        if type(value) is by_value.CachedFunction:
            if (result := new.pop(layout.CONTENTS, MISSING)) is not MISSING:
                cached_functions.prime(value, result)
            self._set(number, own, new)
            return
        if old is not None and type(value) is list and self._lists.merge(number, value, old, record, new):
            return
        if record.kind == graph.FUNCTION:  # Its cells cannot be replaced.
            new = {step: each for step, each in new.items() if isinstance(step, str)}
        if issubclass(type(value), dict):
            self._skip_unsent_items(number, new)
        elif any(each is MISSING and isinstance(step, int) for step, each in new.items()):
            return  # One of the items could not be built, and the positions of the others depend on it.
        for step in own if old is None else old.fields:
            if not (step in record.fields or step in kept) and self._is_deleted(
                number, step, own.get(step), old is None
            ):
                new[step] = MISSING
        self._set(number, own, new, order=record.fields if old is None else None)

    def _left_to_python(self, value: Any, record: Record, own: Mapping[Step, Any]) -> set[str]:
        """Return the fields of an object that another version of Python has in another way, or not at all."""
        if issubclass(type(value), type):
            return {*generated.internal_names(value)} - self._records.snapshot.intent.written
        home = vars(value).get("__name__") if type(value) is ModuleType else type(value).__module__
        is_standard = str(home).partition(".")[0] in sys.stdlib_module_names and type(value) is not FunctionType
        return {step for step in own if is_standard and type(step) is str} - record.fields.keys()

    def _set_early(self, number: int, step: Step, new: Any) -> None:
        """Set an attribute of a new object before the later ones, which may have that object as a key."""
        is_hashed = number in self._own.built and type(type(self._objects[number]).__hash__) is FunctionType
        if is_hashed and type(step) is str and new is not MISSING:
            layout.own_dict(self._objects[number]).pop(step, None)  # This restores the order of the attributes.
            layout.set_field(self._objects[number], step, new)

    def _skip_unsent_items(self, number: int, new: dict[Step, Any]) -> None:
        """Keep the worker's item, or none, for each that cannot be sent. Keys have even steps, and values odd ones."""
        for at in [step for step in new if isinstance(step, int) and step % 2 and step - 1 in new]:
            part = self._records.part(number, at)
            if new[at] is MISSING or (part is not None and part not in self._objects and self._obstacle(part)):
                new[at] = dict.get(self._objects[number], new[at - 1], MISSING)
            if new[at] is MISSING or new[at - 1] is MISSING:
                new[at] = new[at - 1] = MISSING

    def _set(self, number: int, own: dict[Step, Any], new: dict[Step, Any], *, order: Any = None) -> None:
        value = self._objects[number]
        changed = {step: each for step, each in new.items() if each is not own.get(step, MISSING)}
        keys, own_keys = ([step for step in each if isinstance(step, tuple)] for each in (new, own))
        has_other_keys = order is not None and not layout.is_same_atom(keys, own_keys)
        # A key that is not an atom may have got the script's state, and with that another hash.
        has_other_keys |= order is not None and issubclass(type(value), dict) and 0 in own
        if has_other_keys or any(isinstance(step, int) for step in changed):
            order = {**dict.fromkeys(order or self._applied[number].fields), **own, **new}
            layout.set_items(
                value, {step: it for step in order if (it := new.get(step, own.get(step, MISSING))) is not MISSING}
            )
            # All items are set now. Deleting an old step would remove a key that the record lists by its position.
            changed = {step: each for step, each in changed.items() if isinstance(step, str)}
        for step, each in changed.items():
            if not isinstance(step, int):
                with suppress(AttributeError, TypeError):  # An attribute of a class may be read-only.
                    layout.set_field(value, step, each)

    def _is_deleted(self, number: int, step: Step, own: Any, is_first: bool) -> bool:
        record = self._records[number]
        # The record of an object that has become a resource no longer lists its private attributes.
        if not record.is_whole and (is_first or (record.kind == graph.OBJECT and str(step).startswith("_"))):
            return False
        if is_first and record.kind != graph.OBJECT and self._may_be_unlisted(record, step, own):
            return False
        return not self._keeps_own(number, step, own, MISSING, is_first=is_first)

    def _may_be_unlisted(self, record: Record, step: Step, own: Any) -> bool:
        """Return whether a module's or class's record may lack an attribute that the script has not deleted."""
        if not isinstance(step, str) or step in SET_BY_PYTHON or isinstance(own, ModuleType):
            return True
        if graph.LISTS_ALL not in record.fields:
            return step.startswith(("_", "$"))
        # Libraries add special names to classes, as `pickle` does with `__slotnames__`.
        is_special = record.kind != graph.ROOT and step.startswith("__")
        is_written = step in self._records.snapshot.intent.written
        return is_special and not (is_written or self._code.mentions(step))

    def _chosen(self, holder: int, step: Step, item: Any, own: Any, *, is_first: bool) -> Any:
        """Return the value that a field should have. `own` is its present value."""
        if type(item) is not list:
            is_kept = layout.is_same_atom(item, own) or self._keeps_own(holder, step, own, item, is_first=is_first)
            return own if is_kept else item
        if item == KEEP:  # After a change, this means that the script has put the definition back.
            return own if is_first else self._originals.get(holder, {}).get(step, own)
        number = item[0]
        record = self._records[number]
        if record.kind in (graph.MODULE, graph.NAMED) and own is not MISSING and number not in self._objects:
            is_named = record.kind == graph.NAMED and own is layout.global_at(*record.content[:2])
            if is_named or layout.signature(own) == record.signature:
                self._own.bind(number, own)
        elif record.kind not in (graph.MODULE, graph.NAMED):
            self._find(number)
            if is_first and self._is_found_only_here(number, holder, step, own):
                self._own.bind(number, own)
        if number not in self._objects or self._objects[number] is not own:
            is_unchanged = record.kind == graph.OPAQUE and record.is_whole and (is_first or number not in self._objects)
            is_unchanged &= not (self._files.differs(number, own) or self._own.are_reordered(number, own))
            is_unchanged &= not _lacks_items(own, record)
            if is_unchanged and own is not MISSING and layout.signature(own) == record.signature:
                return own
            if self._keeps_own(holder, step, own, record, is_first=is_first):
                return own
        try:
            return self._obtain(number)
        except Unavailable as error:
            if holder not in self._objects:  # A new tuple cannot be built without this item.
                raise
            self._own.unsent[holder].update(() if isinstance(step, int) else [step])
            # A library computes a cached property again, unless the script may have changed it.
            kind: type = type(self._objects[holder])
            is_cache = own is MISSING and record.is_internal and step in transient.derived(kind)
            if own is MISSING and self._is_added_on_demand(holder, step, error):
                return own
            if not is_cache or step in self._records.snapshot.intent.mentioned:
                self._records.report(holder, step, f"the script's value cannot be sent, because {error}")
            return own

    def _is_found_only_here(self, number: int, holder: int, step: Step, own: Any) -> bool:
        """Return whether a module's global can stand for an object that has no copy, and is not found elsewhere."""
        record = self._records[number]
        if record.kind != graph.OBJECT or record.parent < 0 or self._records[holder].kind != graph.ROOT:
            return False
        # Looking for an obstacle may compare another module, and find the object there.
        is_missing = self._can_stand_for(record, own) and self._obstacle(number) and number not in self._objects
        return bool(is_missing) and step not in self._records.snapshot.intent.written

    def _is_added_on_demand(self, holder: int, step: Step, error: Unavailable) -> bool:
        """Return whether a field may be missing, because an ORM or a module's `__getattr__` will add it."""
        value, cause, name = self._objects[holder], error.__cause__, effects.name_of(step)
        missing = cause.name if type(cause) is AttributeError and isinstance(cause.obj, type) else MISSING
        is_added = missing == name or (type(value) is ModuleType and _may_store(vars(value).get("__getattr__")))
        return is_added and name not in self._records.snapshot.intent.written

    def _keeps_own(self, holder: int, step: Step, own: Any, other: Any, *, is_first: bool) -> bool:
        """Return whether a field keeps the worker's value `own`, although the script has another."""
        first_uses = self._records.hints.first_uses
        if (
            first_uses
            and self._is_unset_flag(holder, step, own)
            and (self._records.route_of(holder)[0], step) in first_uses
        ):
            return True
        if step in self._records.hints.setup_flags and self._is_unset_flag(holder, step, own):
            if not (text := self._records.hints.setup_flags[step]):
                return True
            differences.note(text)
        if not is_first or holder < 0:
            return False
        if self._code.paths.are_same(own, other):
            return True
        if not (self.legacy or self.in_use or self._records.hints.hashing):
            return False
        hints, route = self._records.hints, (*self._records.route_of(holder), step)
        if route[0] in self.in_use and (route[1] in hints.initialized or step in hints.initialized):
            return True
        if effects.name_of(step) in self._records.snapshot.intent.written or not self._own.is_original(holder):
            return False
        if route[0] in self.in_use:  # A call may have stored it.
            return not hints.imports_late
        if self.legacy:
            has_unsendable = any(it.kind == graph.OPAQUE for it in self._records.snapshot.records.values())
            return self.legacy.has(route, own, has_unsendable=has_unsendable)
        may_be_hash = own is not MISSING and not issubclass(type(own), (float, str, *by_value.NAMED))
        if route[0] in hints.hashing and (may_be_hash or type(effects.name_of(step)) is int):
            differences.note(
                f"{route[0]}.{route[1]} is not the same in the workers as in the script, and may depend on `hash` or "
                f'`id`, which differ in each process: use zlib.crc32 and names, or pass state="spawn"'
            )
        return False

    def _is_unset_flag(self, holder: int, step: Step, own: Any) -> bool:
        is_blank = own is MISSING or own is None or (type(own) in (bool, int, float, set) and not own)
        is_chosen = effects.name_of(step) in self._records.snapshot.intent.written  # The script has assigned it itself.
        return is_blank and not is_chosen and holder >= 0 and self._records.route_of(holder)[0] in self._code.modules


def _may_store(function: Any) -> bool:
    """Return whether a module's `__getattr__` may have added a global in the script, as it will then do here."""
    if type(function) is not FunctionType:
        return False
    names = {"globals", "setattr", "vars", "__dict__"}.intersection(function.__code__.co_names)
    return bool(names or bytecode.globals_assigned(function.__code__))


def _new_instance(kind: Any, record: Record) -> Any:
    """Create an instance with only the atoms that its hash may need, since a cycle may use it as a key at once."""
    made = layout.new_empty(kind)
    for step, item in record.fields.items() if type(kind.__hash__) is FunctionType else ():
        if type(step) is str and type(item) is not list:
            layout.set_field(made, step, item)
    if issubclass(kind, dict) and any(it.arguments == (it.path[:1],) for it in dicts_assigned(kind)):
        fields = record.fields  # The constructor may not have run its `self.__dict__ = self`.
        if {(it,) for it in fields if type(it) is str} == {it for it in fields if type(it) is not str}:
            object.__setattr__(made, "__dict__", made)
    return made


def _code_in(module: Any, signature: str) -> CodeType:
    """Find the code of a `def` that this process has not executed, or whose function has been replaced."""
    start, _, line = signature.rpartition(" ")
    codes = bytecode.nested(module.__loader__.get_code(module.__name__))
    if not (named := [each for each in codes if f"function {module.__name__}.{each.co_qualname}" == start]):
        raise Unavailable("its code is not part of its module")
    # Autoreload gives an old function new code, whose lines may have moved since.
    return next((each for each in named if each.co_firstlineno == int(line)), named[0])


def _lacks_items(own: Any, record: Record) -> bool:
    """An empty container can be pickled, so it differs from one that cannot."""
    return record.kind == graph.OPAQUE and type(own) in (deque, set) and not own
