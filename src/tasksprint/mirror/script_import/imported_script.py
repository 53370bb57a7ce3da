"""The globals that a worker's import of the script has created, and those of them that calls use instead of copies."""

import atexit
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import reduce
from types import CodeType, FunctionType, ModuleType
from typing import Any

from tasksprint.mirror import connections, differences
from tasksprint.mirror.copies.script_classes import ScriptClasses
from tasksprint.mirror.script_import import taken_globals
from tasksprint.mirror.script_import.held_globals import HeldGlobals, Pair
from tasksprint.mirror.script_import.taken_globals import Source, TakenGlobal
from tasksprint.pickling import by_value, layout, shared_memory
from tasksprint.pickling.layout import MISSING, global_at
from tasksprint.pickling.module_locations import SPAWNED
from tasksprint.pickling.unsendable import Unsendable
from tasksprint.worker.caller_code.main import name_in


class ImportedScript:
    def __init__(self, module: ModuleType, classes: ScriptClasses, source: Callable[[], Source | None]) -> None:
        """`source` returns the script that has come with the current call, if there is one."""
        self._module, self._classes, self._source = module, classes, source
        self.has_run = False
        self._globals: dict[str, Any] = {}  # It also has the attributes of classes, as "Class.attribute".
        self._taken: dict[str, TakenGlobal] = {}
        self._originals: dict[int, tuple[Unsendable, Any]] = {}  # What each placeholder stands for, by its `id`.
        self._held = HeldGlobals()
        self._connections: set[int] = set()  # The `id` of those that have been compared with the script's.

    def run(self, source: Source, code: CodeType) -> None:
        """Execute the script in its module, which is still empty."""
        namespace, self.has_run, self._held.rebound = vars(self._module), True, source.rebound
        namespace["__name__"] = SPAWNED
        try:
            exec(code, namespace)
        finally:
            namespace["__name__"] = "__main__"
        self._globals = dict(namespace)
        for name, each in namespace.items():
            if issubclass(type(each), by_value.NAMED) and getattr(each, "__module__", "") == SPAWNED:
                each.__module__ = "__main__"
            if issubclass(type(each), type) and name_in(self._module, each) == name and name not in source.rebound:
                if not by_value.is_generated(each):
                    self._classes.adopt(name, each)
                    self._globals |= {f"{name}.{key}": it for key, it in vars(each).items()}
            elif type(each) is global_at("tempfile", "_TemporaryFileWrapper"):  # A worker ends without finalizers.
                atexit.register(each.close)

    def value(self, name: str) -> Any:
        """Return a global as the import has created it, or MISSING if it has none or that would not be right."""
        top, *rest = name.split(".")
        if top not in self._globals or (source := self._source()) is None or source.changes.get(top, ()) is None:
            return MISSING
        return self._globals[name] if name in self._globals else reduce(_attribute, rest, self._globals[top])

    def take(self, name: str, version: bytes) -> Any:
        """Like `value`, for a global that calls use from now on. It gets the changes of this version."""
        if (value := self.value(name)) is MISSING:
            return MISSING
        self._use(name, value)
        if (source := self._source()) and (state := source.states.get(name)) and name not in self._taken:
            taken_globals.compare_state(name, state, value)
        if "." not in name:
            is_first = name not in self._taken
            self._taken.setdefault(name, TakenGlobal(value))
            self.update(name, version)
            for each in (it for it in (source.attributes if source and is_first else ()) if it[0] == name):
                taken_globals.compare_attributes(*each, value)
        return value

    def update(self, name: str, version: bytes) -> None:
        """Apply the script's changes to a global, if it has been taken."""
        if name in self._taken and (source := self._source()):
            self._taken[name].update(version, *source.changes.get(name) or ())

    def original(self, placeholder: Unsendable) -> Any:
        """Return the object for which a placeholder stands that could not be replaced, as in a tuple, or None."""
        return self._originals.get(id(placeholder), (None, None))[1]

    def _graft(self, name: str, copy: Any, imported: Any) -> None:
        """Replace the placeholders in a copy by the same parts of the imported global."""
        if copy is imported and name not in self._classes:
            return
        for route, holder, part in [each for each in layout.walk(copy) if type(each[2]) is Unsendable]:
            if copy is imported:  # The class has got the script's attributes in place.
                real = layout.follow(self._globals.get(f"{name}.{route[0]}", MISSING), route[1:])
            else:
                real = layout.follow(imported, route)
            if real is not MISSING and real is not part and not layout.is_atom(real):
                self._originals[id(part)] = part, real
                self._use(name + "".join(map(layout.step_text, route)), real)
                if route and type(holder) is not FunctionType and not issubclass(type(holder), layout.FROZEN):
                    layout.replace_in(holder, {id(part): real})

    def _use(self, name: str, value: Any) -> None:
        self._held.add(value)
        if shared_memory.is_primitive(value):
            differences.note(
                f"each worker would have its own {name}, because only a temporary local cluster can share the "
                f"script's multiprocessing.{type(value).__name__}: return the values, or use an actor"
            )

    def has_created(self, name: str, value: Any) -> bool:
        return name in self._globals and self._globals[name] is value

    def has_taken(self, name: str, value: Any) -> bool:
        return name in self._taken and self._taken[name].value is value

    def note_copy(self, name: str) -> None:
        """Note that a new copy of a global has been loaded."""
        self._held.searched.discard(name)

    def complete(self, copies: Mapping[str, Any], partials: Collection[str], holders: Iterable[Any]) -> dict[int, Any]:
        """Give the new copies the imported parts that they lack, and return the twins that replace some of them.

        `partials` are the globals that have placeholders. See `HeldGlobals.replace` for the holders and the result.
        """
        taken_globals.compare_setups(source.setups if (source := self._source()) else (), self._globals)
        names = [name for name, copy in copies.items() if name in self._globals and type(copy) is not Unsendable]
        for name in self._held.unsearched([name for name in names if name in partials]):
            if (imported := self.value(name)) is MISSING:
                names.remove(name)  # A twin must not get placeholders in place of its parts.
            else:
                self._graft(name, copies[name], imported)
        for name in self._held.unsearched(names):
            holder = self._classes.by_name()[name.partition(".")[0]] if "." in name else self._module
            self._held.search(Pair(name, holder, copies[name], self._globals[name]), name in partials)
        twins = self._held.replace(holders)
        for name, route, settings in source.connections if source else ():
            self._compare_connection((*name.split("."), *route), settings)
        return twins

    def _compare_connection(self, route: layout.Route, settings: Sequence[connections.Setting]) -> None:
        """Note a setting that an imported connection lacks, until the initializer makes it or opens another."""
        found = layout.follow(self._module, route)
        own = self.original(found) if type(found) is Unsendable else found
        if not self._held.holds(own) or id(own) in self._connections:
            return
        self._connections.add(id(own))
        if lacking := connections.lacking(settings, own, has_script=True):
            reason, is_configured = lacking
            text = differences.of_object("".join(map(layout.step_text, route)).lstrip("."), reason)
            differences.note(text, "", lambda: layout.follow(self._module, route) is not found or is_configured())

    def report_copies_in_use(self) -> None:
        self._held.report_copies_in_use()


def _attribute(value: Any, name: str) -> Any:
    return getattr(value, name, MISSING)
