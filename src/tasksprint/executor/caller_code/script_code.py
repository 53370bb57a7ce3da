"""Reads the script's own code for the facts that its objects cannot tell: what it imports, and what it assigns.

The script's code is that of `__main__`, the cells of a notebook, and the user's functions that are running now. It is
needed for libraries, which are too large to be compared as a whole. Only the parts that this code names are compared.
"""

from __future__ import annotations

import ast
import dis
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from types import BuiltinFunctionType, CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from tasksprint.executor.caller_code.imported_code import functions_of
from tasksprint.executor.caller_code.library_objects import Place, library_objects
from tasksprint.executor.pickling import bytecode
from tasksprint.worker import settings
from tasksprint.worker.pickling.layout import has_identity
from tasksprint.worker.pickling.module_locations import is_library, may_be_user_module

# The modules of the standard library that have a registry which is not among the known settings.
REGISTRIES = frozenset(["builtins", "codecs", "copyreg", "encodings", "mimetypes", "sqlite3"])
_COVERED = frozenset(name.partition(".")[0] for name in settings.LIBRARIES)
_LOADS_LOCAL = ("LOAD_FAST", "LOAD_DEREF")


class Import(NamedTuple):
    name: str  # A module, or perhaps an attribute that is imported from one.
    bound: str  # The variable that the statement assigns.
    is_renamed: bool

    @property
    def module(self) -> str:
        return self.name if self.name in sys.modules else self.name.rpartition(".")[0]


class _Chain(NamedTuple):
    """An expression such as `library.settings.rate`."""

    names: tuple[str, ...]
    is_assigned: bool
    is_for_effect: bool = False  # Whether it is a decorator, or is called and the result is dropped.
    has_constants: bool = False  # Whether that call has arguments, all of which are constants.


@dataclass(slots=True)
class _Facts:
    written: set[str] = field(default_factory=set)
    read: set[str] = field(default_factory=set)  # The variables that are read.
    chains: set[_Chain] = field(default_factory=set)
    # Each import, and the attributes that the same code has used before it.
    imports: list[tuple[Import, frozenset[str]]] = field(default_factory=list)


@dataclass(slots=True)
class ScriptCode:
    written: set[str] = field(default_factory=set)  # The attributes and keys that the code assigns.
    # For each user module that the code imports after other statements, the names that those have used.
    used_before: dict[str, frozenset[str]] = field(default_factory=dict)
    mentioned: set[str] = field(default_factory=set)
    read: set[str] = field(default_factory=set)
    in_functions: set[str] = field(default_factory=set)  # The names in the functions that are not running now.
    qualified: set[str] = field(default_factory=set)  # The globals of modules that it names, as "module.name".
    changed: set[str] = field(default_factory=set)  # The user modules whose globals it may assign.
    unrepeated: set[tuple[str, str]] = field(default_factory=set)  # Setters of libraries, with their top-level modules.
    passed: set[str] = field(default_factory=set)  # The modules that it uses as values.
    imports: dict[Import, None] = field(default_factory=dict)
    places: dict[Place, None] = field(default_factory=dict)  # The parts of libraries that the code may change.


def fingerprint() -> tuple[int, int]:
    """Return a value that changes when `read_script` may find something new."""
    return len(sys.modules), len(sys.modules["__main__"].__dict__.get("_ih", ()))


def read_script() -> ScriptCode:
    found = ScriptCode()
    codes, running = _codes()
    for code, namespace in codes:
        facts = _facts(code, namespace.get("__package__") or "")
        found.written |= facts.written
        found.mentioned |= bytecode.names_in(code)
        found.read |= facts.read
        latest = -1
        for each, used in facts.imports:
            found.imports[each] = None
            found.qualified.add(each.name)
            module = each.module
            if module in sys.modules and may_be_user_module(module):
                position = list(sys.modules).index(module)
                if used and position > latest:  # Otherwise an earlier import had loaded it.
                    found.used_before[module] = used
                latest = max(latest, position)
        for chain in sorted(facts.chains):
            with suppress(Exception):  # A proxy may raise anything when it is inspected.
                _follow(chain, namespace, found)
        for inner in (each for each in bytecode.nested(code) if each not in running and each.co_name != "<module>"):
            found.in_functions.update(inner.co_names)
    found.changed = {name for name in list(sys.modules) if _has_data(name, found.written) and may_be_user_module(name)}
    # A function that is not running may be an initializer or a call.
    found.unrepeated = {each for each in found.unrepeated if each[1].rpartition(".")[2] not in found.in_functions}
    return found


def _has_data(module: str, names: set[str]) -> bool:
    attributes = vars(sys.modules[module]) if names and type(sys.modules.get(module)) is ModuleType else {}
    return any(not callable(attributes[name]) for name in attributes.keys() & names)


def _codes() -> tuple[list[tuple[CodeType, dict[str, Any]]], set[CodeType]]:
    """Return the outermost code objects with their globals, and all that have been started."""
    main = sys.modules["__main__"]
    found: dict[CodeType, dict[str, Any]] = {}
    is_notebook = "get_ipython" in vars(main)
    for text in vars(main).get("_ih", ()) if is_notebook else ():
        if (cell := _compiled(text)) is not None:
            found[cell] = vars(main)
    frames: list[Any] = [sys._current_frames().get(threading.main_thread().ident or 0), sys._getframe()]
    while frames:  # The list holds this function's own frame. That cycle would keep the callers' arguments alive.
        frame = frames.pop(0)
        while frame is not None:
            name = frame.f_globals.get("__name__")
            if frame.f_globals is vars(main) or (name in sys.modules and may_be_user_module(name)):
                found[frame.f_code] = frame.f_globals
            frame = frame.f_back
    running = set(found)
    found |= {each.__code__: vars(main) for each in functions_of(main)}
    inner = {each for code in found for each in bytecode.nested(code) if each is not code}
    return [(code, namespace) for code, namespace in found.items() if code not in inner], running


@lru_cache(4_096)
def _compiled(text: str) -> CodeType | None:
    with suppress(SyntaxError, ValueError):
        code: CodeType = compile(text, "<cell>", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True)
        return code
    return None


@lru_cache(4_096)
def _facts(outer: CodeType, package: str) -> _Facts:
    facts = _Facts()
    for code in bytecode.nested(outer):
        steps = bytecode.steps_of(code)
        chain: tuple[str, ...] = ()
        used: set[str] = set()
        effects = {each[0].offset: each for each in bytecode.statements(code) if _is_for_effect(each)}
        for place, step in enumerate(steps):
            if chain and step.opname in ("LOAD_ATTR", "LOAD_METHOD"):
                chain += (step.argval,)
                used.add(step.argval)
                continue
            is_store = step.opname in ("STORE_ATTR", "DELETE_ATTR")
            if is_store:
                facts.written.add(step.argval)
                used.add(step.argval)
            elif step.opname == "STORE_SUBSCR" and isinstance(steps[place - 1].argval, str):
                facts.written.add(steps[place - 1].argval)
            elif step.opname == "IMPORT_NAME":
                facts.imports += ((each, frozenset(used)) for each in _imports(steps, place, package))
            if chain and step.opname == "COPY" and place + 1 < len(steps) and steps[place + 1].opname == "LOAD_ATTR":
                facts.chains.add(_Chain((*chain, steps[place + 1].argval), is_assigned=True))  # As in `a.b += 1`.
            if chain and is_store:
                facts.chains.add(_Chain((*chain, step.argval), is_assigned=True))
            elif chain:
                statement = effects.get(steps[place - len(chain)].offset, [])
                arguments = {each.opname for each in statement[len(chain) : -2]}
                has_constants = bool(arguments) and arguments <= {"LOAD_CONST", "LOAD_SMALL_INT"}
                facts.chains.add(_Chain(chain, False, bool(statement), has_constants))
            is_variable = step.opname.startswith(("LOAD_GLOBAL", "LOAD_NAME", "LOAD_FAST", "LOAD_DEREF"))
            chain = ((step.argval[-1] if isinstance(step.argval, tuple) else step.argval),) if is_variable else ()
            facts.read.update(chain)
            used.update(chain)
    return facts


def _is_for_effect(statement: list[dis.Instruction]) -> bool:
    operations = [each.opname for each in statement]
    is_called = len(operations) > 2 and operations[-2].startswith("CALL")
    return is_called and (operations[-1] == "POP_TOP" or "MAKE_FUNCTION" in operations)


def _imports(steps: list[dis.Instruction], place: int, package: str) -> Iterator[Import]:
    module, taken = bytecode.import_at(steps, place, package)
    stores = (step.argval for step in steps[place:] if step.opname.startswith("STORE_"))
    if not taken:
        bound = next(stores, "")
        yield Import(module, bound, bound != module.partition(".")[0])
    for each in taken:
        yield (
            Import(module, "*", is_renamed=True) if each == "*" else Import(f"{module}.{each}", next(stores, ""), True)
        )


def _follow(chain: _Chain, namespace: dict[str, Any], found: ScriptCode) -> None:
    """Record the parts of libraries, and the modules, that an expression may change."""
    first, *names = chain.names
    value: Any = namespace[first] if first in namespace else sys.modules.get(first)
    if has_identity(type(value)) and type(value) is not FunctionType and (owner := library_objects.place_of(value)):
        found.places[owner] = None
    place = Place("", "", "")
    for position, name in enumerate(names, 1):
        if name == "__dict__":
            found.passed.update([value.__name__] if type(value) is ModuleType else [])
            return
        if issubclass(type(value), ModuleType):
            attributes = object.__getattribute__(value, "__dict__")  # This does not load a lazily imported module.
            place = Place(attributes.get("__name__", ""), "", name)
        elif issubclass(type(value), type):
            attributes, place = vars(value), Place(value.__module__, value.__qualname__, name)
        else:
            return
        value = attributes.get(name)
        found.qualified.add(f"{place.module}.{name}")
        is_data = has_identity(type(value)) and not hasattr(type(value), "__get__") and not name.startswith("__")
        if is_library(place.module) and (is_data or (chain.is_assigned and position == len(names))):
            found.places[place] = None
    if type(value) is ModuleType and not chain.is_assigned:
        found.passed.add(value.__name__)
    elif type(value) is MethodType and chain.is_for_effect and (owner := library_objects.place_of(value.__self__)):
        found.places[owner] = None
    elif type(value) in (FunctionType, BuiltinFunctionType) and is_library(home := value.__module__ or place.module):
        top = home.partition(".")[0].lstrip("_")
        is_standard, is_compiled = top in sys.stdlib_module_names, type(value) is BuiltinFunctionType
        # Compiled code that gets only constants, and whose result is dropped, can only act on something outside.
        is_unseen = top in REGISTRIES - {"builtins"} if is_standard else is_compiled and chain.has_constants
        if is_unseen and chain.is_for_effect and top not in _COVERED:
            found.unrepeated.add((top, f"{top}.{value.__name__}"))
        elif not is_compiled:  # The private state of the standard library belongs to the process.
            places = _changed_by(value, is_for_effect=chain.is_for_effect)
            found.places.update((it, None) for it in places if not (is_standard and it.name.startswith("_")))


@lru_cache(4_096)
def _changed_by(function: FunctionType, *, is_for_effect: bool) -> list[Place]:
    """Return the globals of a library's function if it stores what it is given, or only stores constants."""
    code, namespace = function.__code__, function.__globals__
    assigned, used = bytecode.globals_assigned(code), bytecode.globals_used(code)
    data = {name for name in used if has_identity(type(namespace.get(name))) and not callable(namespace.get(name))}
    statements = [statement for each in bytecode.nested(code) for statement in bytecode.statements(each)]
    read = {step.argval for each in statements for step in each if step.opname == "LOAD_GLOBAL"}
    is_setter = bool(assigned) and not assigned & read and is_for_effect
    for *steps, last in statements:
        has_input = any(step.opname.startswith(_LOADS_LOCAL) for step in steps)
        if last.opname == "STORE_GLOBAL":
            is_setter |= has_input and (is_for_effect or (len(steps) == 1 and code.co_argcount > 0))
        elif last.opname in ("STORE_ATTR", "STORE_SUBSCR", "POP_TOP") and is_for_effect and has_input:
            targets = steps[:1] if last.opname == "POP_TOP" else steps
            is_setter |= any(step.opname == "LOAD_GLOBAL" and step.argval in data for step in targets)
    module = namespace.get("__name__", "")
    return [Place(module, "", name, True) for name in sorted(assigned | data) if is_setter and is_library(module)]
