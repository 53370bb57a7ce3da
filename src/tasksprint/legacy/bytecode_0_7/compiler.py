"""A program for any Python from 3.11 on, which needs only its standard library. It compiles a text, and never runs it.

Its input is the marshalled name of a function and its arguments, and its output the marshalled result. A script also
imports this module, for the digests of its own Python.
"""

from __future__ import annotations

import dis
import hashlib
import marshal
import sys
from bisect import bisect_left
from collections.abc import Iterator
from types import CodeType
from typing import Any

_PADDING = ("NOP", "EXTENDED_ARG", "NOT_TAKEN")
_JUMPS = frozenset(dis.hasjrel + dis.hasjabs)
_PARAMETER_FLAGS = 0x04 | 0x08 | 0x20 | 0x80 | 0x200
_FIELDS = """argcount posonlyargcount kwonlyargcount nlocals stacksize flags code consts names varnames filename name
    qualname firstlineno linetable exceptiontable freevars cellvars""".split()  # noqa: SIM905
_OF_FUNCTION = [f"__{it}__" for it in "name qualname module doc defaults kwdefaults annotations dict".split()]  # noqa: SIM905
_OF_MODULE = ("__package__", "__name__", "__path__", "__file__")
_TOP_LEVEL_AWAIT = 0x2000
_described: list[Any] = []  # This keeps each `id` from being reused.


def about() -> tuple[str, str, str]:
    return sys.executable, f"{sys.version_info.major}.{sys.version_info.minor}", sys.base_prefix


def compiled(text: str, file: str, flags: int, optimize: int, with_digests: bool) -> list[tuple[Any, ...]]:
    """Describe the code of a module and all that is inside it. Each item ends with the place in the text, or None."""
    try:
        top = compile(text, file, "exec", flags | _TOP_LEVEL_AWAIT, dont_inherit=True, optimize=optimize)
    except (SyntaxError, ValueError):
        return []
    parents = (each for each in _nested(top) if CodeType in map(type, each.co_consts))
    loads = (step for each in parents for step in dis.get_instructions(each) if type(step.argval) is CodeType)
    found = [(top, None), *((step.argval, tuple(step.positions or ())) for step in loads)]
    return [(*described(code), span) if with_digests else (parts_of(code), span) for code, span in found]


def described(code: CodeType) -> tuple[list[Any], str, list[tuple[str, ...]]]:
    return parts_of(code), digest_of(code), chains_of(code)


def parts_of(code: CodeType) -> list[Any]:
    """Return the arguments of `CodeType`. Code among the constants becomes such a list too."""
    parts = [getattr(code, f"co_{name}") for name in _FIELDS]
    if CodeType in map(type, code.co_consts):  # Otherwise other code may share the tuple, which a pickle shows.
        parts[7] = tuple(parts_of(each) if type(each) is CodeType else each for each in code.co_consts)
    return parts


def _nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield from _nested(each)


# --- The digests of release 0.7 ---


def chains_of(code: CodeType) -> list[tuple[str, ...]]:
    """Return the globals that code uses, each with the attributes that it reads of them directly."""
    found: list[list[str]] = []
    for each in _nested(code):
        is_open = False
        for step in dis.get_instructions(each):
            if step.opname in ("LOAD_GLOBAL", "LOAD_NAME"):
                found.append([step.argval])
                is_open = True
            elif is_open and step.opname in ("LOAD_ATTR", "LOAD_METHOD"):
                found[-1].append(step.argval)
            elif step.opname != "EXTENDED_ARG":
                is_open = False
    return sorted(set(map(tuple, found)))


def digest_of(code: CodeType) -> str:
    bytecode: Any = dis.Bytecode(code)
    offsets: list[int] = []
    rows: list[tuple[str, Any]] = []
    for each in bytecode:
        for row in _rows_of(each, code):
            offsets.append(each.offset)
            rows.append(row)
        if each.opname == "STORE_NAME" and each.argval in ("__firstlineno__", "__doc__"):
            del offsets[-2:], rows[-2:]
    rows = [(name, bisect_left(offsets, it) if dis.opmap.get(name) in _JUMPS else it) for name, it in rows]
    handlers = [(*(bisect_left(offsets, it) for it in each[:3]), *each[3:]) for each in bytecode.exception_entries]
    counts = code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount, code.co_flags & _PARAMETER_FLAGS
    return _hashed(_text_of((rows, handlers, counts, code.co_varnames)))


def _rows_of(instruction: dis.Instruction, code: CodeType) -> list[tuple[str, Any]]:
    name, value = instruction.opname.replace("_BORROW", ""), instruction.argval
    if name in _PADDING:
        return []
    if name.count("_FAST") == 2:
        first, _, second = name.partition("_FAST_")
        return [(f"{first}_FAST", value[0]), (second, value[1])]
    if name == "KW_NAMES":
        return [(name, code.co_consts[instruction.arg or 0])]
    is_named = instruction.opcode in dis.hasname or callable(value)
    return [(name, instruction.argrepr if is_named else value)]


def _text_of(value: Any) -> str:
    if isinstance(value, CodeType):
        return _hashed(digest_of(value))
    if isinstance(value, tuple | list):
        return _hashed(f"({','.join(map(_text_of, value))})")
    if isinstance(value, frozenset):
        return _hashed(f"{{{','.join(sorted(map(_text_of, value)))}}}")
    if callable(value):  # The conversion in an f-string.
        return _hashed(value.__qualname__)
    return hex(value) if type(value) is int else repr(value)


def _hashed(text: str) -> str:
    return hashlib.sha256(text.encode(errors="backslashreplace")).hexdigest()[:32]


# --- The members that this Python generates for a class ---


def dataclass_members(name: str, options: dict[str, bool], fields: list[Any], has_post_init: bool) -> list[Any]:
    import dataclasses
    import typing

    kinds: dict[str, Any] = {"_FIELD_CLASSVAR": typing.ClassVar, "_FIELD_INITVAR": dataclasses.InitVar}
    body: dict[str, Any] = {"__annotations__": {}, **({"__post_init__": None} if has_post_init else {})}
    for field, kind, given in fields:
        body["__annotations__"][field] = kinds.get(kind) or _Value(field, "type")
        values: Any = {key: _Value(field, key) if key.startswith("default") else each for key, each in given.items()}
        body[field] = dataclasses.field(**values)
    return _members(dataclasses.dataclass(type(name, (), body), **options))


def tuple_members(name: str, fields: list[str]) -> list[Any]:
    import collections

    return _members(collections.namedtuple(name, fields, rename=True))


def enum_members(name: str, base: str, mixin: str) -> list[Any]:
    import builtins
    import enum

    return _members(getattr(enum, base)(name, ["A"], module="__main__", type=getattr(builtins, mixin, None)))


class _Value:
    """Stands for an option of a field, whose value only the script has."""

    def __init__(self, field: str, option: str) -> None:
        self.field, self.option = field, option


def _members(kind: type) -> list[Any]:
    return [(name, _plain(each, kind) if _is_function(each) else None) for name, each in vars(kind).items()]


def _is_function(member: Any) -> bool:
    return type(member) in (type(_members), classmethod, staticmethod)


def dataclass_slots(name: str) -> list[str]:
    import dataclasses

    return list(getattr(dataclasses, name).__slots__)


def _plain(value: Any, kind: type) -> tuple[int, tuple[Any, ...]]:
    """Describe a generated member, or a part of one, as data that `marshal` can write. A pickle shows its identity."""
    _described.append(value)
    return id(value), _description(value, kind)


def _description(value: Any, kind: type) -> tuple[Any, ...]:
    if value is kind:
        return ("class",)
    if type(value) is _Value:
        return "field", value.field, value.option
    if type(value) in (classmethod, staticmethod):
        return type(value).__name__, _plain(value.__func__, kind)
    if type(value) in (tuple, list, dict):
        items = value.items() if type(value) is dict else enumerate(value)
        return type(value).__name__, [(key, _plain(each, kind)) for key, each in items]
    if type(value) is type(_plain):
        cells = tuple(each.cell_contents for each in value.__closure__ or ())
        attributes = {name: getattr(value, name) for name in _OF_FUNCTION}
        steps = (step for each in _nested(value.__code__) for step in dis.get_instructions(each))
        used = [step.argval for step in steps if step.opname == "LOAD_GLOBAL"]
        home = value.__globals__ if "<locals>" in value.__code__.co_qualname or "_tuple_new" in used else {}
        shown = {name: home[name] for name in (*_OF_MODULE, *used) if name in home}
        held = _plain((attributes, cells, shown), kind)
        return "function", value.__globals__["__name__"], used, described(value.__code__), held
    if type(value) is type(sys):
        return "named", value.__name__, ""
    if value is None or type(value) in (bool, int, str, set):
        return "constant", value
    if callable(value) and hasattr(value, "__qualname__"):
        return "named", value.__module__ or "builtins", value.__qualname__
    return "instance", type(value).__module__, type(value).__qualname__


if __name__ == "__main__":
    function, arguments = marshal.loads(sys.stdin.buffer.read())
    sys.stdout.buffer.write(marshal.dumps(globals()[function](*arguments)))
