"""Pickling of functions, arguments and data for the cluster.

Functions and classes are pickled by name if they can be imported or belong to the script, and otherwise by value. Each
pickle records what a node needs to resolve those names: user modules, and globals of the script (see
`caller_code.sender`). Futures and data from `put` are pickled as references, and become prerequisites of the
call.
"""

import io
import operator
import pickle
import sys
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial, update_wrapper
from operator import is_
from pathlib import Path
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, Protocol, TypeAliasType

from cloudpickle import cloudpickle as internals
from msgspec import Struct

from tasksprint.executor.pickling import memmaps
from tasksprint.executor.pickling.kept_value import KeptValue
from tasksprint.executor.pickling.library_objects import alias_of
from tasksprint.executor.pickling.spool import Spool, Spooled
from tasksprint.executor.pickling.writable_arrays import WritableArrays
from tasksprint.pickling import (
    blobs,
    builtin_sentinels,
    by_value,
    bytecode,
    call_inputs,
    forms,
    layout,
    lazy_imports,
    shared_memory,
)
from tasksprint.pickling.module_locations import may_be_user_module
from tasksprint.pickling.trial_copies import is_numpy_number
from tasksprint.sdk import machine_faults
from tasksprint.worker.caller_code.main import lookup, name_in, namespace

# Pickled arguments larger than this are cheaper to pass to local nodes in a temporary file than through the log.
SPOOLED_BYTES = 2 << 10
LARGE_ARRAY_BYTES = 64 << 10
ARRAYS_KEPT = 100
ONLY_LOCAL = (
    "only a local Executor, with neither an address nor a `folder`, can share it with workers. Calls need no lock to "
    "append to a file, and can put items into a standard queue. An actor can hold other shared state"
)


class Owner(Protocol):
    """What pickling needs in order to upload and release data. See `runtime.stored_data`."""

    is_local: bool  # Whether the nodes can see this machine's files.
    is_temporary: bool  # Whether the cluster and its files are removed when the Executor shuts down.

    @property
    def is_guest(self) -> bool: ...

    def give(self, pickled: Pickled) -> Shared: ...

    def lend(self, primitive: Any) -> Any: ...

    def forget(self, shared: Shared) -> None: ...

    def owns(self, handle: object) -> bool: ...


class Pickled(Struct):
    """A pickle with its out-of-band buffers, and everything that a node needs to load it."""

    data: bytes
    buffers: blobs.Buffers
    # The futures and uploaded data that the pickle refers to, by number.
    given: dict[int, Any] = {}
    # The names of the modules that the pickle needs, except those that are known to be installed packages.
    modules: set[str] = set()
    names: set[str] = set()  # The script's globals that the pickled code may use.
    assigned: set[str] = set()  # The subset of `names` that the code assigns to.
    maps_files: bool = False  # Whether the pickle refers to a `numpy.memmap` by file name.
    shared: Shared | None = None  # The uploaded copy of the pickle, if the pickle was too large for the log.
    # The pickle's location in a temporary file, if it was written to one for local nodes (`executor.pickling.spool`).
    location: str = ""
    # References to the temporary files that hold this pickle or its arrays. They keep the files from being deleted
    # while a call needs them.
    spooled: list[Spooled] = []
    is_simple: bool = False  # Whether these are arguments whose types are all in `blobs.SIMPLE`.

    @property
    def is_small(self) -> bool:
        return blobs.is_small(self.data, self.buffers)

    @property
    def stored_bytes(self) -> int:
        """The size of the pickle, whether it is in memory or in a temporary file."""
        uploaded = 0 if self.shared is None else self.shared.size
        return len(self.data) + uploaded + sum(each.size for each in self.spooled)

    @property
    def blob(self) -> str | int:
        """Return the form in which the pickle is sent: as text, as its location, or as the number of its upload."""
        return self.shared.number if self.shared is not None else self.location or blobs.text(blobs.VALUE, self.data)

    def digest(self) -> bytes:
        return blobs.checksum(self.data, self.buffers)

    def write(self, path: Path) -> None:
        with machine_faults.naming_directory(path):
            blobs.write_file(path, blobs.VALUE, self.data, self.buffers)


class Shared:
    """A handle for data that `Executor.put` has uploaded. A call that gets it as an argument receives the data."""

    def __init__(self, owner: Owner, number: int, path: Path, pickled: Pickled) -> None:
        self.owner = owner
        self.number = number
        self.path, self.size = path, 0
        self.room: Any = None  # The claim for its file, or else the data in memory (see `spare_memory`).
        self.given, self.modules, self.names = pickled.given, pickled.modules, pickled.names
        self.maps_files = pickled.maps_files
        self.is_private = False  # Whether each call gets its own writable copy.
        self.is_secret = False  # Whether it has values of variables (`pickling.secret_variables`).
        self.digests: dict[Any, str] = {}  # For cache keys: that of the contents in each `Form` that has been needed.
        self.code: list[Any] = []  # For cached calls: the functions, classes and modules in data from `put`.
        self.task = 0  # The task whose result holds the data.

    def __repr__(self) -> str:
        return f"<data {-self.number} of an Executor>"

    def __del__(self) -> None:
        if sys is not None and not sys.is_finalizing():  # The Executor has removed its files by then.
            self.owner.forget(self)

    def __reduce__(self) -> Any:
        raise pickle.PicklingError("data from put() can only be passed to calls of the same Executor")


class WithOwnGlobals:
    """It is unpickled as its value, with copies of the script's functions, classes and globals, as by cloudpickle.

    That holds for the rest of the pickle too.
    """

    def __init__(self, value: Any) -> None:
        self.value = value

    def __len__(self) -> int:
        return len(self.value)


class Arrays:
    """The policy for pickling large arrays.

    An array of at least `least_bytes` is uploaded separately, once for all pickles made with this object. A call gets a
    private copy of it, or a read-only `numpy.memmap` if `are_mapped` is set. `in_place` means that the pickle is itself
    an upload, so its arrays stay inside it. If `least_bytes` is None, arrays are pickled normally.
    """

    def __init__(
        self,
        least_bytes: int | None = None,
        *,
        are_mapped: bool = False,
        in_place: bool = False,
        is_cached: bool = False,
    ) -> None:
        self.least_bytes, self.are_mapped, self.in_place = least_bytes, are_mapped, in_place
        self.is_cached = is_cached  # Whether the pickle is part of a cache key, so that it must hold the contents.
        # The arrays that were uploaded or written to temporary files, by content digest.
        self.shared: dict[bytes, Shared | Spooled] = {}
        # The writer of temporary files for local nodes. If it is set, large arrays are written to such files instead of
        # being uploaded.
        self.spool: Spool | None = None
        # If this is set, the calls of a temporary cluster share a writable map of each large array.
        # Other calls get a read-only one.
        self.writable: WritableArrays | None = None


@layout.once_per_class
def is_ordinary(kind: type) -> bool:
    """Return whether `pickle` needs no help with the instances of a class. Asking about each one would be slow."""
    if is_numpy_number(kind):
        return True
    if name := layout.library_name(kind):
        return name.startswith(("datetime.", "decimal.", "pathlib.")) and not issubclass(kind, BaseException)
    others = (layout.library_name(it) or str(it.__module__).startswith("tasksprint") for it in kind.__mro__[:-1])
    return layout.is_open(kind) and not any(others)


class Pickler(by_value.Pickler):
    """Pickles a value and records its dependencies in a `Pickled`.

    If `owner` (the Executor's stored data) is None, the pickle is self-contained: the script's globals need not be sent
    separately.
    """

    code: list[Any] | None = None  # See `listing_code`.

    def __init__(self, stream: io.BytesIO, pickled: Pickled, owner: Owner | None, arrays: Arrays) -> None:
        gathering = blobs.BufferCollector()
        super().__init__(stream, gathering)
        pickled.buffers = gathering.buffers
        self._pickled, self._owner, self._arrays = pickled, owner, arrays
        self._main = sys.modules["__main__"] if owner is not None else None

    def reducer_override(self, value: Any) -> Any:
        # The cache needs a hash, and would keep a local class and its closures alive.
        if type(kind := type(value)) is type and "<" not in kind.__qualname__ and is_ordinary(kind):
            return NotImplemented
        if self.code is not None:
            self.code += _code_in(value)
        if kind is Shared:
            return self._shared(value)
        if kind is WithOwnGlobals:
            self._main = None
            return operator.getitem, ((value.value,), 0)
        if kind is KeptValue and self._owner is not None and self._owner.owns(value.handle):
            return value.reduce_to_handle()
        if issubclass(kind, Future):
            return self._future(value)
        if kind.__module__ == "numpy" and kind.__name__ in ("ndarray", "memmap"):
            return self._array(value)
        if kind.__module__ == "sys" and vars(sys).get(kind.__name__) is value:  # `float_info` hides its own class.
            return getattr, (sys, kind.__name__)
        if by_value.is_pipe(kind) and (lent := self._lent(value)) is not NotImplemented:
            return lent
        is_proxy = kind.__module__ == "multiprocessing.managers" and shared_memory.is_queue(value)
        if is_proxy and self._owner and not self._owner.is_local:
            return self._owner.lend(value)
        if issubclass(kind, by_value.NAMED):
            if self._main is not None and (name := name_in(self._main, value)):
                return self.reduce_named(value, name)
            self._note(value.__module__)
        elif kind is TypeAliasType:  # It is always pickled by name.
            self._note(value.__module__)
            if self._main is not None and vars(self._main).get(name := value.__name__) is value:
                self._pickled.names.add(name)
        elif issubclass(kind, ModuleType):
            self._note(value.__name__)
        elif kind is lazy_imports.LazyImport:
            self._note(lazy_imports.origin(value)[0])
        elif kind is object:
            return self._sentinel(value)
        elif kind is builtin_sentinels.Sentinel and value.__module__ != "dataclasses":
            return self._builtin_sentinel(value)
        elif kind.__name__ in ("builtin_function_or_method", "cython_function_or_method"):
            self._note(value.__module__)
        return super().reducer_override(value)

    def reduce_named(self, value: Any, name: str) -> Any:
        """Reduce a function or class that is accessible under its own name in the script."""
        self._pickled.names.add(name.partition(".")[0])
        return NotImplemented

    def reduce_class(self, value: type) -> Any:
        reduced = super().reduce_class(value)
        if reduced is NotImplemented or len(reduced) == 2:
            return reduced
        if alias := alias_of(value):
            return by_value.reduce_alias(value, alias.module, alias.name)
        # The class is pickled by value, and a node may hold an earlier copy of it. Make the node update that copy.
        return *reduced[:-1], by_value.fill_class

    def reduce_function(self, value: FunctionType) -> Any:
        reduced = super().reduce_function(value)
        if reduced is NotImplemented or reduced[0] is not internals._make_function:
            return reduced
        for name in bytecode.imports(value.__code__, value.__globals__.get("__package__") or ""):
            self._note(name)
        if self._main is None or value.__globals__ is not vars(self._main):
            return reduced
        # Make the unpickled function use the node's `__main__` namespace, instead of giving it a private copy of the
        # script's globals.
        make, (code, _, *rest), (attributes, slots), *others = reduced
        self._pickled.names |= bytecode.globals_used(value)
        self._pickled.assigned |= bytecode.globals_assigned(code)
        return make, (code, _MAIN_NAMESPACE, *rest), (attributes, {**slots, "__globals__": {}}), *others

    def _dynamic_function_reduce(self, value: FunctionType) -> Any:
        try:
            return super()._dynamic_function_reduce(value)
        except Exception:  # cloudpickle asks each global for its `__class__`, which a lazy proxy may fail to compute.
            if self._main is None or value.__globals__ is not vars(self._main):
                raise
        modules = {name: each for name, each in vars(self._main).copy().items() if type(each) is ModuleType}
        twin = FunctionType(value.__code__, modules, None, value.__defaults__, value.__closure__)
        twin.__kwdefaults__ = value.__kwdefaults__
        update_wrapper(twin, value).__dict__ = vars(value)
        return super()._dynamic_function_reduce(twin)

    def _lent(self, value: Any) -> Any:
        """Return a reduction that gives a worker this very object of `multiprocessing`, or NotImplemented."""
        return self._owner.lend(value) if self._owner and shared_memory.is_primitive(value) else NotImplemented

    def _note(self, name: str | None) -> None:
        """Record that the pickle needs a module, unless the module is known to be installed."""
        if name and name not in self._pickled.modules and may_be_user_module(name):
            self._pickled.modules.add(name)

    def _sentinel(self, value: object) -> Any:
        """Preserve the identity of a bare `object()` that is a global of the script."""
        for name, each in vars(self._main).copy().items() if self._main is not None else ():
            if each is value:
                self._pickled.names.add(name)
                return lookup, (name,)
        return NotImplemented

    def _builtin_sentinel(self, value: Any) -> Any:
        if builtin_sentinels.is_nameless(value):
            return builtin_sentinels.reduce_nameless(value) if self._main is None else self._sentinel(value)
        self._note(value.__module__)
        if self._main is not None and builtin_sentinels.is_of_script(value):
            self._pickled.names.add(value.__name__.partition(".")[0])
        return builtin_sentinels.reduce(value)

    def _shared(self, value: Shared) -> Any:
        if value.owner is not self._owner:
            raise pickle.PicklingError(
                "this data was uploaded with another Executor's `put`: call `put` on this Executor too"
            )
        self._refer(value)
        return call_inputs.result if value.is_private else call_inputs.shared, (call_inputs.reference(value.number),)

    def _future(self, value: Any) -> Any:
        if self._owner is None or not self._owner.owns(value):
            raise pickle.PicklingError("a future of another executor cannot be an argument: pass its result()")
        if not value.number:
            raise pickle.PicklingError(f"the future's call was never made, because {value.exception()}")
        self._refer(value)
        return call_inputs.result, (call_inputs.reference(value.number),)

    def _array(self, value: Any) -> Any:
        arrays = self._arrays
        is_local = self._owner is not None and self._owner.is_local
        if (reduced := memmaps.reduce(value, is_local=is_local, is_cached=arrays.is_cached)) is not None:
            self._pickled.maps_files |= reduced[0] is call_inputs.memmap_view
            return reduced
        if value.dtype.hasobject or arrays.least_bytes is None or value.nbytes < max(arrays.least_bytes, 1):
            return super().reducer_override(value)
        if arrays.in_place:
            return _in_place(value)
        assert self._owner is not None
        if arrays.writable is not None and self._owner.is_temporary and not arrays.is_cached:
            return self._array(arrays.writable.map_of(value))
        alone = Arrays(0 if arrays.are_mapped else None, in_place=arrays.are_mapped, is_cached=arrays.is_cached)
        made = pickled(value, self._owner, lambda: "an array", alone)
        digest = made.digest()
        known = arrays.shared.pop(digest, None)
        if known is None:
            # An array whose dtype refers to other data, such as a class of the script, is always uploaded, because only
            # an upload records such dependencies.
            is_plain = not (made.given or made.modules or made.names)
            known = arrays.spool.write(made.data, made.buffers) if arrays.spool and is_plain else self._owner.give(made)
        shared = arrays.shared[digest] = known
        # Evict the least recently used array. It stays alive only while calls need it.
        if len(arrays.shared) > ARRAYS_KEPT:
            del arrays.shared[next(iter(arrays.shared))]
        if isinstance(shared, Spooled):
            self._pickled.spooled.append(shared)
            return blobs.read_location, (shared.location, not arrays.are_mapped)
        if arrays.writable is not None:
            return shared_memory.unwritable, (shared,)
        self._refer(shared)
        return call_inputs.shared if arrays.are_mapped else call_inputs.result, (call_inputs.reference(shared.number),)

    def _refer(self, value: Any) -> None:
        self._pickled.given[value.number] = value
        self._pickled.modules |= value.modules
        self._pickled.names |= value.names
        if isinstance(value, Shared):
            self._pickled.given |= value.given
            self._pickled.maps_files |= value.maps_files


class LendingPickler(Pickler):
    """Pickles `initargs`. Local workers share the objects of `multiprocessing` and the shared memory in them."""

    def reducer_override(self, value: Any) -> Any:
        shared = self._lent(value)
        if shared is NotImplemented and shared_memory.is_primitive(value):
            try:  # The object is not simply refused, because a subclass may have a pickle of its own.
                Pickler(io.BytesIO(), Pickled(b"", []), self._owner, Arrays()).dump(value)
            except (RuntimeError, TypeError) as error:  # The original message does not say where it can be shared.
                error.args = (ONLY_LOCAL,)
                raise
        is_mapped = layout.is_array(value) and shared_memory.is_mapped(value) and memmaps.mapped_root(value) is None
        if is_mapped and self._owner and (region := shared_memory.regions_of([value]).get(id(value))):
            shared = memmaps.reduce_shared(value, region) if self._owner.is_temporary else NotImplemented
            shared = shared_memory.reduce_unwritable(value) if shared is NotImplemented else shared
        return super().reducer_override(value) if shared is NotImplemented else shared


class FunctionCopyingPickler(Pickler):
    """Pickles the script's functions with copies of their globals, so that they use no global of a worker."""

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, FunctionType | by_value.CachedFunction) and by_value.is_of_script(value):
            main, self._main = self._main, None
            try:
                return super().reducer_override(value)
            finally:
                self._main = main
        return super().reducer_override(value)


def listing_code(code: list[Any], pickler: Callable[..., Pickler] = Pickler) -> Callable[..., Pickler]:
    """Return a pickler that also adds the functions, classes and modules that it meets to a list."""

    def create(*arguments: Any) -> Pickler:
        created = pickler(*arguments)
        created.code = code
        return created

    return create


def _code_in(value: Any) -> list[Any]:
    """A library's wrapper, such as a compiled function, may be pickled by name too."""
    kind = type(value)
    if issubclass(kind, (*by_value.NAMED, ModuleType)):
        return [value]
    if kind is Shared:
        return list(value.code)
    if callable(value):
        with suppress(Exception):  # Reading the `__dict__` of a `partial` would create it, and so change the pickle.
            wrapped = object.__getattribute__(value, "__wrapped__")
            return [wrapped] if type(wrapped) is FunctionType else []
    return []


def _in_place(array: Any) -> Any:
    """Return a pickle reduction with which the array is loaded as a view of the memory-mapped file, without a copy."""
    if not array.flags.forc:
        array = array.copy(order="C")
    order = "C" if array.flags.c_contiguous else "F"
    try:
        buffer = pickle.PickleBuffer(array)
    except ValueError, TypeError, BufferError:  # The buffer protocol does not support some dtypes, such as dates.
        buffer = pickle.PickleBuffer(array.reshape(-1, order=order).view("u1"))
    return call_inputs.mapped, (buffer, array.dtype, array.shape, order)


class _MainNamespace:
    def __reduce__(self) -> Any:
        return namespace, ()


_MAIN_NAMESPACE = _MainNamespace()


def unchanging(function: Any, *, shares_globals: bool = False) -> tuple[Any, ...] | None:
    """Return the objects from which a function's pickle is made, such as its code and default arguments.

    As long as a later call returns these same objects, the pickle is unchanged. Return None if the function has state
    that can change in place. Unless `shares_globals` is set, the result includes the globals that the function uses,
    which are pickled with it.
    """
    if type(function) is BuiltinFunctionType and isinstance(function.__self__, ModuleType):
        return ()
    if type(function) is not FunctionType or function.__closure__ or function.__dict__ or function.__kwdefaults__:
        return None
    names = () if shares_globals else bytecode.globals_used(function)
    used = tuple(map(function.__globals__.get, names))
    values = (*used, *(function.__defaults__ or ()))
    if not values or all(kind in blobs.SIMPLE or issubclass(kind, ModuleType) for kind in map(type, values)):
        return (function.__code__, function.__defaults__, *used)
    return None


def are_same(these: tuple[Any, ...], those: tuple[Any, ...]) -> bool:
    return len(these) == len(those) and all(map(is_, these, those))


def pickled(
    value: Any,
    owner: Owner | None,
    what: Callable[[], str],
    arrays: Arrays | None = None,
    pickler: Callable[..., Pickler] = Pickler,
) -> Pickled:
    """Pickle a value. On failure, raise a PicklingError whose message uses `what()` to describe the value."""
    made = Pickled(b"", [])
    with io.BytesIO() as stream:
        try:
            pickler(stream, made, owner, arrays or Arrays()).dump(value)
        except (Exception, SystemExit) as error:
            raise by_value.pickling_error(what(), error) from error
        made.data = forms.current.get().finished(stream.getvalue())
    return made


def plain(value: Any) -> Pickled:
    """Pickle plain data that has no dependencies."""
    return Pickled(pickle.dumps(value, protocol=blobs.PROTOCOL), [])


def travelling(made: Pickled, owner: Owner) -> Pickled:
    """Upload a pickle separately if it is too large for the log. Its buffers are copied before this returns."""
    if not made.is_small and made.shared is None:
        made.shared = owner.give(made)
        made.data, made.buffers = b"", []
        made.given = {made.shared.number: made.shared, **made.given}
    return made


def spooled(made: Pickled, spool: Spool) -> Pickled:
    """Move a pickle to a temporary file that local nodes can read, unless the pickle is tiny.

    Its out-of-band buffers are copied before this function returns.
    """
    if made.buffers or len(made.data) > SPOOLED_BYTES:
        written = spool.write(made.data, made.buffers)
        made.data, made.buffers, made.location = b"", [], written.location
        made.spooled.append(written)
    return made


def pickled_arguments(
    positional: tuple[Any, ...],
    named: dict[str, Any],
    owner: Owner,
    name: str,
    arrays: Arrays | None = None,
    *,
    is_cached: bool = False,
    pickler: Callable[..., Pickler] = Pickler,
) -> Pickled:
    """Pickle a call's arguments.

    If `is_cached` is true, an optimization for bytes is skipped, because it would change the keys of existing cache
    entries.
    """
    if not named and len(positional) < 10 and blobs.SIMPLE.issuperset(map(type, positional)):
        if not is_cached and bytes in map(type, positional):
            replaced = {id(value): blobs.out_of_band(value) for value in positional}
            values = tuple(replaced[id(value)] for value in positional)
            return Pickled(*blobs.dumps_simple((values, named)), is_simple=True)
        return Pickled(pickle.dumps((positional, named), blobs.PROTOCOL), [], is_simple=True)
    which = partial(which_argument, positional, named, name, owner)
    return pickled((positional, named), owner, lambda: which() or f"the arguments of {name}", arrays, pickler)


def which_argument(
    positional: tuple[Any, ...], named: dict[str, Any], name: str, owner: Owner, pickler: type[Pickler] = Pickler
) -> str:
    """Describe the argument that cannot be pickled, or return "" if each can."""
    for place, value in [*enumerate(positional, 1), *named.items()]:
        try:
            pickled(value, owner, str, pickler=pickler)
        except pickle.PicklingError:
            which = f"argument {place}" if isinstance(place, int) else f"the argument {place!r}"
            return f"{which} of {name}, of type {type(value).__name__},"
    return ""
