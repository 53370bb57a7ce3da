"""Finds the code that calls may run: that of the functions and classes which the script passes as arguments."""

from collections.abc import Iterator
from inspect import CO_OPTIMIZED
from itertools import islice
from types import CodeType, FunctionType
from typing import Any

from tasksprint.mirror.reading.resolved_paths import Code, by_parameter, called_from, is_user_scope, target
from tasksprint.mirror.reading.script_code import CALLED_MAX, ScriptCode
from tasksprint.pickling import effects, layout


def of(script: ScriptCode) -> list[list[Code]]:
    """Return the user's functions that each may run. An initializer is among them, and so is a key of `sorted`."""
    running = {code for code, (_, has_run) in script.own_codes.items() if has_run}
    starts = {it[0].code: it for each in script.called for it in _passed_by(Code(*each)) if it}
    return [list(islice(called_from(each), CALLED_MAX)) for code, each in starts.items() if code not in running]


def _passed_by(code: Code) -> Iterator[list[Code]]:
    for path in {each.path for each in code.effects if each.action == effects.READS}:
        holder, value = code.objects_on(path)[-2:]
        if issubclass(type(value), type):
            yield [it for base in value.__mro__ for each in vars(base).values() for it in _started(value, each)]
        else:
            yield _started(holder, value)
    for inner in (each for each in code.code.co_consts if type(each) is CodeType):
        if inner.co_name == "<lambda>" or (code.code.co_flags & CO_OPTIMIZED and inner.co_name.isidentifier()):
            yield [Code(inner, code.scope)]


def _started(holder: Any, value: Any) -> list[Code]:
    """Return the user's function that an attribute stands for, without its decorators."""
    if issubclass(type(value), type):
        return []
    function, receivers = target(holder, value)
    wrapped = layout.own_dict(function or value).get("__wrapped__")
    found = (each for each in (function, wrapped) if type(each) is FunctionType and is_user_scope(each.__globals__))
    return [Code(each.__code__, each.__globals__, by_parameter(each.__code__, receivers, ())) for each in found]
