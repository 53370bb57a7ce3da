"""Keeps Dask's own schedulers from losing the rows of a shuffle when their pool is on a cluster.

They assume one machine, and shuffle through a temporary directory (see `executor.dask.shuffle`). So such a graph goes
to our scheduler instead. Any other graph, and any other pool, stays with theirs.
"""

import functools
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from tasksprint.sdk.import_hook import ImportHook

SCHEDULERS = ("dask.multiprocessing", "dask.threaded")


@functools.singledispatch
def scheduler_for(pool: object) -> Callable[..., Any] | None:
    """Return our scheduler if the pool is on a cluster. Each of our pools registers its class."""
    return None


@functools.cache
def install() -> None:
    """Call this before a pool on a cluster is used."""
    for name in sys.modules.keys() & SCHEDULERS:
        _intercept(name)
    ImportHook(_importing, SCHEDULERS.__contains__).install()


@contextmanager
def _importing(name: str) -> Iterator[None]:
    yield
    _intercept(name)


def _intercept(name: str) -> None:
    module = vars(sys.modules[name])
    standard = module["get_async"]

    @functools.wraps(standard)
    def get_async(submit: Callable[..., Any], workers: int, graph: Any, keys: Any, **options: Any) -> Any:
        owner = getattr(submit, "__self__", None)
        if (ours := scheduler_for(getattr(owner, "pool", owner))) is not None:  # Dask gives a Pool an adapter.
            graph = graph if isinstance(graph, Mapping) else graph.__dask_graph__()
            if any(map(_is_store, graph)):
                return ours(graph, keys, **options)
        return standard(submit, workers, graph, keys, **options)

    module["get_async"] = get_async


def _is_store(key: object) -> bool:
    """Unlike the tasks, these names are the same in the versions of Dask that our scheduler refuses."""
    name = key[0] if isinstance(key, tuple) and key else key
    return isinstance(name, str) and name.startswith(("partd-", "zpartd-"))
