"""`replace_pools`, the public interface of this package."""

from __future__ import annotations  # `inspect.signature` would fail on the names that are imported only for types.

import functools
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from tasksprint.executor.pool.pool import EXECUTOR_SETTINGS
from tasksprint.executor.replacing import standard_pools
from tasksprint.executor.replacing.placement import Placement
from tasksprint.sdk.import_hook import ImportHook
from tasksprint.worker.caller_code.guard import refuse_during_import

if TYPE_CHECKING:
    from tasksprint.api.cluster import Cluster


@contextmanager
def replace_pools(address: str | Cluster | None = None, **settings: Any) -> Iterator[None]:
    """Run the process pools that any code opens during a `with` block on a cluster.

    That covers `ProcessPoolExecutor`, `multiprocessing.Pool`, the pools of a context, and joblib's default backend, in
    all threads of this process. A pool that is still open at the end of the block stays on the cluster. If blocks
    overlap, a pool follows the innermost one of its own thread, or else the latest.

    Parameters:
        address: A `Cluster`, the coordinators of a running cluster as `"host:port,host:port"`, or `"login"` for the
            cluster of `tasksprint login`. By default the pools run on this machine.
        **settings: `cluster`, `secret_file`, `seed`, `environment`, `requirements`, `files`, `outputs`, `state`,
            `grace_s` and `resume`, as for `Executor`.

    Raises:
        TypeError: An argument is unknown or has the wrong type.
        ValueError: The address is malformed.
    """
    refuse_during_import()
    if unknown := sorted(settings.keys() - EXECUTOR_SETTINGS):
        raise TypeError(f"replace_pools() got an unexpected keyword argument {unknown[0]!r}")
    if address is not None:
        from tasksprint.api.connect import resolve_address

        resolve_address(address, settings.get("cluster"), settings.get("secret_file"))
    place = begin({"address": address, **settings})
    try:
        yield
    finally:
        place.end()
    place.report("the block of replace_pools")


def begin(settings: Mapping[str, Any]) -> Placement:
    """Replace the pools from now on. `settings` are keywords of `Executor`."""
    standard_pools.install()
    _follow_joblib()
    place = Placement(settings)
    place.begin()
    return place


@functools.cache
def _follow_joblib() -> None:
    """Importing joblib here would load NumPy before the program has set its variables."""
    if "joblib" in sys.modules:
        _replace_loky()
    else:
        ImportHook(_importing_joblib, "joblib".__eq__).install()


@contextmanager
def _importing_joblib(_: str) -> Iterator[None]:
    yield
    _replace_loky()


def _replace_loky() -> None:
    from tasksprint.executor.libraries import require

    try:
        require("joblib")
    except ImportError:  # It is too old, and the program keeps working with loky.
        return
    from tasksprint.executor.replacing import joblib_default

    joblib_default.install()
