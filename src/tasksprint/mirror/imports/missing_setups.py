"""Finds the script's setup that leaves no trace which could be copied or compared, such as `mimetypes.add_type`."""

import sys
from collections.abc import Collection, Container, Iterable, Iterator
from inspect import CO_OPTIMIZED
from itertools import islice
from os.path import basename
from typing import Any, NamedTuple

from tasksprint.executor.caller_code.imported_code import code_on_disk
from tasksprint.mirror.differences import IN_INITIALIZER
from tasksprint.mirror.imports import library_stores
from tasksprint.mirror.imports.first_uses import assigned_by
from tasksprint.mirror.imports.module_uses import ModuleUses
from tasksprint.mirror.modules.module_snapshots import ModuleSnapshots
from tasksprint.mirror.reading.resolved_paths import Code, called_from
from tasksprint.mirror.reading.script_code import ScriptCode
from tasksprint.pickling import effects
from tasksprint.pickling.module_locations import SCRIPT_NAMES
from tasksprint.worker.settings import REGISTRIES


class Setup(NamedTuple):
    module: str  # A worker lacks the setup once it has imported this module.
    text: str
    is_imported_too: bool  # Whether an import of the script repeats it.
    function: str = ""  # Code that names this function is taken to repeat it.
    home: str = ""  # The module whose code has done it.


def of_libraries(script: ScriptCode) -> list[Setup]:
    guarded = {each[:2] for each in _calls(script, script.past_effects(only_guarded=True))}
    found = [each._replace(is_imported_too=each[:2] not in guarded) for each in _calls(script, script.past_effects())]
    for code, (scope, _) in script.own_codes.items():
        is_top = code.co_name == "<module>" and scope.get("__name__") in SCRIPT_NAMES
        for top, decorator, name in (
            library_stores.unseen_registrations(Code(code, scope), script.read) if is_top else ()
        ):
            line, lines = scope[name].__code__.co_firstlineno, effects.guarded_lines(code)
            text = _text(f"@{top}.{decorator[1:]} for {name}", code.co_filename, line)
            found.append(Setup(top, text, bool(lines) and line not in lines, decorator[1:], name))
    return found


def of_unsent_modules(script: ScriptCode, sent: Collection[str]) -> Iterator[Setup]:
    """A call may find a module that is not sent, as with `import_module(name)`."""
    for module, assigned in (each for each in script.assignments_in_modules() if each[0] not in sent):
        text = f"the script's change to {assigned} does not reach the workers: import {module} by its name in the call"
        yield Setup(module, f"{text}, or repeat the change {IN_INITIALIZER}", False, assigned.split(".")[-1])


def flags_in(snapshots: ModuleSnapshots, modules: Iterable[str]) -> dict[Any, str]:
    """Return `Hints.setup_flags`. They reveal a setup that the script's code does not show, or that it runs later."""
    found, repeated, unsendable = dict[Any, str](), snapshots.initializer_functions(), snapshots.unsendable_names()
    for module in filter(sys.modules.__contains__, modules):
        functions = (it for it in snapshots.script.codes_of(module) if it.co_flags & CO_OPTIMIZED)
        for code in (it for it in functions if any(name in REGISTRIES or name in unsendable for name in it.co_names)):
            function, name = Code(code, vars(sys.modules[module])), code.co_qualname
            for setup in islice(_unrepeated(function, unsendable), 1):
                text = f"the script has run the one-time setup in {module}.{name}, whose {setup} does not reach the "
                text += f"workers: call it {IN_INITIALIZER}"
                fields = (it for each in function.effects for it in assigned_by(function, each))
                found |= dict.fromkeys(fields, "" if (module, name) in repeated else text)
    return found


def _unrepeated(function: Code, unsendable: Container[Any]) -> Iterator[str]:
    """Describe what a function adds to the registries of Python, and assigns in objects that cannot be pickled."""
    for effect in function.effects:
        if effect.is_for_effect:
            (uses := ModuleUses()).add(effect, function)
            yield from (f"use of {top}.{name}" for top, name in uses.unrepeated if top in REGISTRIES)
        elif effect.action == effects.ASSIGNS and effect.path[1:] and effect.path[-2] in unsendable:
            yield f"change to {effects.name_of(effect.path[-2])}"


def _calls(script: ScriptCode, past: Iterable[tuple[Code, effects.Effect]]) -> Iterator[Setup]:
    for code, effect in (each for each in past if each[1].is_for_effect):
        (uses := ModuleUses()).add(effect, code)
        for top, function in uses.unrepeated:
            if code.code in script.own_codes or (top in sys.stdlib_module_names and _is_left_to_script(code)):
                text = _text(f"{top}.{function}", code.code.co_filename, effect.lines.start)
                yield Setup(top, text, False, function, code.scope["__name__"])


def _is_left_to_script(function: Code) -> bool:
    """Return whether a module's function sets something up, and neither its import nor each use of it does that."""
    if effects.returns_value(function.effects) and all(it.action != effects.TESTS for it in function.effects):
        return False
    top = code_on_disk(function.scope["__name__"])
    return top is None or all(each.code != function.code for each in called_from([Code(top, function.scope)]))


def _text(what: str, file: str, line: int) -> str:
    where = f"line {line} of {basename(file)}"
    return f"the script's use of {what} in {where} does not reach the workers: repeat it {IN_INITIALIZER}"
