"""The parts of an object that are not its state, so that a faithful copy may lack them or have new ones.

These are caches, locks, handles to things outside the process, and the bookkeeping of some common libraries. Libraries'
types and attributes are recognized by name, so that nothing has to be imported. The user's names mean nothing.
"""

import io
import os
import re
import sys
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from types import FunctionType
from typing import Any

from tasksprint.pickling import bytecode
from tasksprint.pickling.module_locations import is_library

ROWS_MAX = 10_000  # The number of rows of a database that are compared.
# Every type of these modules is a lock or a handle.
HANDLE_MODULES = frozenset(
    [
        *("_thread", "threading", "asyncio.locks", "multiprocessing.synchronize", "_multiprocessing", "logging"),
        *("_socket", "_ssl", "ssl", "select", "selectors", "sqlite3", "subprocess", "tempfile", "_weakrefset"),
        *("asyncio.events", "concurrent.futures._base", "multiprocessing.pool", "multiprocessing.connection"),
        "multiprocessing.managers",
    ]
)
_TYPES = frozenset(
    [
        *("_io.FileIO", "_io.TextIOWrapper", "_io.BufferedReader", "_io.BufferedWriter", "_io.BufferedRandom"),
        *("builtins.PyCapsule", "builtins.module", "builtins.traceback", "builtins.code"),
        *("weakref.ReferenceType", "weakref.ProxyType", "weakref.CallableProxyType", "weakref.finalize"),
        *("functools._lru_cache_wrapper", "_abc._abc_data", "dask.utils.SerializableLock"),
    ]
)
# Clients of databases and services, by convention. A class that drops one opens it again.
_is_client = re.compile(r"(Connection|ConnectionPool|PoolManager|Cursor|Lock)$").search
_is_cache = re.compile(r"cache|memo(?!r)|(^|_)lazy|^_*hash(_?(value|code))?_*$|^_mhash$|^_warned", re.IGNORECASE).search
# The bytecode in which a method tests an attribute for a missing value, stores one, returns one or computes with
# it, or empties the attribute.
_USES = (
    r"it (?:CONTAINS_OP POP_JUMP|POP_JUMP\w*NONE)",
    r"it LOAD_FAST\w* STORE_SUBSCR|store",
    r"it (?:LOAD_FAST\w* BINARY_\w+ (?:RETURN_VALUE|BINARY_OP)|RETURN_VALUE)",
    r"it clear|blank LOAD_FAST\w* store",
)
# The descriptors of extension types that give an address, or that build an interface when they are read.
is_address = re.compile(r"^__|(^|_)(address|addr|ptr|pointer|handle|cdata|ctypes|cffi|capsule)$").search
# The extension types of these modules put addresses or caches into their pickles, but their descriptors show all.
UNSTABLE_REDUCTIONS = ("pandas.", "scipy.spatial._ckdtree")
# For a class, the attributes that it derives when it needs them. Any state in them needs `copy_check._normal_form`.
_DERIVED = {
    "pathlib.PurePath": "_str _drv _root _tail_cached _str_normcase_cached _raw_paths _info",
    "builtins.BaseException": "__traceback__",
    "pandas.Index": "_id _references _no_setting_name",
    "pandas.MultiIndex": "_levels",
    "pandas.core.indexes.multi.MultiIndex": "_levels",
    "numpy.ma.MaskedArray": "_sharedmask _mask",
    "numpy.ma.core.MaskedArray": "_sharedmask _mask",  # This is its name before NumPy 2.
    "pandas.core.indexes.base.Index": "_id _references _no_setting_name",
    "pandas._libs.internals.Block": "refs",
    "pandas._libs.internals.BlockManager": "_blknos _blklocs _known_consolidated _is_consolidated _interleaved_dtype",
    "pandas.core.generic.NDFrame": "_is_copy",
    "torch.optim.optimizer.Optimizer": "step _opt_called _zero_grad_profile_name",
    "sympy.core.basic.Basic": "_assumptions",
    "sqlalchemy.engine.base.Engine": "dispatch",  # With a listener, `_has_events` is set too.
    "sklearn.feature_extraction.text._VectorizerMixin": "_stop_words_id",
    "scipy.spatial._qhull.Delaunay": "_transform _vertex_to_simplex _vertex_neighbor_vertices",
}
# scikit-learn's trees count their queries in these items of their state. See `__getstate__` in `_binary_tree.pxi.tp`.
_COUNTING_TREES, _COUNTERS = ("sklearn.neighbors._kd_tree", "sklearn.neighbors._ball_tree"), slice(7, 11)


def _name(kind: type) -> str:
    return f"{kind.__module__}.{kind.__name__}"


@lru_cache(1024)
def is_handle(kind: type) -> bool:
    """Return whether the objects of a type are locks, or stand for something outside the object that holds them."""
    return any(
        base.__module__ in HANDLE_MODULES
        or _name(base) in _TYPES
        or (_is_client(base.__name__) and not base.__dictoffset__ and _is_of_library(base))
        for base in kind.__mro__
    )


def state_of_handle(handle: Any) -> object:
    """Return what a new handle to the same thing would lack: the position of a reader, or tables in memory."""
    with suppress(Exception):
        if isinstance(handle, io.IOBase) and not handle.writable():
            return handle.tell() or None
        if (files := database_files(handle))[:1] == [""]:
            return list(islice(handle.iterdump(), ROWS_MAX))[1:-1] or None
        if files:
            return handle.execute("SELECT name FROM sqlite_temp_master").fetchall() or None
    return None


def rows_in_memory(handle: Any) -> list[str]:
    """Return the statements for its tables and rows, up to `ROWS_MAX`, if this is a SQLite database in memory."""
    state = state_of_handle(handle) if database_files(handle)[:1] == [""] else None
    return state if type(state) is list else []


def version_in_memory(handle: Any) -> object:
    """Return a value that changes with the contents of a SQLite database in memory, or None for anything else."""
    with suppress(Exception):  # It may be closed, or belong to another thread.
        if database_files(handle)[:1] == [""]:
            return handle.total_changes, handle.execute("PRAGMA schema_version").fetchone()
    return None


def file_of(handle: Any) -> str:
    """Return the path of an open file or of a SQLite connection's or cursor's database, ":memory:", or ""."""
    with suppress(Exception):
        if issubclass(type(handle), io.IOBase):
            return "" if handle.closed else os.fsdecode(handle.name)
        if issubclass(type(handle), getattr(sys.modules.get("sqlite3"), "Cursor", ())):
            handle = handle.connection
    return next((each or ":memory:" for each in database_files(handle)), "")


def database_files(handle: Any) -> list[str]:
    """Return the main file and the attached ones if this is an open SQLite database. One in memory has the name ""."""
    with suppress(Exception):
        if issubclass(type(handle), getattr(sys.modules.get("sqlite3"), "Connection", ())):
            return [row[2] for row in handle.execute("PRAGMA database_list")]
    return []


@lru_cache(1024)
def derived(kind: type) -> frozenset[str]:
    """Return the attributes that are never compared: cached properties, and the bookkeeping of known libraries."""
    names: set[str] = set()
    for base in kind.__mro__:
        names.update(_DERIVED.get(_name(base), "").split())
        names.update(name for name, each in vars(base).items() if _is_cached_property(type(each)))
    return frozenset(names)


def without_counters(kind: type, state: Any) -> Any:
    """Return an object's pickled state without the statistics that merely reading the object advances."""
    is_counting = type(state) is tuple and kind.__module__ in _COUNTING_TREES
    if is_counting and all(type(each) is int for each in state[_COUNTERS]):
        return state[: _COUNTERS.start] + state[_COUNTERS.stop :]
    return state


def _is_cached_property(kind: type) -> bool:
    if _is_of_library(kind):
        return _is_cache(kind.__name__) is not None
    # Such a descriptor stores its result in the instance, where the result then hides it.
    getter = getattr(kind, "__get__", None)
    stores = type(getter) is FunctionType and {"__dict__", "setattr", "vars"} & set(getter.__code__.co_names)
    return bool(stores) and not hasattr(kind, "__set__")


@lru_cache(4096)
def is_cache(kind: type, name: object) -> bool:
    """Return whether an attribute of this class's instances is filled again when it is missing.

    A library says so by the name, if its own class uses that. For the user's code, the evidence is a method that tests
    for a missing value, stores it and returns it, while the other methods at most empty the attribute.
    """
    methods = [
        function
        for base in kind.__mro__
        if not _is_of_library(base)
        for each in vars(base).values()
        if type(function := each.fget if type(each) is property else each) is FunctionType
        if name in function.__code__.co_names
    ]
    if not methods:
        libraries = filter(_is_of_library, kind.__mro__)
        return isinstance(name, str) and bool(_is_cache(name)) and any(_has_name(base, name) for base in libraries)
    users = [each for each in methods if each.__name__ not in ("__init__", "__getstate__", "__setstate__")]
    uses = {_use_of(each, name) for each in users}
    return "fills" in uses and uses <= {"fills", "resets"}


def _has_name(kind: type, name: object) -> bool:
    """Return whether a class declares an attribute, or its methods use it, or its cached properties may fill it."""
    members = [getattr(each, "fget", each) if isinstance(each, property) else each for each in vars(kind).values()]
    codes = (each.__code__ for each in members if type(each) is FunctionType)
    if name in vars(kind) or any(name in (*each.co_names, *each.co_consts) for each in codes):
        return True
    return name == "_cache" and any(_is_cached_property(type(each)) for each in members)


def is_reset(kind: type, name: object) -> bool:
    """Return whether a library's `__getstate__` resets an attribute by name, as joblib's does with a time and an id."""
    method = getattr(kind, "__getstate__", None)
    return type(method) is FunctionType and is_library(method.__module__) and name in method.__code__.co_consts


def is_internal(kind: type, name: str) -> bool:
    """Return whether an attribute is private to a library."""
    return name.startswith("_") and any(_is_of_library(base) for base in kind.__mro__[:-1])


def _use_of(method: FunctionType, name: object) -> str:
    """Return "fills" if a method only memoizes a value in an attribute, "resets" if it only empties it, or ""."""
    words = []
    for step in bytecode.steps_of(method.__code__):
        if step.opname in ("LOAD_ATTR", "STORE_ATTR") and step.argval == name:
            words.append("it" if step.opname == "LOAD_ATTR" else "store")
        elif step.opname.startswith(("LOAD_CONST", "BUILD_")) and not step.argval:
            words.append("blank")
        else:
            words.append("clear" if step.argval == "clear" else step.opname)
    text = " ".join(words)
    tests, stores, returns, resets = (len(re.findall(pattern, text)) for pattern in _USES)
    uses = words.count("it") + words.count("store")
    return "resets" if resets == uses else "fills" if (tests, stores) == (1, 1) and 0 < returns == uses - 2 else ""


@lru_cache(1024)
def _is_of_library(kind: type) -> bool:
    return is_library(str(kind.__module__).partition(".")[0])
