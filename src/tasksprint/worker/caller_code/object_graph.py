"""The form in which the state of modules travels: a graph with one numbered `Record` for each object.

A pickle can only make a copy. A worker, however, has imported the module itself, and must change the objects that it
already has. So each record says where its object is found (`parent` and `step`), and what its *fields* contain. An
object that cannot be read field by field, such as an array, is a *leaf*, and is compared through its pickle.

`executor.caller_code.module_objects` writes the records, and `module_state` applies them. Records are part of stored
calls, so their format must not change.
"""

from __future__ import annotations

import abc
import io
import sys
import threading
from abc import ABCMeta
from collections import OrderedDict, defaultdict
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from enum import Enum, EnumType
from functools import lru_cache
from types import BuiltinFunctionType, CellType, FunctionType, MemberDescriptorType, ModuleType, SimpleNamespace
from typing import Any, NamedTuple, TypeVar
from weakref import WeakValueDictionary

from tasksprint.worker.pickling import blobs, by_value

# The kinds of record. The comments say what `Record.content` holds.
ROOT = 0  # The namespace of a module, or of a library's class. As for NAMED.
MODULE = 1  # A reference to a module. Its name.
NAMED = 2  # A class, or a function of a library. Its module and its qualified name.
SCRIPT = 3  # A function or class of the script. Its qualified name.
FUNCTION = 4  # The module with its globals, and its marshalled code, or None if a `def` of that module has it.
OBJECT = 5  # An instance, dict, list or closure cell. The number of its class, or None if it cannot be rebuilt.
TUPLE = 6  # None.
LEAF = 7  # The digest of its pickle, and the pickle, or the number of its upload, or None if it is too large to send.
OPAQUE = 8  # An object that cannot be pickled. The reason.

ITEMS_MAX = 500  # A longer container of atoms is a leaf.
ATOM_CHARS = 16 << 10  # A longer string is a leaf.
# The value of a field is an atom, or a list with the number of a record, or this marker for a field to be left alone.
KEEP = [-1]
CONTENTS = "$contents"  # The step to the value of a context variable, or to the result of a cached function.
_REGISTERED = "$registered "  # The start of the step to a virtual subclass of an abstract class.
ANY = ""  # The signature for which any object can stand.
MISSING: Any = object()
GENERATORS = ("Random", "RandomState", "Generator", "SeedSequence")  # The types of `random` and numpy.
_HEAP_TYPE, _IMMUTABLE_TYPE = 1 << 9, 1 << 8
_BASES = frozenset([object, dict, list, OrderedDict, defaultdict, SimpleNamespace, CellType])
_FUNCTION_ATTRIBUTES = ("__defaults__", "__kwdefaults__", "__name__", "__qualname__", "__module__")
# These are compared by identity, but are pickled by name or are not state.
_NEVER_SHARED = frozenset(
    ["Logger", "RootLogger", "ufunc", "_ArrayFunctionDispatcher", "PickleBuffer", "memoryview", "ellipsis", "NAType"]
)

_T = TypeVar("_T")
# A string is the name of an attribute, a tuple holds a key, and an integer is a position.
Step = str | tuple[Any] | int


class Record(NamedTuple):
    kind: int
    signature: str  # A worker's object can stand for this one only if it has the same `signature`.
    parent: int  # The number of the object in which this one was first found, or -1.
    step: Step
    content: Any
    fields: dict[Step, Any]
    is_whole: bool = True  # Whether the object has no other fields.
    is_internal: bool = False  # Whether it is part of a library's object, and so of no concern to the user.


def once_per_class(function: Callable[[Any], _T]) -> Callable[[Any], _T]:
    return lru_cache(4_096)(function)


def is_atom(value: Any) -> bool:
    """Return whether the value is small and immutable, so that a field can hold it directly."""
    kind = type(value)
    if kind is tuple:
        return len(value) <= ITEMS_MAX and all(map(is_atom, value))
    return kind in blobs.SIMPLE and (kind not in (str, bytes) or len(value) <= ATOM_CHARS)


def is_same_atom(one: Any, other: Any) -> bool:
    """Return whether an atom equals a value. Unlike `==`, this tells 1 from 1.0, and finds NaN equal to itself."""
    if type(one) is not type(other):
        return False
    if type(one) in (tuple, list):
        return len(one) == len(other) and all(map(is_same_atom, one, other))
    return repr(one) == repr(other) if type(one) in (float, complex) else bool(one == other)


def is_same_record(one: Record, other: Record) -> bool:
    if one is other or (one.kind, one.content) != (other.kind, other.content):
        return one is other
    return is_same_atom(list(one.fields.items()), list(other.fields.items()))


@once_per_class
def has_identity(kind: type) -> bool:
    """Return whether it can matter that two references are to the same instance of this class."""
    if issubclass(kind, type | ModuleType | Enum | BuiltinFunctionType) or kind in blobs.SIMPLE:
        return False
    if kind.__name__ in _NEVER_SHARED or str(kind.__module__).partition(".")[0] in ("tasksprint", "typing"):
        return False
    if kind.__hash__ is None or kind.__hash__ is object.__hash__:
        return True
    # An instance with a hash of its own is usually a value, such as a path. The user's classes make no such promise.
    return bool(kind.__dictoffset__) and is_open(kind) and not has_own_pickling(kind)


@once_per_class
def is_open(kind: type) -> bool:
    """Return whether the fields of an instance are all of its state, because no part of it is written in C."""
    return not issubclass(kind, Enum) and all(
        each in _BASES
        or (
            each.__flags__ & (_HEAP_TYPE | _IMMUTABLE_TYPE) == _HEAP_TYPE
            and not isinstance(vars(each).get("__new__"), BuiltinFunctionType)
        )
        for each in kind.__mro__
    )


def is_of_executor(kind: type) -> bool:
    """Return whether instances are futures or handles. Pickling one has effects, so it is done only for a call."""
    return str(kind.__module__).startswith("tasksprint.executor.")


def has_own_pickling(kind: type) -> bool:
    return bool(pickling_owners(kind))


def pickling_owners(kind: type) -> list[type]:
    """Return the classes that define how an instance is pickled."""
    hooks = ("__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__getnewargs__", "__getnewargs_ex__")
    return [each for each in kind.__mro__ if each not in _BASES and any(name in vars(each) for name in hooks)]


def signature(value: Any) -> str:
    kind = type(value)
    if kind is FunctionType:
        code = value.__code__
        return f"function {value.__globals__.get('__name__')}.{code.co_qualname} {code.co_firstlineno}"
    if issubclass(kind, type) or kind is by_value.CachedFunction:
        return f"{kind.__name__} {getattr(value, '__module__', '')}.{getattr(value, '__qualname__', '')}"
    return f"module {_own_dict(value).get('__name__')}" if issubclass(kind, ModuleType) else _name_of(kind)


@once_per_class
def _name_of(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def fields_of(value: Any) -> dict[Step, Any]:
    """Return the attributes and items of an object, without running any code of its class."""
    kind = type(value)
    if kind is WeakValueDictionary:
        return {(key,): each for key, each in value.items() if is_atom(key)}
    found: dict[Step, Any] = dict(_own_dict(value))
    if issubclass(kind, ABCMeta):
        registered = filter(None, (each() for each in abc._get_dump(value)[0]))  # type: ignore[attr-defined]
        found |= {_REGISTERED + signature(each): each for each in sorted(registered, key=signature)}
    if kind is FunctionType:
        found |= {name: getattr(value, name) for name in _FUNCTION_ATTRIBUTES}
        found.update(enumerate(value.__closure__ or ()))
    if issubclass(kind, EnumType):  # Some versions of Python keep the members elsewhere.
        found.update(vars(value).get("_member_map_", {}))
    elif kind is threading.local:
        found.update(vars(value))
    elif kind is ContextVar and value.get(MISSING) is not MISSING:
        found[CONTENTS] = value.get()
    for name, slot in _slots(kind).items():
        with suppress(AttributeError, ValueError):
            found[name] = slot.__get__(value)
    if issubclass(kind, dict):
        items = list(_dict_base(kind).items(value))
        if all(is_atom(key) for key, _ in items):
            found.update(((key,), each) for key, each in items)
        else:
            found.update(enumerate(each for pair in items for each in pair))
    elif issubclass(kind, list) or kind is tuple:
        found.update(enumerate(list.copy(value) if kind is not tuple else value))
    return found


def global_at(module: str, name: str) -> Any:
    """Return a global of a module if that is imported, or else MISSING."""
    return _own_dict(sys.modules.get(module)).get(name, MISSING)


def set_field(value: Any, step: Step, new: Any) -> None:
    """Set an attribute or a key, or delete it if `new` is MISSING."""
    kind = type(value)
    if isinstance(step, str) and step.startswith(_REGISTERED):
        if new is not MISSING:
            value.register(new)
    elif isinstance(step, tuple):
        _set_key(_dict_base(kind), value, step[0], new)
    elif kind is threading.local:
        _set_key(dict, vars(value), step, new)
    elif kind is ContextVar:
        if new is not MISSING:
            value.set(new)
    elif issubclass(kind, type):
        if new is MISSING:
            type.__delattr__(value, str(step))
        else:
            type.__setattr__(value, str(step), new)
    elif slot := _slots(kind).get(str(step)):
        if new is MISSING:
            slot.__delete__(value)
        else:
            slot.__set__(value, new)
    elif kind is FunctionType and step in _FUNCTION_ATTRIBUTES:
        setattr(value, str(step), new)
    else:
        attributes = _own_dict(value)
        _set_key(type(attributes), attributes, step, new)


def _set_key(base: Any, mapping: Any, key: Any, new: Any) -> None:
    """Set or delete a key with the methods of the class `base`."""
    if new is MISSING:
        base.pop(mapping, key, None)
    else:
        base.__setitem__(mapping, key, new)


def set_items(value: Any, fields: dict[Step, Any]) -> None:
    """Replace the items of a list or dict by those among `fields`, in their order."""
    in_order = [each for step, each in fields.items() if isinstance(step, int)]
    if issubclass(type(value), list):
        list.__setitem__(value, slice(None), in_order)
    elif issubclass(type(value), dict | WeakValueDictionary):
        base = _dict_base(type(value))
        base.clear(value)
        keyed = [(step[0], each) for step, each in fields.items() if isinstance(step, tuple)]
        for key, each in [*keyed, *zip(in_order[::2], in_order[1::2], strict=True)]:
            base.__setitem__(value, key, each)


def restore_fields(value: Any, fields: dict[Step, Any]) -> None:
    """Give an object the fields that it had earlier. A module keeps the submodules that it has gained."""
    now = fields_of(value)
    changed = [step for step in {**fields, **now} if now.get(step, MISSING) is not fields.get(step, MISSING)]
    if any(not isinstance(step, str) for step in changed):
        set_items(value, fields)
    for step in changed:
        if isinstance(step, str) and (step in fields or not (step.startswith("__") or type(now[step]) is ModuleType)):
            with suppress(AttributeError, TypeError):  # An attribute of a class may be read-only.
                set_field(value, step, fields.get(step, MISSING))


def prime_cache(cached: Any, result: Any) -> None:
    """Make a `functools.cache` function without arguments return `result`, without running its code."""
    function = cached.__wrapped__
    code, defaults = function.__code__, function.__defaults__
    function.__code__, function.__defaults__ = (lambda result: result).__code__, (result,)
    try:
        cached()
    finally:
        function.__code__, function.__defaults__ = code, defaults


def new_empty(kind: type) -> Any:
    """Create an instance of an open class without running any of its code."""
    base: Any = next(each for each in kind.__mro__ if each in _BASES)
    return base.__new__(kind)


def step_text(step: Step) -> str:
    if isinstance(step, str):
        return "" if step in ("cell_contents", CONTENTS) else f".{step}"
    return f"[{step[0]!r:.40}]" if isinstance(step, tuple) else f"[{step}]"


def _dict_base(kind: type) -> Any:
    return kind if kind is WeakValueDictionary else OrderedDict if issubclass(kind, OrderedDict) else dict


def _own_dict(value: Any) -> Any:
    if issubclass(type(value), type):
        return type.__dict__["__dict__"].__get__(value)
    try:
        return object.__getattribute__(value, "__dict__") if type(value).__dictoffset__ else {}
    except AttributeError:
        return {}


@once_per_class
def _slots(kind: type) -> dict[str, Any]:
    if kind is CellType:
        return {"cell_contents": vars(CellType)["cell_contents"]}
    classes = kind.__mro__ if is_open(kind) and kind is not SimpleNamespace else ()
    members = ((name, it) for each in classes for name, it in vars(each).items() if name != "__dict__")
    return {name: each for name, each in members if type(each) is MemberDescriptorType}


class LeafPickler(by_value.Pickler):
    """Pickles a leaf. The objects in it for which `number_of` returns a number are written as references."""

    def __init__(self, stream: io.BytesIO, collector: Any, *, root: Any, number_of: Callable[[Any], Any]) -> None:
        self._root, self._number_of = root, number_of
        super().__init__(stream, collector)

    def persistent_id(self, value: Any) -> Any:
        return None if type(value) in blobs.SIMPLE or value is self._root else self._number_of(value)

    def reducer_override(self, value: Any) -> Any:
        if type(value) is io.TextIOWrapper or type(value).__name__ == "memmap":
            raise TypeError("it refers to an open file")  # The pickle would hold the file's contents.
        if is_of_executor(type(value)):
            raise TypeError("it belongs to an Executor, so pass it as an argument")
        reduced = by_value.reduce_lock(value)
        return super().reducer_override(value) if reduced is NotImplemented else reduced
