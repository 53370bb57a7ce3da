"""Pickling of functions and classes that the receiver cannot import. This extends cloudpickle where it falls short."""

import ast
import builtins
import copyreg
import dataclasses
import functools
import io
import itertools
import operator
import pickle
import sys
import threading
import types
import typing
import weakref
from abc import ABCMeta
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import EnumType
from typing import Any

import cloudpickle
from cloudpickle import cloudpickle as internals

from tasksprint.basics.refusals import marked
from tasksprint.pickling import blobs, builtin_sentinels, exceptions, forms, generated, lazy_imports
from tasksprint.pickling.module_locations import SCRIPT_NAMES
from tasksprint.stored_names import has_stored_name

CachedFunction = type(functools.lru_cache(id))
NAMED: Any = (type, types.FunctionType, CachedFunction)  # The types that `pickle` writes by name.
_DISPATCHER_CODE = functools.singledispatch(id).__code__  # type: ignore[attr-defined]
_SENTINELS = {id(getattr(dataclasses, name)): name for name in ("MISSING", "_HAS_DEFAULT_FACTORY", "KW_ONLY")}
# The data types that an Enum may be based on (such as int for IntEnum) if `custom_enum` is to rebuild it.
_MIXINS = (object, int, float, str, bytes, tuple)
_MEMBERS = "__members__"  # The key in an Enum's pickled state that holds the attributes of its members.
# The global random generators, by the name of their type: the module that holds each, and its path in that module.
_GLOBAL_GENERATORS = {
    "Random": ("random", "_inst"),
    "RandomState": ("numpy.random.mtrand", "_rand"),
    "MT19937": ("numpy.random.mtrand", "_rand._bit_generator"),
}

_original_builtins = vars(builtins).copy()  # A worker makes this copy before the script's changes arrive.
_rebuilt: weakref.WeakSet[type] = weakref.WeakSet()  # Classes that this process has built from pickles.
_empty: weakref.WeakSet[type] = weakref.WeakSet()  # Rebuilt classes whose attributes are not set yet.


class _Reducers(dict[type, Any]):
    __missing__ = copyreg.dispatch_table.__getitem__  # Pickling one object may register a reducer for its parts.


class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """A pickler whose output, when loaded, never modifies a class that the receiver already has."""

    dispatch_table: Any

    def __init__(self, stream: Any, buffer_callback: blobs.BufferCollector | None = None) -> None:
        # cloudpickle's table is a ChainMap, whose lookup for each instance takes longer than pickling a small one.
        tables = getattr(table := type(self).dispatch_table, "maps", [table])
        self.dispatch_table = functools.reduce(operator.ior, reversed(tables), _Reducers())
        self._form = forms.current.get()
        self.dispatch_table |= self._form.reducers
        super().__init__(stream, protocol=blobs.PROTOCOL, buffer_callback=buffer_callback)

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if id(value) in has_stored_name:  # cloudpickle would copy it if its stored module is not imported yet.
            return NotImplemented
        if issubclass(kind, type):
            return self.reduce_class(value)
        if kind is types.FunctionType:
            return self.reduce_function(value)
        if kind is types.MethodType:
            return reduce_method(value)
        if kind is types.BuiltinFunctionType and value.__self__ is builtins:
            return reduce_builtin(value)
        if issubclass(kind, types.ModuleType):
            return reduce_module(value)
        if kind is lazy_imports.LazyImport:
            return lazy_imports.declare, (lazy_imports.origin(value)[1],)
        if id(value) in _SENTINELS:  # The dataclasses module compares its sentinels by identity.
            return getattr, (dataclasses, _SENTINELS[id(value)])
        if kind is builtin_sentinels.Sentinel:
            return builtin_sentinels.reduce(value)
        if issubclass(kind, BaseException):
            return exceptions.reduce(value)
        if is_pipe(kind):  # Its pickle would have only the number of its descriptor.
            raise marked(TypeError("cannot pickle the end of a pipe, except for a call on the script's local cluster"))
        if type(kind) is type and kind in self._form.reducers:  # A metaclass can make a class unhashable.
            return self._form.reducers[kind](value)
        if kind is CachedFunction and not is_importable(value):
            return reduce_cached(value)
        if kind is itertools.count:
            return reduce_count(value)
        if kind is functools.cached_property:
            return functools.cached_property, (value.func,), {"attrname": value.attrname}
        if kind is typing.NewType and not is_importable(value):
            return typing.NewType, (value.__name__, value.__supertype__), vars(value)
        if kind.__name__ in _GLOBAL_GENERATORS:
            return reduce_generator(value)
        if kind.__name__ == "ndarray" and kind.__module__ == "numpy" and not value.flags.writeable:
            # Protocol 5 keeps the read-only flag. The receiver owns its copy and may change it, as in a process pool.
            return value.copy(order="A").__reduce_ex__(blobs.PROTOCOL)
        return NotImplemented

    def reduce_class(self, value: type) -> Any:
        if value is types.CodeType and self._form is forms.SENT:  # See `unpickling`.
            return getattr, (types, "CodeType")
        reduced = super().reducer_override(value)
        # The class may be importable or built in.
        if (reduced is NotImplemented or len(reduced) == 2) and not is_of_script(value):
            return reduced
        if made := reduce_c_type(value):
            return made
        identifier = self._form.identifier(internals._get_or_create_tracker_id(value))
        return tracked_class, (identifier, *skeleton_of(value)), class_state(value), None, None, fill_new_class

    def reduce_function(self, value: types.FunctionType) -> Any:
        if value.__code__ is _DISPATCHER_CODE and not is_importable(value):
            registry = dict(vars(value)["registry"])
            return functools.singledispatch, (vars(value)["__wrapped__"],), registry, None, None, register_all
        return self._dynamic_function_reduce(value) if _is_always_copied(value) else super().reducer_override(value)

    def _dynamic_function_reduce(self, value: types.FunctionType) -> Any:
        reduced = self._form.reduce_function(value, super()._dynamic_function_reduce)
        for name in lazy_imports.submodules_used(value):  # cloudpickle lists only those of imported packages here.
            reduced[2][1]["_cloudpickle_submodules"].append(Call(lazy_imports.declare, f"import {name}"))
        return reduced


def dumps(value: Any, pickler: Callable[..., Pickler] = Pickler) -> tuple[bytes, blobs.Buffers]:
    """Return the pickle of a value, and the large buffers that are stored beside it."""
    collector = blobs.BufferCollector()
    with io.BytesIO() as stream:
        pickler(stream, collector).dump(value)
        return stream.getvalue(), collector.buffers


class Call:
    """A call that is made when it is unpickled."""

    def __init__(self, function: Callable[..., Any], *arguments: Any) -> None:
        self._reduced = function, arguments

    def __reduce__(self) -> Any:
        return self._reduced


def reduce_generator(value: Any) -> Any:
    """Pickle a global generator of `random` or numpy as a reference to the receiver's, which is seeded for each call.

    Functions such as `random.random` and `numpy.random.normal` are bound methods of these generators, and scipy's
    distributions refer to numpy's. A copy would repeat the same numbers in every call.
    """
    if type(value).__name__ not in _GLOBAL_GENERATORS:
        return NotImplemented
    name, path = _GLOBAL_GENERATORS[type(value).__name__]
    module, find = sys.modules.get(name), operator.attrgetter(path)
    with suppress(AttributeError):  # The module may not be imported.
        if find(module) is value:
            return find, (module,)
    return NotImplemented


def reduce_module(value: types.ModuleType) -> Any:
    """Reduce a module that has a class of its own, as mpmath has, to its name. cloudpickle knows only plain modules."""
    kind, name = type(value), vars(value).get("__name__", "")
    has_pickle = kind is types.ModuleType or kind.__reduce__ is not object.__reduce__
    return NotImplemented if has_pickle or sys.modules.get(name) is not value else (internals.subimport, (name,))


def is_pipe(kind: type) -> bool:
    return kind.__name__ == "Connection" and kind.__module__ == "multiprocessing.connection"


def is_of_script(value: Any) -> bool:
    """Return whether the script defines a value. In a spawned child, cloudpickle would take that to be importable."""
    return getattr(value, "__module__", None) in SCRIPT_NAMES


def _is_always_copied(value: Any) -> bool:
    """Return whether a value belongs to the script, or is a function like "<lambda>" that has no module."""
    # cloudpickle would search every module for such a function.
    is_nameless = type(value) is types.FunctionType and value.__module__ is None and "<" in value.__qualname__
    return is_nameless or is_of_script(value)


def is_importable(value: Any) -> bool:
    """Return whether the value can be imported by its name from a module other than the script."""
    return not _is_always_copied(value) and internals._lookup_module_and_qualname(value) is not None


def is_sent_by_name(value: Any) -> bool:
    """Return whether a class, function or module is importable, and not registered to be pickled by value."""
    return not _is_always_copied(value) and bool(internals._should_pickle_by_reference(value))


class UnpicklableType(pickle.PicklingError, TypeError):
    """An object of this type cannot be pickled. It is a TypeError too, since that is what `pickle` raises."""


def pickling_error(what: str, cause: BaseException) -> pickle.PicklingError:
    """Return the exception which reports that `what` cannot be pickled."""
    kind = UnpicklableType if isinstance(cause, TypeError) else pickle.PicklingError
    return kind(f"{what} cannot be pickled: {cause}")


# --- functions ---------------------------------------------------------------------------------------------


def reduce_count(value: itertools.count[Any]) -> Any:
    """Reduce a counter of plain numbers. From Python 3.14, only its `repr` shows its state."""
    with suppress(ValueError, SyntaxError):
        return itertools.count, ast.literal_eval(repr(value).removeprefix("count")[:-1] + ",)")
    return NotImplemented


def reduce_method(value: types.MethodType) -> Any:
    """Reduce a method of an importable class to its name, as `pickle` does.

    cloudpickle pickles the method's function instead. If that cannot be imported, as for a classmethod, it is copied
    along with its module's globals.
    """
    function, holder, name = value.__func__, value.__self__, getattr(value, "__name__", "")
    if is_importable(function) or is_of_script(function):
        return NotImplemented
    classes = (*(holder.__mro__ if isinstance(holder, type) else ()), *type(holder).__mro__)
    owner = next((each for each in classes if name in vars(each)), None)
    is_named = owner is not None and is_sent_by_name(owner) and getattr(holder, name) == value
    return (getattr, (holder, name)) if is_named else NotImplemented


def reduce_builtin(value: Any) -> Any:
    """Reduce a built-in whose name may lead to a wrapper, as after `builtins.print = partial(print, flush=True)`."""
    _original_builtins[value.__name__] = value  # The wrapper may have been installed before this module's import.
    is_replaced = vars(builtins).get(value.__name__, value) is not value
    return (original_builtin, (value.__name__,)) if is_replaced else NotImplemented


def original_builtin(name: str) -> Any:
    return _original_builtins[name]


def reduce_cached(value: Any) -> Any:
    return cached, (value.__wrapped__, value.cache_parameters())


def cached(function: Any, parameters: dict[str, Any]) -> Any:
    """Wrap a function in a new, empty `functools.lru_cache`."""
    return functools.lru_cache(**parameters)(function)


def register_all(dispatcher: Any, registry: dict[type, Any]) -> None:
    for kind, function in registry.items():
        dispatcher.register(kind, function)


def reduce_lock(value: Any) -> Any:
    """Pickle a lock or a `threading.local` as a new, unused one, just as importing its module again would create a new
    one.
    """
    make = _LOCKS.get(type(value))
    return NotImplemented if make is None else (make, ())


_LOCKS = {type(make()): make for make in (threading.Lock, threading.RLock, threading.local)}


# --- classes -----------------------------------------------------------------------------------------------
#
# A class is built in two steps, first an empty skeleton and then its attributes, because the attributes may refer to
# the class.


def skeleton_of(value: type) -> tuple[Callable[..., type], tuple[Any, ...]]:
    """Return the function that builds the empty class, and its arguments."""
    if isinstance(value, EnumType):
        enum: Any = value
        members = {name: member.value for name, member in enum.__members__.items()}
        if type(enum._new_member_) is types.FunctionType and enum._member_type_ in _MIXINS:
            data = [getattr(enum._member_type_, "__getnewargs__", _nothing)(each) for each in enum.__members__.values()]
            return custom_enum, (enum.__bases__, enum.__name__, enum.__qualname__, members, enum.__module__, data)
        arguments = (enum.__bases__, enum.__name__, enum.__qualname__, members, enum.__module__, None, None)
        return internals._make_skeleton_enum, arguments
    meta, name, bases, namespace, *_ = internals._class_getnewargs(value)
    # A metaclass that cannot be imported is obtained from the base class instead. A ctypes structure needs this, for
    # example.
    if not is_importable(meta) and meta is type(value.__base__):
        meta = Call(type, value.__base__)
    namespace["__qualname__"] = value.__qualname__
    # Use the resolved base classes for a named tuple. Given the bases as written in the source, typing.NamedTuple would
    # generate the whole class again.
    if issubclass(value, tuple) and bases != value.__bases__:
        bases, namespace["__orig_bases__"] = value.__bases__, bases
    if "__slots__" in vars(value):  # Without __slots__, the instances would get a __dict__.
        namespace["__slots__"] = vars(value)["__slots__"]
    return skeleton, (meta, name, bases, namespace)


def makers_of(kind: type) -> list[type]:
    """Return the metaclass, and the base classes whose code runs when a class is created."""
    return [type(kind), *(each for each in kind.__mro__[1:] if "__init_subclass__" in vars(each))]


def is_generated(kind: type) -> bool:
    """Return whether a third-party metaclass or base class has taken part in creating a class."""
    homes = {each.__module__.partition(".")[0] for each in makers_of(kind)}
    return bool(homes - sys.stdlib_module_names - {*SCRIPT_NAMES})


def _nothing(*_: Any) -> tuple[()]:
    return ()


def custom_enum(
    bases: tuple[type, ...], name: str, qualname: str, members: dict[str, Any], module: str, data: list[tuple[Any, ...]]
) -> type:
    """Rebuild an Enum that defines its own `__new__`, so that its members' values may differ from those in the class
    body.

    `members` maps each name to its final value. `data` has, for each member, the arguments that create the member as an
    instance of the Enum's data type.
    """
    remaining = iter(zip(members.values(), data, strict=True))

    def create(cls: Any, *_: Any) -> Any:
        value, arguments = next(remaining)
        member = cls._member_type_.__new__(cls, *arguments)
        member._value_ = value
        return member

    meta: Any = type(bases[-1])
    body = meta.__prepare__(name, bases)
    body.update({"__module__": module, "__qualname__": qualname, "__new__": create, "__init__": lambda *_: None})
    body.update(members)
    made: type = meta.__new__(meta, name, bases, body)
    return made


def skeleton(meta: type[type], name: str, bases: tuple[Any, ...], namespace: dict[str, Any]) -> type:
    """Build an empty class without running the hooks of a metaclass or base class that was pickled by value.

    Those hooks ran when the class was defined, and their effects, such as an entry in a registry, are in the pickle.
    """
    resolved = types.resolve_bases(bases)
    with _without_subclass_hooks(resolved):
        if meta not in _rebuilt:
            return types.new_class(name, bases, {"metaclass": meta}, lambda body: body.update(namespace))
        if resolved != bases:
            namespace["__orig_bases__"] = bases
        importable: Any = next(each for each in meta.__mro__ if each not in _rebuilt)
        made: type = importable.__new__(meta, name, resolved, namespace)
        return made


@contextmanager
def _without_subclass_hooks(bases: tuple[type, ...]) -> Iterator[None]:
    ancestors = {each for base in bases for each in base.__mro__ if each in _rebuilt}
    hooks = {each: vars(each)["__init_subclass__"] for each in ancestors if "__init_subclass__" in vars(each)}
    for each in hooks:
        delattr(each, "__init_subclass__")
    try:
        yield
    finally:
        for each, hook in hooks.items():
            setattr(each, "__init_subclass__", hook)  # noqa: B010


def build_class(make: Callable[..., type], arguments: tuple[Any, ...]) -> type:
    made = make(*arguments)
    _rebuilt.add(made)
    _empty.add(made)
    return made


def tracked_class(identifier: str, make: Callable[..., type], arguments: tuple[Any, ...]) -> type:
    """Return the class that this process knows by the identifier, or build an empty one."""
    known: type | None = internals._DYNAMIC_CLASS_TRACKER_BY_ID.get(identifier)
    if known is None:
        known = internals._lookup_class_or_track(identifier, build_class(make, arguments))
    assert known is not None
    return known


def reduce_alias(kind: type, module: str, name: str) -> Any:
    """Reduce a class to a global that has it. A result has a copy, whose identifier leads back to this class."""
    found = Call(getattr, sys.modules[module], name)
    return internals._lookup_class_or_track, (internals._get_or_create_tracker_id(kind), found)


def reduce_c_type(value: Any) -> Any:
    """Return the call with which ctypes has made a class, such as `c_int * 3`, or None. ctypes caches these classes."""
    reduced: Any = None
    with suppress(AttributeError, KeyError, TypeError):
        ctypes = sys.modules["ctypes"]
        if value.__base__ is ctypes.Array:
            reduced = operator.mul, (value._type_, value._length_)
        elif value.__base__ is ctypes._Pointer:
            reduced = ctypes.POINTER, (value._type_,)
        elif value.__base__ is ctypes._CFuncPtr:
            reduced = ctypes.CFUNCTYPE, (value._restype_, *value._argtypes_)
        return reduced if reduced and reduced[0](*reduced[1]) is value else None
    return None


def _is_c_field(kind: type) -> bool:
    return kind.__name__ == "CField" and kind.__module__ in ("ctypes", "_ctypes")


def class_state(value: type) -> dict[str, Any]:
    """Return the attributes to set on the skeleton of a class."""
    state: dict[str, Any] = internals._class_getstate(value)[0]
    state.pop("__slotnames__", None)  # This is a cache that pickle adds to the class.
    if "_fields_" in state:  # ctypes recreates the field descriptors of a structure from _fields_.
        state = {name: each for name, each in state.items() if not _is_c_field(type(each))}
    if isinstance(value, EnumType):
        members: Any = value.__members__
        made_by_enum = (
            "_generate_next_value_",
            "_member_names_",
            "_member_map_",
            "_member_type_",
            "_value2member_map_",
        )
        for name in (*made_by_enum, *members):
            state.pop(name, None)
        state[_MEMBERS] = {name: dict(vars(member)) for name, member in members.items()}
    return forms.current.get().class_state(value, state)


def fill_class(value: Any, state: dict[str, Any]) -> None:
    """Set the attributes in `state`, which `class_state` returned, on the empty class `value`."""
    _empty.discard(value)
    for name, attributes in state.get(_MEMBERS, {}).items():
        vars(value[name]).update(attributes)
    state = {name: each for name, each in state.items() if name != _MEMBERS}
    if "_abc_impl" in state and not isinstance(value, ABCMeta):  # cloudpickle would take it for a list of subclasses.
        value._abc_impl = state.pop("_abc_impl")
    internals._class_setstate(value, (state, {}))
    generated.regenerate(value)


def fill_new_class(value: type, state: dict[str, Any]) -> None:
    if value in _empty:
        fill_class(value, state)


class BoundedStream(io.BytesIO):
    """A stream that raises OverflowError instead of growing beyond a limit."""

    def __init__(self, limit_bytes: int) -> None:
        super().__init__()
        self._limit_bytes = limit_bytes

    def write(self, data: Any) -> int:
        if self.tell() + memoryview(data).nbytes > self._limit_bytes:
            raise OverflowError(f"the pickle has more than {self._limit_bytes} bytes")
        return super().write(data)


def small_pickle(value: Any, limit_bytes: int) -> bytes:
    """Return a self-contained pickle of the value, or `b""` if pickling fails or exceeds the limit."""
    with suppress(Exception), BoundedStream(limit_bytes) as stream:
        Pickler(stream).dump(value)
        return stream.getvalue()
    return b""
