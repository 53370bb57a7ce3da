"""The members that Python generates for dataclasses, named tuples and enums.

They have no source, and differ between versions of Python. So another Python generates them again, and a digest covers
what they are made of instead.
"""

import collections
import dataclasses
import enum
from collections.abc import Mapping
from types import FunctionType
from typing import Any, ClassVar

from tasksprint.pickling import translation
from tasksprint.pickling.class_annotations import annotation_texts, annotations_of
from tasksprint.pickling.sources import Identity

OPTIONS = ("init", "repr", "eq", "order", "unsafe_hash", "frozen")
FIELD_OPTIONS = ("default", "default_factory", "init", "repr", "hash", "compare", "kw_only")
_KINDS: dict[str, Any] = {"_FIELD_CLASSVAR": ClassVar, "_FIELD_INITVAR": dataclasses.InitVar}
_HOMES = ("dataclasses", "enum")


def is_generated(kind: type, name: str) -> bool:
    """Return whether Python has made this member of a class. Its records with special names do not count."""
    member = vars(kind)[name]
    function = getattr(member, "__func__", member) if isinstance(member, classmethod | staticmethod) else member
    if type(function) is FunctionType:
        return is_generated_method(function, name)
    if isinstance(kind, enum.EnumType):
        return name in kind.__members__ or (_is_reserved(name) and not name.startswith("__"))
    return False


def is_generated_method(function: FunctionType, name: str) -> bool:
    code = vars(function).get("__wrapped__", function) if name == "__repr__" else function
    is_method = type(code) is FunctionType and translation.is_generated(Identity.of(code.__code__))
    return is_method or "_tuple_new" in function.__globals__ or function.__globals__.get("__name__") in _HOMES


def _is_reserved(name: str) -> bool:
    return name.startswith("_") and name.endswith("_")


def internal_names(kind: type) -> list[str]:
    """Return the members in which Python implements a dataclass, a named tuple or an enum."""
    public = kind.__members__ if isinstance(kind, enum.EnumType) else ()
    found = (name for name in vars(kind) if name.startswith("__dataclass_") or is_generated(kind, name))
    return [name for name in found if name not in public]


def written_members(members: Mapping[str, Any]) -> list[tuple[str, Any]]:
    """Return those members of a class that are no records of Python's own, such as its module or its first line."""
    return [(name, each) for name, each in sorted(members.items()) if _is_written(name, each)]


def _is_written(name: str, member: Any) -> bool:
    is_code = isinstance(member, FunctionType | staticmethod | classmethod | property)
    return (is_code and "annotate" not in name) or not (name.startswith("__") and name.endswith("__"))


def own_members(kind: type) -> dict[str, Any]:
    return {name: each for name, each in vars(kind).items() if not is_generated(kind, name)}


def recipe(kind: type) -> list[Any]:
    """Return what the generated members of a class depend on."""
    found: list[Any] = []
    if "__dataclass_fields__" in vars(kind):
        found += options_of(kind), fields_of(kind), [dict(each.metadata) for each in _fields(kind)]
    if "_field_defaults" in vars(kind) and "__new__" in vars(kind):
        found.append(kind.__new__.__defaults__)
    if isinstance(kind, enum.EnumType):
        members: Any = kind.__members__
        found += [
            (name, each._value_, {key: it for key, it in vars(each).items() if not _is_reserved(key)})
            for name, each in members.items()
        ]
    return found


def declarations(kind: Any) -> list[Any]:
    """Return the `recipe` of a class, its annotations, and the fields that pydantic or msgspec have taken out of it."""
    found = [*recipe(kind), annotation_texts(kind)]
    found += (vars(kind)[name] for name in ("__pydantic_fields__", "__private_attributes__") if name in vars(kind))
    if hasattr(type(kind), "__struct_config__"):
        defaults, config = [getattr(it, "factory", it) for it in kind.__struct_defaults__], kind.__struct_config__
        options = {name: getattr(config, name) for name in dir(config) if not name.startswith("_")}
        found += annotations_of(kind), kind.__struct_encode_fields__, defaults, options
    return found


def options_of(kind: Any) -> dict[str, bool]:
    return {name: getattr(kind.__dataclass_params__, name) for name in OPTIONS} | {"slots": "__slots__" in vars(kind)}


def fields_of(kind: type) -> list[tuple[str, str, dict[str, Any]]]:
    """Return the name, the kind and the options of each field of a dataclass."""
    return [
        (each.name, each._field_type.name, {it: getattr(each, it) for it in FIELD_OPTIONS if _is_given(each, it)})
        for each in _fields(kind)
    ]


def _fields(kind: Any) -> list[Any]:
    return list(kind.__dataclass_fields__.values())


def _is_given(field: Any, option: str) -> bool:
    value = getattr(field, option)
    return value is not dataclasses.MISSING and type(value).__name__ != "_MISSING_TYPE"  # A pickle may have a copy.


def regenerate(kind: type) -> None:
    """Replace the generated methods that another Python has stored."""
    if "__dataclass_fields__" not in vars(kind) and "_fields" not in vars(kind):
        return
    if not (names := [name for name, each in vars(kind).items() if _has_stub(each) and is_generated(kind, name)]):
        return
    twin = _dataclass_like(kind) if "__dataclass_fields__" in vars(kind) else _named_tuple_like(kind)
    for name in (each for each in names if each in vars(twin)):
        member = vars(twin)[name]
        function, stub = (getattr(each, "__func__", each) for each in (member, vars(kind)[name]))
        for attribute in ("__qualname__", "__module__", "__annotations__"):
            setattr(function, attribute, getattr(stub, attribute))
        for cell in function.__closure__ or ():
            if isinstance(held := cell.cell_contents, type) and "$twin" in vars(held):
                cell.cell_contents = kind
        setattr(kind, name, member)


def _has_stub(member: Any) -> bool:
    function = member.__func__ if isinstance(member, classmethod | staticmethod) else member
    if type(function) is not FunctionType:
        return False
    return bool(translation.stub_contents(function.__code__)) or _has_stub(vars(function).get("__wrapped__"))


def _dataclass_like(kind: Any) -> type:
    body: dict[str, Any] = {"__annotations__": {}, "$twin": True, "__doc__": kind.__name__}
    for (name, sort, options), field in zip(fields_of(kind), _fields(kind), strict=True):
        body[name] = dataclasses.field(**options)
        body["__annotations__"][name] = _KINDS.get(sort) or field.type
    if hasattr(kind, "__post_init__"):
        body["__post_init__"] = None
    twin: Any = dataclasses.dataclass(type(kind.__name__, (), body), **options_of(kind))
    own, new = ([each.__dataclass_params__, *_fields(each)] for each in (kind, twin))
    for old, model in zip(own, new, strict=True):  # A later Python has further options.
        for slot in (it for it in type(model).__slots__ if not hasattr(old, it) or not _is_given(old, it)):
            setattr(old, slot, getattr(model, slot))
    return twin  # type: ignore[no-any-return]


def _named_tuple_like(kind: Any) -> type:
    return collections.namedtuple(kind.__name__, kind._fields, rename=True, defaults=kind.__new__.__defaults__)
