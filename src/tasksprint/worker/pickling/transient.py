"""The parts of an object that are not its state, so that a faithful copy may lack them or have new ones.

These are caches, locks, handles to things outside the process, and the bookkeeping of some common libraries. Types are
recognized by name, so that nothing has to be imported.
"""

from __future__ import annotations

import io
import re
import sys
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from typing import Any

ROWS_MAX = 10_000  # The number of rows of a database that are compared.
# Every type of these modules is a lock or a handle.
_MODULES = frozenset(
    [
        *("_thread", "threading", "asyncio.locks", "multiprocessing.synchronize", "_multiprocessing", "logging"),
        *("_socket", "_ssl", "ssl", "select", "selectors", "sqlite3", "subprocess", "tempfile", "_weakrefset"),
        *("asyncio.events", "concurrent.futures._base", "multiprocessing.pool", "multiprocessing.connection"),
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
# The descriptors of extension types that give an address, or that build an interface when they are read.
is_address = re.compile(r"^__|(^|_)(address|addr|ptr|pointer|handle|cdata|ctypes|cffi|capsule)$").search
# The extension types of these modules put addresses or caches into their pickles, but their descriptors show all.
UNSTABLE_REDUCTIONS = ("pandas.", "scipy.spatial._ckdtree")
# For a class, the attributes that it derives from the others when it needs them.
_DERIVED = {
    "pathlib.PurePath": "_str _pparts _drv _root _tail_cached _str_normcase_cached _raw_paths _parts _info",
    "builtins.BaseException": "__traceback__",
    "pandas.Index": "_id _references _no_setting_name",
    "pandas.MultiIndex": "_levels",
    "pandas.core.indexes.multi.MultiIndex": "_levels",
    "numpy.ma.MaskedArray": "_sharedmask",
    "pandas.core.indexes.base.Index": "_id _references _no_setting_name",
    "pandas._libs.internals.Block": "refs",
    "pandas._libs.internals.BlockManager": "_blknos _blklocs _known_consolidated _is_consolidated _interleaved_dtype",
    "pandas.core.generic.NDFrame": "_is_copy",
    "torch.optim.optimizer.Optimizer": "step _opt_called _zero_grad_profile_name",
    "sympy.core.basic.Basic": "_assumptions",
}


def _name(kind: type) -> str:
    return f"{kind.__module__}.{kind.__name__}"


@lru_cache(1024)
def is_handle(kind: type) -> bool:
    """Return whether the objects of a type are locks, or stand for something outside the object that holds them."""
    return any(
        base.__module__ in _MODULES
        or _name(base) in _TYPES
        or (base.__module__ != "__main__" and _is_client(base.__name__) and not base.__dictoffset__)
        for base in kind.__mro__
    )


def state_of_handle(handle: Any) -> object:
    """Return what a new handle to the same thing would lack: the position of a reader, or a database in memory."""
    with suppress(Exception):
        if isinstance(handle, io.IOBase) and not handle.writable():
            return handle.tell() or None
        is_database = isinstance(handle, getattr(sys.modules.get("sqlite3"), "Connection", ()))
        if is_database and not handle.execute("PRAGMA database_list").fetchone()[2]:
            return list(islice(handle.iterdump(), ROWS_MAX))[1:-1] or None
    return None


@lru_cache(1024)
def derived(kind: type) -> frozenset[str]:
    """Return the attributes that are never compared: cached properties, and the bookkeeping of known libraries."""
    names: set[str] = set()
    for base in kind.__mro__:
        names.update(_DERIVED.get(_name(base), "").split())
        names.update(name for name, each in vars(base).items() if _is_cache(type(each).__name__))
    return frozenset(names)


def is_cache(name: object) -> bool:
    """Return whether an attribute's name says that it is a cache."""
    return isinstance(name, str) and _is_cache(name) is not None
