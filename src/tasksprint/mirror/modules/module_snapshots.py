"""Keeps the workers informed of the state of modules: a snapshot when a call first needs them, and then the changes.

The snapshot is part of the context, and a record in it never changes. A call's table of globals has the records that
differ from it at the time of the call. `mirror.modules.module_state` applies both.
"""

import builtins
import os
import pickle
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from inspect import CO_OPTIMIZED
from itertools import islice
from types import FunctionType
from typing import Any

from tasksprint.executor.caller_code.imported_code import code_on_disk
from tasksprint.executor.pickling.library_objects import Place, place_of
from tasksprint.executor.pickling.pickles import Owner, Pickled, Shared, plain
from tasksprint.limits import KIB, MIB
from tasksprint.mirror.connections import is_connection
from tasksprint.mirror.copies.stored_hashes import is_seed_shared
from tasksprint.mirror.imports.module_uses import ModuleUses
from tasksprint.mirror.modules import cache_changes, object_hints, watches
from tasksprint.mirror.modules import object_graph as graph
from tasksprint.mirror.modules.array_memory import placements
from tasksprint.mirror.modules.module_objects import Described, ModuleObjects
from tasksprint.mirror.modules.object_graph import Hints, Intent, Record, Snapshot
from tasksprint.mirror.modules.open_files import hints_for_databases
from tasksprint.mirror.reading import connection_settings, hash_flow, script_code
from tasksprint.mirror.reading.resolved_paths import Code, called_from
from tasksprint.pickling import blobs, bytecode, effects, layout, transient
from tasksprint.pickling.by_value import NAMED, makers_of
from tasksprint.pickling.module_locations import may_be_user_module
from tasksprint.pickling.shared_memory import digest_of_map, updated_file
from tasksprint.worker import settings
from tasksprint.worker.caller_code.user_code import Module

# Smaller leaves are part of the snapshot up to this total, and the others are uploaded. The file of a MapReduce job
# must hold everything, so it has only the digests of those that the script does not assign, and fails if one differs.
EMBEDDED_BYTES = MIB


class ModuleSnapshots:
    """The state of the user's modules that calls need, and of the parts of libraries that the script names."""

    def __init__(self, owner: Owner | None) -> None:
        self._owner, self.script = owner, script_code.ScriptCode(early=frozenset(sys.modules))
        self.sent_globals: set[str] = set()  # The globals of the script that calls have needed.
        self.may_need_script = False  # Whether each call brings the script, in case a worker must import it.
        self._initializer: object = None
        self.initializer_names: set[tuple[str, str]] = set()  # The names in those, each after its module.
        self.hashed_by_initializer: set[tuple[str, str]] = set()  # See `ScriptCode.hashed_globals`.
        # The proxies on which those call a method that can raise, and the attributes that they assign in user modules.
        self._initialized: set[Place | None] = set()
        self._lost_changes = cache_changes.LostChanges()
        self._reset(1)

    def _reset(self, generation: int) -> None:
        """Forget all records, because a module has been reloaded."""
        self.generation, self.script = generation, script_code.ScriptCode(early=self.script.early)
        self._objects = ModuleObjects(self._initialized, has_script=self._owner is not None)
        self._base: dict[int, Described] = {}
        self._changes: dict[int, Described] = {}
        self._linked: dict[str, list[int]] = {}  # The objects that each global of the script refers to.
        self._joined: dict[int, list[int]] = {}  # See `ModuleObjects.join`.
        self._uploads: dict[int, Shared] = {}  # By the number of the upload.
        self._watches = watches.Watches()
        self._base_needs = Pickled(b"", [])  # It lists the modules and the script's globals that the snapshot needs.
        self._early_classes = [name for name, it in vars(sys.modules["__main__"]).copy().items() if _has_hook(it)]
        self._leaf_bytes, self._covered = 0, set[str]()
        # The pickled changes, with empty data if there are none. Its modules and names include those of the snapshot.
        self.changes = Pickled(b"", [])
        self.version = 0  # It grows when the snapshot does.

    def note_initializer(self, initializer: object) -> None:
        self._initializer, codes = initializer, script_code.functions_run_by(initializer)
        self.initializer_names = {(each.scope["__name__"], name) for each in codes for name in each.code.co_names}
        self.initializer_names.add(("", getattr(getattr(initializer, "func", initializer), "__name__", "")))
        self._lost_changes.note_initializer(codes)
        self.hashed_by_initializer = hash_flow.hashed_globals(codes[:1])
        (uses := ModuleUses()).add_changes_by(codes)
        self._initialized.update(each for each in uses.assigned if may_be_user_module(each.module))
        calls = (code.objects_on(each.path)[-2:] for code in codes for each in code.effects if each.is_for_effect)
        for holder, method in (each for each in calls if type(each[1]) is FunctionType):
            if layout.is_proxy(type(holder)) and bytecode.has_operation(method.__code__, "RAISE_VARARGS"):
                self._initialized.add(place_of(holder))

    @property
    def _of_initializer(self) -> list[Code]:
        """The initializer, and the functions that it may call in the modules that the script has imported by now."""
        return script_code.functions_run_by(self._initializer)

    def initializer_functions(self) -> set[tuple[str, str]]:
        """Return the module and the name of each function that the initializer can run again on a copy."""
        repeatable = (each for each in self._of_initializer if not effects.accumulates(each.code))
        return {(each.scope["__name__"], each.code.co_qualname) for each in repeatable}

    def unsendable_names(self) -> set[Any]:
        return {it.record.step for it in self._base.values() if it.record.kind == graph.OPAQUE}

    def unsendable_by_name(self) -> dict[Any, list[Any]]:
        """Return the objects that cannot be sent, under each global, attribute and key on the way to them."""
        found, nodes = dict[Any, list[Any]](), self._objects.nodes
        for number, (kind, *_, content, _, _, _) in (
            (it, each.record) for it, each in self._base.items() if it in nodes
        ):
            node = nodes[number]
            while node.parent in nodes and (kind == graph.OPAQUE or (kind, content) == (graph.OBJECT, None)):
                found.setdefault(node.step, []).append(nodes[number].value)
                node = nodes[node.parent]
        return found

    # --- For the script's globals ---

    def link(self, name: str, parts: dict[int, Any], whole: Any) -> dict[int, int]:
        """Return the numbers of those parts of a new version of a global that modules own, and update their records."""
        # An instance with a hash and a pickle of its own is not among the parts, but its copy would stand alone.
        is_instance = bool(type(whole).__dictoffset__) and layout.is_open(type(whole))
        self._cover(has_modules=bool(parts) or is_instance)
        objects, found = self._objects, {}
        number = objects.number_of_value(whole) if is_instance else None
        is_constant = not (
            issubclass(type(whole), NAMED) or id(whole) in parts or id(whole) in self.script.uses.written_into
        )
        is_imported = type(whole).__dictoffset__ and any(name == variable for _, variable in self.script.imports)
        if number is None and is_imported and layout.is_proxy(type(whole)):
            number = objects.number_in_library(whole, has_state=True)
        elif number is None and is_constant and is_imported:  # Such as a token type of Pygments.
            number = objects.number_in_library(whole, has_state=False)
        if number is not None:
            found[id(whole)] = number
        for key, part in parts.items():
            if part is os.environ and not (self._owner and self._owner.is_local):  # A worker has other variables.
                continue
            number = objects.numbers[key] if key in objects.numbers else objects.number_in_leaf(part)
            # The script names the library's globals that it changes. The others are the library's internal state.
            if number is not None or (number := objects.number_in_library(part, has_state=part is whole)) is not None:
                found[key] = number
        if found or name in self._linked:
            self._linked[name] = list(found.values())
            self._refresh(self._linked[name], is_deep=True)
        return found

    def read_script(self) -> script_code.ScriptCode:
        """Return `script`, brought up to date."""
        self._cover(has_modules=False)
        return self.script

    def changed_caches(self, values: Iterable[Any]) -> dict[Any, tuple[str, bool]]:
        return self._lost_changes.among(values, self.script, self._objects.numbers)

    def changed_caches_of_modules(self) -> list[tuple[str, tuple[str, bool]]]:
        return sorted((it.__module__, each) for it, each in self.changed_caches(self._named().values()).items())

    def has_unsendable(self) -> bool:
        described = (*self._base.values(), *self._changes.values())
        return any(it.receivers or not (it.record.is_internal or _is_complete(it.record)) for it in described)

    def _named(self) -> dict[int, Any]:
        nodes = self._objects.nodes
        return {it: nodes[it].value for it in self._base if it in nodes and issubclass(type(nodes[it].value), NAMED)}

    # --- For the context ---

    def include(self, modules: Iterable[str], generation: int) -> None:
        """Add user modules to the snapshot, along with the parts of libraries that the script names."""
        if generation != self.generation:
            self._reset(generation)
        names = [name for name in modules if name in sys.modules]
        self._cover(has_modules=bool(names))
        places = [self._objects.root_at(place) for place in self.script.uses.places if not place.belongs_to_process]
        roots = [*map(self._objects.root, names), *(each for each in places if each is not None)]
        if self._extend(roots, are_imported=True):
            self._publish()

    def snapshot(self, modules: Mapping[str, Module], known: Hints) -> tuple[bytes, dict[int, Shared]]:
        """Return the pickled snapshot, or `b""` if it is empty, and the uploads that it refers to.

        `known` has the hints that do not depend on the records.
        """
        if not (self._base or known.configured or known.virtual_subclasses):
            return b"", {}
        records = {number: each.record for number, each in self._base.items()}
        steps = {step[0] if isinstance(step, tuple) else step for it in records.values() for step in it.fields}
        steps.update(place.name for place in self.script.uses.assigned)  # The script may have deleted these.
        nodes = self._objects.nodes
        leaves = (each.value for each in nodes.values() if each.kind == graph.LEAF)  # Their records list no fields.
        steps.update(*(self.script.written.intersection(vars(it)) for it in leaves if issubclass(type(it), type)))
        script, only = self.script, frozenset[Any](steps).intersection
        snapshot = Snapshot(records, Intent(only(script.written), only(script.mentioned)))
        opaque = [(it, nodes[it].value) for it, each in records.items() if each.kind == graph.OPAQUE]
        parts = {id(nodes[it].value): it for it, each in records.items() if each.kind >= graph.OBJECT and it in nodes}
        maps = [(it, each) for it, each in opaque if updated_file(each) and (id(each), None) in script.assigned_fields]
        incomplete = (it for it, each in records.items() if each.kind >= graph.LEAF and not each.is_whole)
        links = {it: nodes[it].value for it in records if it in nodes and is_connection(type(nodes[it].value))}
        blank = {step for _, step in known.first_uses}
        flags: dict[str, set[Any]] = {}
        for each in (it for it in self._of_initializer if not effects.accumulates(it.code)):
            flags.setdefault(each.scope["__name__"], set()).update(effects.flags_of(each.code))
        of_all = (it for each in self._of_initializer for it in each.effects)
        stores = (it for it in of_all if it.action == effects.ASSIGNS or it.path[-1] in ("add", "append", "update"))
        hints = known._replace(
            settings={*settings.changed()},
            set_up_early={
                it for it in incomplete if not self._objects.may_be_changed(nodes[it], script.guarded_fields)
            },
            hashing={name for name in modules if _hashes_at_import(name, script.hashing_functions, self._owner)},
            initialized={step for each in stores for step in each.path},
            flags=flags,
            **hints_for_databases(object_hints.possible_databases(records, nodes)),
            enum_values=object_hints.enum_values(records, nodes),
            files={number: path for number, each in opaque if (path := self._file_of(each))},
            caches=cache_changes.stale(self._named(), script),
            early_classes=self._early_classes,
            receivers={number: each.receivers for number, each in self._base.items() if each.receivers},
            imports_late=script.imports_late(),
            orders=object_hints.orders(records, nodes),
            joined=self._joined,
            rebound=(rebound := object_hints.rebound(parts.values(), nodes, script)),
            unshared=object_hints.unshared_in(rebound, nodes),
            arrays=placements({it: nodes[it].value for it in parts.values()}),
            written_maps={it: digest_of_map(each) for it, each in maps},
            connections=dict(
                zip(links, connection_settings.settings_of([*links.values()], script, blank), strict=True)
            ),
        )
        if self._owner and self._owner.is_local:
            written = {name: value for name, value in os.environ.copy().items() if name in script.written}
            values = script.strings | settings.command_line_values()
            hints = hints._replace(variables=frozenset(name for name in written if written[name] in values))
        data = pickle.dumps(snapshot, blobs.PROTOCOL) + pickle.dumps(hints._asdict(), blobs.PROTOCOL)
        return data, self._uploads_of(records.values())

    def _file_of(self, handle: Any) -> str:
        """Return the path by which a worker finds an object, or "" if it would lack an attribute of the script's."""
        path = transient.file_of(handle)
        return path if path and (id(handle), None) not in self.script.assigned_fields else ""

    def look_for_changes(self) -> None:
        self._take_changes(self._watches.assigned())

    def look_into_leaves(self, on_cost: Callable[[str, float], None]) -> None:
        """Find the changes inside arrays and other leaves. `on_cost` gets the time that an unchanged one has taken."""
        nodes, changed = self._objects.nodes, []
        for number, leaf in list(self._watches.leaves.items()):
            began_s, known = time.thread_time(), self._changes.get(number) or self._base[number]
            if not leaf.is_sealed() and not _is_current(known.record, self._objects.describe(number).record):
                changed.append(number)
                continue
            while nodes[number].parent in nodes and nodes[nodes[number].parent].kind != graph.ROOT:
                number = nodes[number].parent
            on_cost(f"{nodes[nodes[number].root].step}.{nodes[number].step}", time.thread_time() - began_s)
        self._take_changes(changed)

    def _take_changes(self, numbers: list[int]) -> None:
        if numbers:
            self._cover(has_modules=True)
            self._refresh(numbers, is_deep=False)

    # --- Records ---

    def _cover(self, *, has_modules: bool) -> None:
        """Read the script. With `has_modules`, number the objects of all user modules and of the libraries' parts."""
        self._objects.script = self.script = self.script.updated()
        if has_modules and len(self._covered) != len(sys.modules):
            for name in list(sys.modules):
                if name not in self._covered and may_be_user_module(name) and name in sys.modules:
                    self._objects.root(name)
                    self._objects.explore()
            self._covered = set(sys.modules)
            for place in self.script.uses.places:
                self._objects.root_at(place)
            self._objects.explore()

    def _extend(self, starts: Iterable[int], *, are_imported: bool = False) -> bool:
        """Add objects to the snapshot, with everything that they refer to. Return whether any was new.

        With `are_imported`, they are modules that calls need. A worker then finds their objects in its own import, even
        those that were changes until now because the module has registered them in another.
        """
        waiting, size, findable = list(starts), len(self._base), set[int]()
        for number in waiting:  # Breadth first, so that the limits are spent near the modules' globals.
            if number not in self._base and number in self._objects.nodes:
                is_new = number not in self._changes
                found = self._base[number] = self._described(number, None) if is_new else self._changes.pop(number)
                if (parent := self._objects.nodes[number].parent) in findable:
                    found.record = found.record._replace(parent=parent)
                if are_imported and (found.record.kind == graph.ROOT or found.record.parent >= 0):
                    findable.add(number)
                waiting += [*found.parts, found.record.parent]
                self._base_needs.modules |= found.modules
                self._base_needs.names |= found.names
        new = islice(self._base.items(), size, None) if self._owner and len(self._base) > size else ()
        sent = (number for number, it in new if it.record.kind == graph.LEAF and it.record.content[1] is not None)
        for number, group in self._objects.join(sent).items():
            self._base[number], self._joined[number] = self._described(number, None, is_wanted=True), group
        self.version += len(self._base) > size
        return len(self._base) > size

    def _refresh(self, starts: list[int], *, is_deep: bool) -> None:
        """Describe objects again, along with the new objects in them, or with `is_deep` all objects in them."""
        nodes = self._objects.nodes
        has_changed = self._extend([nodes[number].root for number in starts if number in nodes])
        waiting, seen = list(starts), set(starts)
        for number in waiting:
            if number not in nodes:
                continue
            known = self._changes.get(number) or self._base.get(number)
            found = self._described(number, known, is_wanted=True)
            if found is not known:
                self._changes[number], has_changed = found, True
            parts = {
                part
                for part in found.parts
                if not (part in self._base or part in self._changes)
                or (is_deep and nodes[part].kind not in (graph.NAMED, graph.FUNCTION))
            }
            waiting += parts - seen
            seen |= parts
        if has_changed:
            self._drop_unreachable()
            self._publish()

    def _described(self, number: int, known: Described | None, *, is_wanted: bool = False) -> Described:
        """Describe an object, and watch it from now on. Return `known` if that is still right."""
        self._watches.watch(number, self._objects.nodes[number])
        found = self._objects.describe(number)
        found.modules = set(filter(may_be_user_module, found.modules))
        record, pickled, found.pickled = found.record, found.pickled, None
        if known is not None and _is_current(known.record, record):
            return known
        if pickled is not None:
            found.record = record._replace(content=(record.content[0], self._sent(number, *pickled, is_wanted)))
        if is_wanted and number not in self._base:  # A worker cannot have it yet, so there is no need to look for it.
            found.record = found.record._replace(parent=-1)
        return found

    def _sent(self, number: int, data: bytes, buffers: blobs.Buffers, is_wanted: bool) -> Any:
        """Return the pickle of a leaf as its record holds it."""
        size = len(data) + sum(buffer.nbytes for buffer in buffers)
        is_cheap = size <= KIB or (not is_wanted and self._leaf_bytes + size <= EMBEDDED_BYTES)
        self._leaf_bytes += size if is_cheap and not is_wanted else 0
        nodes, script = self._objects.nodes, self.script
        while nodes[number].parent in nodes and nodes[nodes[number].parent].kind != graph.ROOT:
            number = nodes[number].parent
        if not (self._owner or is_cheap or is_wanted or nodes[number].step in script.written):
            return None
        if is_cheap or self._owner is None or blobs.is_small(data, buffers):
            return data, [bytes(buffer) for buffer in buffers]
        shared = self._owner.give(Pickled(data, buffers))
        self._uploads[shared.number] = shared
        return shared.number

    def _drop_unreachable(self) -> None:
        waiting = [*(self._changes.keys() & self._base.keys()), *(it for each in self._linked.values() for it in each)]
        reached = set(waiting)
        for number in waiting:
            parts = set(self._changes[number].parts) - reached if number in self._changes else set()
            reached |= parts
            waiting += parts
        for number in self._changes.keys() - reached:
            del self._changes[number]
            self._watches.drop(number)
            self._objects.forget(number)

    def _publish(self) -> None:
        records = {number: each.record for number, each in self._changes.items()}
        if self._uploads:
            self._uploads = self._uploads_of(each.record for each in [*self._base.values(), *self._changes.values()])
        made = plain(records) if records else Pickled(b"", [])
        made.given = self._uploads_of(records.values())
        made.modules = self._base_needs.modules.union(*(each.modules for each in self._changes.values()))
        made.names = self._base_needs.names.union(*(each.names for each in self._changes.values()))
        self.changes = made

    def _uploads_of(self, records: Iterable[Record]) -> dict[int, Shared]:
        numbers = (each.content[1] for each in records if each.kind == graph.LEAF)
        return {number: self._uploads[number] for number in numbers if isinstance(number, int)}


def _has_hook(value: Any) -> bool:
    """Return whether a value is a class whose creation has run code of the user's modules."""
    return issubclass(type(value), type) and any(may_be_user_module(str(it.__module__)) for it in makers_of(value))


def _hashes_at_import(module: str, functions: set[str], owner: Owner | None) -> bool:
    """Return whether a module's import calls `id`, or `hash` with another seed than a worker's."""
    names = {"id"} if is_seed_shared(owner) else {"id", "hash"}
    if (code := code_on_disk(module)) is None or (names | functions).isdisjoint(bytecode.names_in(code)):
        return False
    top = Code(code, vars(sys.modules[module]))
    bodies = (Code(it, top.scope) for it in bytecode.nested(code) if not it.co_flags & CO_OPTIMIZED)
    for each in islice(called_from(bodies), script_code.CALLED_MAX):
        paths = {(name,) for name in names - each.scope.keys() - each.local_variables} - each.stores.keys()
        paths |= {(alias,) for alias, it in each.scope.items() if any(it is vars(builtins)[name] for name in names)}
        if any(it.path in paths for it in each.effects):
            return True
    return False


def _is_complete(record: Record) -> bool:
    return record.kind != graph.OPAQUE and (record.kind != graph.LEAF or record.is_whole)


def _is_current(sent: Record, new: Record) -> bool:
    """Return whether a record that was sent still describes its object completely."""
    if sent.kind == new.kind == graph.LEAF:
        return bool(sent.content[0] == new.content[0])
    return graph.is_same_record(sent, new)
