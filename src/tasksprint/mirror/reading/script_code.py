"""Reads the script's own code for the facts that its objects cannot tell: what it imports, and what it assigns.

The script's code is that of `__main__`, the cells of a notebook, and the user's functions that are running now. It is
needed for libraries, which are too large to be compared as a whole. Only the parts that this code names are compared,
and those that the user's functions which it calls may change.
"""

import ast
import builtins
import sys
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from functools import cached_property, lru_cache, partial
from inspect import CO_OPTIMIZED
from itertools import islice, takewhile
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from tasksprint.executor.caller_code.imported_code import (
    code_of_file,
    code_on_disk,
    file_of,
    functions_of,
    module_of,
    running_frames,
)
from tasksprint.executor.pickling.library_objects import Place
from tasksprint.mirror.imports import library_stores
from tasksprint.mirror.imports.module_uses import ModuleUses
from tasksprint.mirror.reading import hash_flow
from tasksprint.mirror.reading.resolved_paths import Code, by_parameter, called_from, in_order, is_user_scope
from tasksprint.pickling import bytecode, effects
from tasksprint.pickling.effects import ASSIGNS, IMPORTS, Effect
from tasksprint.pickling.layout import (
    CONTAINER_ITEMS,
    SET_BY_PYTHON,
    global_at,
    has_identity,
    length,
    objects_in,
    own_dict,
    step_text,
)
from tasksprint.pickling.module_locations import SCRIPT_NAMES, is_library, may_be_user_module

# The number of the user's functions that are read: always, and only if a module has something that cannot be sent.
CALLED_MAX, CALLED_FOR_UNSENDABLE_MAX = 200, 2_000
POSITIONS = object()  # In `assigned_fields`, the field of a container whose items may have moved.
_MOVING_METHODS = {each.__name__ for each in (list.clear, list.insert, list.pop, list.remove, list.reverse, list.sort)}


class ScriptCode:
    """What the script's code does. `version` is a value of `current_version`."""

    def __init__(self, version: tuple[int, int] | None = None, early: Container[str] = ()) -> None:
        """`early` has the modules that the script had imported before any worker started."""
        self.version, self.early, self._modules = version, early, set(sys.modules)
        self.written: set[Any] = set()  # The attributes and keys that the code assigns.
        self.changed: set[Any] = set()  # All names on the way to something that it assigns, or calls for an effect.
        self.mentioned: set[str] = set()
        self.read: set[str] = set()  # The variables that it reads.
        self.in_functions: set[str] = set()  # The names in the functions that are not running now.
        self.imports: list[tuple[str, str]] = []  # The full name and the variable of everything that it imports.
        self.pauses: set[range] = set()  # The runs of `imports` that other statements follow.
        # For each user module that the code imports after other statements, the names that those have used.
        self.used_before: dict[str, frozenset[str]] = {}
        # If those statements use only libraries, the module is listed here instead, with the libraries.
        self.libraries_before: dict[str, list[str]] = {}
        self.uses = ModuleUses()
        self._is_assigned: dict[str, bool] = {}
        self.own_codes = _codes() if version else {}
        self.defined = {code.co_qualname for code in self.own_codes}  # The functions and classes.
        for code, (namespace, has_run) in self.own_codes.items():
            self.mentioned.update(code.co_names)
            self.in_functions.update(() if has_run else code.co_names)
            self._read(Code(code, namespace), has_run=has_run)
        self.uses.add_changes_by(called := list(self._called(CALLED_MAX)), {it.code for it in self._running()})
        for name in filter(self._needs_builtin, _added_builtins() if version else ()):
            self.uses.places[Place("builtins", "", name, is_internal=True)] = None
        # The running code, and the functions that it calls, with their globals. Arguments must not be kept alive.
        self.called = [(each.code, each.scope) for each in called]
        self.reached = {each.code for each in called}
        for code, (namespace, _) in self.own_codes.items():
            if code.co_name == "<module>" and namespace.get("__name__") in SCRIPT_NAMES:
                # A function's later import does not run these again. In a notebook, earlier cells may have come first.
                for name in () if _cells() else _imported_first(Code(code, namespace)):
                    self.used_before.pop(name, None)

    def updated(self) -> ScriptCode:
        """Return this object, or a new one if the script has more cells or has imported something that may matter.

        Our own modules do not matter, nor do standard ones that the code never names. The Executor's threads import
        both kinds during the first reading, which would otherwise be repeated for nearly every script.
        """
        if (version := current_version()) != self.version:
            new = {name.partition(".")[0] for name in sys.modules.copy().keys() - self._modules} - {"tasksprint"}
            named = {name.partition(".")[0] for each in {*self.own_codes, *self.reached} for name in each.co_names}
            if not self.version or version[1] != self.version[1] or not new <= sys.stdlib_module_names - named:
                return ScriptCode(version, self.early)
            self.version = version
        return self

    def _needs_builtin(self, name: str) -> bool:
        return name in self.in_functions or any(name in each.co_names for each in self._module_codes)

    def is_assigned_by_user(self, name: str) -> bool:
        """Return whether the script or one of the user's modules assigns a variable or attribute with this name."""
        if name not in self._is_assigned:
            codes = (each for each in self._module_codes if name in each.co_names or name in each.co_consts)
            found = (it.path[-1] for each in codes for it in effects.of(each) if it.action == ASSIGNS)
            self._is_assigned[name] = name in self.written or name in found
        return self._is_assigned[name]

    def names(self, name: str) -> bool:
        """Return whether the script or one of the user's modules has a global or an attribute with this name."""
        return name in self.mentioned or any(name in each.co_names for each in self._module_codes)

    def is_named_by_a_function(self, name: str) -> bool:
        functions = (each for each in self._module_codes if each.co_flags & CO_OPTIMIZED)
        return name in self.in_functions or any(name in each.co_names for each in functions)

    def origin_of(self, variable: str, value: Any) -> tuple[ModuleType, str] | None:
        """Return the module and the name from which the code has imported a global that it has not changed since."""
        found = (it for code in self.own_codes if code in self.reached for it in effects.of(code))
        changes = (each for each in found if each.action in (ASSIGNS, effects.DROPS))
        for full_name, each in self.imports:
            module, _, name = (f"{full_name}.{variable}" if each == "*" else full_name).rpartition(".")
            if each in (variable, "*") and global_at(module, name) is value:
                is_changed = any(it.path[0] == variable and it.path[1:] for it in changes)
                return None if is_changed else (sys.modules[module], name)
        return None

    def imports_late(self) -> bool:
        """Return whether the running code may import a user module that workers had first. It may then change that."""
        found = (it for each in self.called for it in Code(*each).effects if it.action == IMPORTS)
        imported = {module_of(each.path[0]) for each in found}
        is_dynamic = any({"__import__", "import_module"}.intersection(each.co_names) for each in self.reached)
        return is_dynamic or any(may_be_user_module(name) for name in imported if name and name not in self.early)

    def data_of(self, kind: type) -> list[str]:
        """Return the attributes of a class, except those that Python or a library has stored under a reserved name."""
        reserved = {name for name in vars(kind) if name[:1] == name[-1:] == "_" or name == "_abc_impl"}
        own = {name for name in reserved - SET_BY_PYTHON if name in self.changed or self.is_assigned_by_user(name)}
        return [name for name in vars(kind) if name in own or name not in reserved]

    @cached_property
    def assigned_fields(self) -> set[tuple[int, Any]]:
        """The `id` of each object and the field that the running code assigns, or passes to a function that does.

        An object that it only assigns something inside has the field None. An assigned item is listed a second time,
        with the item's `id` as the field, because the step in its record may be a position instead of its key.
        """
        return self._assigned_by(self._running())

    @cached_property
    def guarded_fields(self) -> set[tuple[int, Any]]:
        """Those of `assigned_fields` that an import of the script may leave out."""
        return self._assigned_by(self._guarded())

    def _guarded(self) -> list[Code]:
        for code in (running := self._running()):
            code.effects = [each for each in code.effects if not _is_imported_too(code, each)]
        return running

    def _assigned_by(self, running: list[Code]) -> set[tuple[int, Any]]:
        found = set[tuple[int, Any]]()
        for code in islice(called_from(running), len(self.own_codes) + CALLED_FOR_UNSENDABLE_MAX):
            is_own = code.code in self.own_codes
            for each in (it for it in code.effects if it.action == ASSIGNS or it.path[-1] in _MOVING_METHODS):
                is_chosen = is_own or effects.uses_arguments(code.code, each)
                if is_chosen and not library_stores.intercepted(each, code):
                    found.update(_fields_assigned(code, each))
        return found

    def past_effects(self, *, only_guarded: bool = False) -> Iterator[tuple[Code, Effect]]:
        """Yield the effects above the lines that are running now, including those of the functions that they call."""
        lines, entered = {each.f_code: each.f_lineno for each in running_frames()}, set[CodeType]()
        for code in self._running():
            line = lines.get(code.code) or sys.maxsize
            past = (it for it in code.effects if it.lines.stop <= line)
            block = [it for it in past if not (only_guarded and _is_imported_too(code, it))]
            yield from in_order(code, block, entered, self.reached)

    def reached_code(self) -> list[Code]:
        """Return the running code, and the user's functions that it may call."""
        return list(self._called(CALLED_FOR_UNSENDABLE_MAX))

    def _called(self, limit: int) -> Iterator[Code]:
        return islice(called_from(self._running()), len(self.own_codes) + limit)

    def _running(self) -> list[Code]:
        return [Code(code, scope) for code, (scope, has_run) in self.own_codes.items() if has_run]

    @cached_property
    def strings(self) -> set[str]:
        """The strings and the keywords of calls in the script and the user's modules. Each may name an attribute."""
        return _strings_in([*self.own_codes, *self._module_codes])

    @cached_property
    def hashing_functions(self) -> set[str]:
        """The names of the functions in the user's modules that name `hash`."""
        return {each.co_name for each in self._module_codes if "hash" in each.co_names}

    @cached_property
    def hashed_globals(self) -> set[tuple[str, str]]:
        """The module and the name of each global that the running code may have computed with `hash`."""
        return hash_flow.hashed_globals(self._running()) if self._uses_hash() else set()

    def _uses_hash(self) -> bool:
        return "hash" in self.mentioned or bool(self.hashing_functions - {"__hash__"})

    @cached_property
    def hashed_under_guard(self) -> set[tuple[str, str]]:
        """Those of `hashed_globals` to which an import of the script may not add everything."""
        return hash_flow.hashed_globals(self._guarded())

    @cached_property
    def _module_codes(self) -> list[CodeType]:
        return [code for name in filter(may_be_user_module, list(sys.modules)) for code in self.codes_of(name)]

    @staticmethod
    def codes_of(module: str) -> list[CodeType]:
        return _codes_of(module, id(global_at(module, "__spec__")))

    def changed_modules(self) -> set[str]:
        """Return the user modules whose data the code may assign."""
        namespaces = {name: vars(each) for name, each in sys.modules.copy().items() if type(each) is ModuleType}
        found = (
            name for name, it in namespaces.items() if not all(callable(it[key]) for key in self.written & it.keys())
        )
        return set(filter(may_be_user_module, found))

    def assignments_in_modules(self) -> Iterator[tuple[str, str]]:
        """Yield each user module inside which the running code assigns something, with the assigned expression."""
        origins = {variable: name for name, variable in self.imports}
        stores = ((code, path) for code in self._running() for path in code.stores if path[1:] and path[0] in origins)
        for code, (variable, *steps) in stores:
            name, holders = origins[variable], code.objects_on((variable, *steps))[1:-1]
            module = next((it.__name__ for it in reversed(holders) if type(it) is ModuleType), module_of(name))
            if module in sys.modules and may_be_user_module(module):
                start = variable if name.startswith(f"{variable}.") else name  # The former is for `import a.b`.
                known = takewhile(lambda step: step not in (effects.RESULT, effects.COMPUTED_KEY), steps)
                yield module, start + "".join(map(step_text, known))

    def _read(self, code: Code, *, has_run: bool) -> None:
        skipped = set() if has_run else self._left_to_workers(code)
        used, paths, latest, start = set[str](), set[effects.Path](), -1, len(self.imports)
        for effect in code.effects:
            action, path = effect[:2]
            self.changed.update(path if action in (ASSIGNS, effects.DROPS) else ())
            if action == IMPORTS:
                self.imports.append((path[0], path[1]))
                if (module := module_of(path[0])) in sys.modules and may_be_user_module(module):
                    position = list(sys.modules).index(module)
                    if used and position > latest:  # Otherwise an earlier import had loaded it.
                        if None in (libraries := {_library_of(code, each) for each in paths}):
                            self.used_before[module] = frozenset(used)
                        else:
                            self.libraries_before[module] = sorted(filter(None, libraries))
                    latest = max(latest, position)
            elif action != ASSIGNS or len(path) > 1:
                self.written.update([effects.name_of(path[-1])] if action == ASSIGNS else ())
                self.read.add(path[0])
                paths.add(path if action in (ASSIGNS, effects.DROPS) else path[:1])
                self.pauses.add(range(start, len(self.imports)))
                used.update(step for step in path if isinstance(step, str) and step.isidentifier())
                if path[0] not in skipped:
                    self.uses.add(effect, code)

    def _left_to_workers(self, function: Code) -> set[str]:
        """Return the variables that have a library which workers may have set up before the script imported it.

        The script imports it when it loads a result, for example, and its defaults must then not replace that setup.
        """
        modules = {each.path[1]: module_of(each.path[0]) for each in function.effects if each.action == IMPORTS}
        return {variable for variable, module in modules.items() if is_library(module) and module not in self.early}


def _is_imported_too(code: Code, effect: Effect) -> bool:
    """Return whether an effect is at the top level of a guarded script, and outside the guard."""
    is_top = code.code.co_name == "<module>" and code.scope is vars(sys.modules["__main__"])
    return is_top and bool(guarded := _guarded_lines(code.code)) and effect.lines.start not in guarded


_guarded_lines = lru_cache(4)(effects.guarded_lines)


def _imported_first(top: Code) -> list[str]:
    """Return the modules that the script imports before it does anything but assign its own globals."""
    start = takewhile(lambda it: it.action == IMPORTS or (it.action == ASSIGNS and not it.path[1:]), top.effects)
    return [module_of(each.path[0]) for each in start if each.action == IMPORTS]


def _library_of(code: Code, path: effects.Path) -> str | None:
    """Return the library that a path leads to, "" for a constant or a built-in, or None if it may be the user's."""
    variable, *steps = path
    if any(type(each) is tuple or each == effects.RESULT for each in steps[:-1]):  # As in `sys.modules[name].a = 1`.
        return None
    if (value := code.value_of((variable,))) is None:
        is_builtin = variable in vars(builtins) and variable not in code.local_variables
        return "" if is_builtin or not str(variable).isidentifier() else None
    if not issubclass(type(value), type | ModuleType | FunctionType | BuiltinFunctionType):
        if has_identity(type(value)):  # A module of the user's may hold the same object.
            return None
        value = type(value)
    home = str(own_dict(value).get("__name__") if issubclass(type(value), ModuleType) else value.__module__)
    return home.partition(".")[0].lstrip("_") if is_library(home) else None  # `csv` has its functions from `_csv`.


def _fields_assigned(code: Code, effect: Effect) -> Iterator[tuple[int, Any]]:
    (*outer, holder, _), step = code.objects_on(effect.path), effect.path[-1]
    if effect.action == ASSIGNS:
        yield from ((id(holder), step), *((id(it), None) for it in (*outer, holder)))
        if holder is None and effect.path[1:]:  # In `for link in LINKS: link.autocommit = True`, it may be any item.
            found = code.objects_on(code.without_aliases(effect.path))
            items = (it for each in found if 0 < length(each) <= CONTAINER_ITEMS for it in objects_in(each))
            yield from ((id(it), None) for it in items if hasattr(type(it), str(step)))
    if not issubclass(type(holder), dict | list):
        return
    if effect.action != ASSIGNS or (type(step) is tuple and not effect.arguments[1:]):  # `del` has only a key.
        yield id(holder), POSITIONS
    elif type(step) is tuple:
        key = code.value_of(effect.arguments[-1]) if step == effects.COMPUTED_KEY else step[0]
        if isinstance(holder, list) and type(key) is not int:  # It may be a slice.
            yield id(holder), POSITIONS
        with suppress(Exception):  # The methods of the base classes do not fill in a missing key.
            yield id(holder), id(dict.get(holder, key) if isinstance(holder, dict) else list.__getitem__(holder, key))


def functions_run_by(function: Any) -> list[Code]:
    """Return a function of the user's, and those that it may call."""
    function = function.func if type(function) is partial else function
    function, receivers = (function.__func__, [function.__self__]) if type(function) is MethodType else (function, [])
    if type(function) is not FunctionType or not is_user_scope(function.__globals__):
        return []
    start = Code(function.__code__, function.__globals__, by_parameter(function.__code__, receivers, ()))
    return list(islice(called_from([start]), CALLED_MAX))


def _strings_in(codes: Iterable[CodeType]) -> set[str]:
    constants = (each for code in codes for each in bytecode.constants(code))
    return {it for each in constants for it in (each if type(each) is tuple else [each]) if type(it) is str}


def _added_builtins() -> list[str]:
    """Return the functions that something has added to the built-ins, as `gettext.install` does."""
    namespace = vars(builtins).copy()
    # The interpreter adds `open` last, and the module `site` adds `help` last.
    added = takewhile(lambda name: name not in ("open", "help"), reversed(namespace))
    # `get_ipython` is a method of the notebook's shell, whose pickle would include all of the notebook's variables.
    return [name for name in added if callable(namespace[name]) and name != "get_ipython"]


def current_version() -> tuple[int, int]:
    """Return a value that changes when the script may have more code."""
    return len(sys.modules), len(_cells())


def _cells() -> list[str]:
    """Return the text of each cell that has run, if the script is a notebook."""
    namespace = vars(sys.modules["__main__"])
    return namespace["_ih"] if "get_ipython" in namespace and type(namespace.get("_ih")) is list else []


def _codes() -> dict[CodeType, tuple[dict[str, Any], bool]]:
    """Return the script's code objects, each with its globals and whether it has been started."""
    main = sys.modules["__main__"]
    started = dict.fromkeys(filter(None, map(_compiled, _cells())), vars(main))
    for frame in running_frames():
        name = frame.f_globals.get("__name__")
        if frame.f_globals is vars(main) or (name in sys.modules and may_be_user_module(name)):
            started[frame.f_code] = frame.f_globals
    # The top level has ended in a spawned child, in a thread that outlives it, and at the prompt of `python -i`.
    if (file := file_of(main)) and (file, "<module>") not in ((it.co_filename, it.co_name) for it in started):
        started[code_of_file(main, file)] = vars(main)
    outer = started | {each.__code__: vars(main) for each in functions_of(main)}
    # A tool of the standard library, such as `python -m doctest`, changes libraries only for its own needs.
    if (spec := vars(main).get("__spec__")) and spec.name in sys.stdlib_module_names:
        outer = {code: scope for code, scope in outer.items() if code.co_filename != spec.origin}
    return {each: (scope, each in started) for code, scope in outer.items() for each in bytecode.nested(code)}


@lru_cache(4_096)
def _codes_of(module: str, identity: int) -> list[CodeType]:
    """Return a module's code objects. `identity` is part of the cache key, and changes when the module is reloaded."""
    return list(bytecode.nested(code)) if (code := code_on_disk(module)) else []


@lru_cache(4_096)
def _compiled(text: str) -> CodeType | None:
    with suppress(SyntaxError, ValueError):
        code: CodeType = compile(text, "<cell>", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)
        return code
    return None
