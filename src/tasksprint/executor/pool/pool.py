"""`Pool`, which has the interface of `multiprocessing.Pool`.

Each `apply` is a task of its own, whereas short calls of `imap` and `map` are grouped. A `chunksize` below 1 raises
`ValueError`, where the standard `map` returns a list of `None`. A worker that `maxtasksperchild` replaces keeps its
process id and name while programs that its calls have started are still running, and always on macOS.
"""

from __future__ import annotations  # `inspect.signature` would fail on the names that are imported only for types.

import itertools
import math
import multiprocessing.pool
import operator
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sized
from concurrent.futures import FIRST_COMPLETED, wait
from types import FunctionType, MappingProxyType, SimpleNamespace
from typing import TYPE_CHECKING, Any, NoReturn, Self

from tasksprint.basics import process_role
from tasksprint.executor import dask_pools
from tasksprint.executor.executor import Executor, submission_of
from tasksprint.executor.pool.dispatcher import Dispatcher
from tasksprint.worker.caller_code.guard import refuse_during_import

if TYPE_CHECKING:
    from tasksprint.api.cluster import Cluster
    from tasksprint.executor.pool.iterators import ResultIterator
    from tasksprint.executor.pool.results import AsyncResult, ErrorCallback

    _StandardPool = object  # The standard class's methods have other result types, which a type checker would reject.
else:
    _StandardPool = multiprocessing.pool.ThreadPool.__base__  # A script may have replaced the name `Pool` there.

CHUNKS_PER_SLOT = 4  # The standard pool divides a map into this many chunks for each worker.
GROWING_SLOTS = 1_000  # The number of workers for which a map is divided if the cluster may still grow.
INITIALIZER_S = 30.0  # How long the constructor waits to learn whether the initializer can use its queue.
# The arguments of `Executor` that a Pool passes on.
EXECUTOR_SETTINGS = (
    "cluster", "secret_file", "seed", "environment", "requirements", "files", "outputs", "state", "grace_s", "resume",
)  # fmt: skip
_NO_KEYWORDS: Mapping[str, Any] = MappingProxyType({})


class Pool(_StandardPool):
    """A replacement for `multiprocessing.Pool` that runs the calls on a cluster.

    It is a `multiprocessing.pool.Pool` for libraries that accept only those, but shares no code with it.

    Parameters:
        processes: How many calls run at a time. The default is the number of cores, or of the cluster's slots.
        initializer: A function that each worker process calls before its first call.
        initargs: The arguments for `initializer`.
        maxtasksperchild: The number of calls or chunks after which a worker process is replaced.
        context: Accepted for compatibility, and ignored.
        address: A `Cluster`, the coordinators of a running cluster as `"host:port,host:port"`, or `"login"` for the
            cluster of `tasksprint login`. By default the Pool starts a cluster on this machine.
        **settings: `cluster`, `secret_file`, `seed`, `environment`, `requirements`, `files`, `outputs`, `state`,
            `grace_s` and `resume`, as for `Executor`.

    Raises:
        BrokenProcessPool: The cluster cannot be reached, or refuses the job.
        PicklingError: The initializer or its arguments cannot be pickled.
        RuntimeError: This process is itself a worker, or `state` is `"spawn"` and the script cannot be imported.
        TypeError: An argument is unknown or has the wrong type.
        ValueError: An argument is out of range, or the address is malformed.
    """

    _state = "INIT"  # It becomes "RUN", and then "CLOSE" or "TERMINATE", as in the standard pool.

    def __init__(
        self,
        processes: int | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
        maxtasksperchild: int | None = None,
        context: object = None,
        *,
        address: str | Cluster | None = None,
        **settings: Any,
    ) -> None:
        if not isinstance(processes, int | None) and _is_address(processes):
            meant = repr(processes) if isinstance(processes, str) else "cluster"
            raise TypeError(f"processes must be an integer: to use a cluster, write Pool(address={meant})")
        if processes is not None and processes < 1:
            raise ValueError("Number of processes must be at least 1")
        if maxtasksperchild is not None and (not isinstance(maxtasksperchild, int) or maxtasksperchild < 1):
            raise ValueError("maxtasksperchild must be a positive int or None")
        if address is not None and not _is_address(address):
            raise TypeError(f'address must be a string such as "host:port", or a Cluster, not {address!r}')
        if unknown := sorted(settings.keys() - EXECUTOR_SETTINGS):
            raise TypeError(f"Pool() got an unexpected keyword argument {unknown[0]!r}")
        refuse_during_import()
        if process_role.is_worker:
            raise RuntimeError("a worker process cannot create a Pool: use tasksprint.Executor for nested calls")
        initargs = () if initializer is None else tuple(initargs)
        executor = Executor(
            address,
            max_workers=None if processes is None else operator.index(processes),
            initializer=initializer,
            initargs=initargs,
            max_tasks_per_child=None if maxtasksperchild is None else int(maxtasksperchild),
            **settings,
        )
        self._dispatcher = Dispatcher(executor)
        self._state = "RUN"
        # The script may wait for an initializer that has a queue or a barrier.
        has_channels = (lender := submission_of(executor).session.data.lender) and lender.has_channels
        if maxtasksperchild is None and submission_of(executor).session.data.queues.made and _has_loop(initializer):
            self._try_initializer(executor)
        elif maxtasksperchild is None and (has_channels or _may_serve_a_manager(initializer, initargs)):
            submission_of(executor).start_workers()

    def _try_initializer(self, executor: Executor) -> None:
        """Raise if the initializer gets from a queue on another machine. The script would wait for it for ever."""
        for each in wait(submission_of(executor).start_workers(), INITIALIZER_S, FIRST_COMPLETED).done:
            if (error := each.exception()) is not None:
                self.terminate()
                raise error

    # --- Calls ---

    def apply[T](self, func: Callable[..., T], args: Iterable[Any] = (), kwds: Mapping[str, Any] = _NO_KEYWORDS) -> T:
        """Run `func(*args, **kwds)` in a worker, and wait for it.

        Parameters:
            func: The function to call.
            args: Its positional arguments.
            kwds: Its keyword arguments.

        Returns:
            The function's result.

        Raises:
            ValueError: The Pool is closed or terminated.
            Exception: The exception of the call.
        """
        return _outcome(self.apply_async(func, args, kwds))

    def apply_async[T](
        self,
        func: Callable[..., T],
        args: Iterable[Any] = (),
        kwds: Mapping[str, Any] = _NO_KEYWORDS,
        callback: Callable[[T], object] | None = None,
        error_callback: ErrorCallback | None = None,
    ) -> AsyncResult[T]:
        """Like `apply`, but do not wait. The function and its arguments are pickled before this returns.

        Parameters:
            func: The function to call.
            args: Its positional arguments.
            kwds: Its keyword arguments.
            callback: Called with the result. All callbacks of a Pool run in one background thread.
            error_callback: Called with the exception, if the call fails.

        Returns:
            An object whose `get` returns the result.

        Raises:
            ValueError: The Pool is closed or terminated.
        """
        from tasksprint.executor.pool.results import ApplyResult
        from tasksprint.executor.requests import name_of
        from tasksprint.worker.integrations.pool_functions import Plain

        self._check_running()
        result = ApplyResult(self._dispatcher, name_of(func), callback, error_callback)
        result.start(Plain(func, name_of(func)), args, kwds)
        return result

    def map[S, T](self, func: Callable[[S], T], iterable: Iterable[S], chunksize: int | None = None) -> list[T]:
        """Call `func` on each item in parallel, and wait for all calls.

        Parameters:
            func: The function to call.
            iterable: The items.
            chunksize: The number of items that form one call. By default there are four calls for each worker, and up
                to 4,000 on a cluster that may still grow.

        Returns:
            The results in input order.

        Raises:
            ValueError: The Pool is closed or terminated, or `chunksize` is less than 1.
            Exception: The exception of the first call that failed.
        """
        return _outcome(self.map_async(func, iterable, chunksize))

    def map_async[S, T](
        self,
        func: Callable[[S], T],
        iterable: Iterable[S],
        chunksize: int | None = None,
        callback: Callable[[list[T]], object] | None = None,
        error_callback: ErrorCallback | None = None,
    ) -> AsyncResult[list[T]]:
        """Like `map`, but do not wait. The function and the items are pickled before this returns.

        Parameters:
            func: The function to call.
            iterable: The items.
            chunksize: The number of items that form one call.
            callback: Called with the list of results, unless there are no items.
            error_callback: Called with the exception of the first call that failed, once all calls have ended.

        Returns:
            An object whose `get` returns the results in input order.

        Raises:
            ValueError: The Pool is closed or terminated, or `chunksize` is less than 1.
        """
        return self._map(func, iterable, chunksize, callback, error_callback, unpacks=False)

    def starmap[T](
        self, func: Callable[..., T], iterable: Iterable[Iterable[Any]], chunksize: int | None = None
    ) -> list[T]:
        """Like `map`, but call `func(*item)`.

        Parameters:
            func: The function to call.
            iterable: The arguments of each call.
            chunksize: The number of items that form one call.

        Returns:
            The results in input order.

        Raises:
            ValueError: The Pool is closed or terminated, or `chunksize` is less than 1.
            Exception: The exception of the first call that failed.
        """
        return _outcome(self.starmap_async(func, iterable, chunksize))

    def starmap_async[T](
        self,
        func: Callable[..., T],
        iterable: Iterable[Iterable[Any]],
        chunksize: int | None = None,
        callback: Callable[[list[T]], object] | None = None,
        error_callback: ErrorCallback | None = None,
    ) -> AsyncResult[list[T]]:
        """Like `map_async`, but call `func(*item)`.

        Parameters:
            func: The function to call.
            iterable: The arguments of each call.
            chunksize: The number of items that form one call.
            callback: Called with the list of results, unless there are no items.
            error_callback: Called with the exception of the first call that failed, once all calls have ended.

        Returns:
            An object whose `get` returns the results in input order.

        Raises:
            ValueError: The Pool is closed or terminated, or `chunksize` is less than 1.
        """
        return self._map(func, iterable, chunksize, callback, error_callback, unpacks=True)

    def imap[S, T](self, func: Callable[[S], T], iterable: Iterable[S], chunksize: int = 1) -> ResultIterator[T]:
        """Like `map`, but read the items in a background thread, and deliver each result when it is ready.

        Parameters:
            func: The function to call.
            iterable: The items. It may block, and may be infinite.
            chunksize: The number of items that form one call. Short calls are sent many at a time in any case.

        Returns:
            An iterator over the results in input order. Its method `next` takes a timeout.

        Raises:
            ValueError: The Pool is closed or terminated, or `chunksize` is less than 1.
        """
        return self._imap(func, iterable, chunksize, is_ordered=True)

    def imap_unordered[S, T](
        self, func: Callable[[S], T], iterable: Iterable[S], chunksize: int = 1
    ) -> ResultIterator[T]:
        """Like `imap`, but deliver the results in the order in which they arrive.

        Parameters:
            func: The function to call.
            iterable: The items. It may block, and may be infinite.
            chunksize: The number of items that form one call.

        Returns:
            An iterator over the results. Its method `next` takes a timeout.

        Raises:
            ValueError: The Pool is closed or terminated, or `chunksize` is less than 1.
        """
        return self._imap(func, iterable, chunksize, is_ordered=False)

    def _map[T](
        self,
        func: Callable[..., T],
        iterable: Iterable[Any],
        chunksize: int | None,
        callback: Callable[[list[T]], object] | None,
        error_callback: ErrorCallback | None,
        *,
        unpacks: bool,
    ) -> AsyncResult[list[T]]:
        from tasksprint.executor.pool.results import MapResult
        from tasksprint.executor.requests import name_of
        from tasksprint.worker.integrations.pool_functions import Chunk, Plain, StarChunk

        self._check_running()
        items: Any = iterable if isinstance(iterable, Sized) else list(iterable)
        name = name_of(func)
        result = MapResult(self._dispatcher, name, callback, error_callback)
        if len(items) == 0:
            result.set_empty()
            return result
        resumer = submission_of(self._dispatcher.executor).resumer
        if chunksize is None and resumer is not None and not resumer.follows_chunks:
            chunksize = 1  # The record then does not depend on the number of workers.
        if chunksize is None:
            may_grow = submission_of(self._dispatcher.executor).session.job.may_grow
            slots = max(self._processes, GROWING_SLOTS if may_grow else 1)
            chunksize = math.ceil(len(items) / (CHUNKS_PER_SLOT * slots))
        _check_chunksize(chunksize)
        if chunksize == 1 and not unpacks:  # Items and results that are not in a list are cheaper to send.
            result.start(Plain(func, name), items, are_chunks=False)
        else:
            result.start((StarChunk if unpacks else Chunk)(func, name), _chunks(items, chunksize), are_chunks=True)
        return result

    def _imap[T](
        self, func: Callable[..., T], iterable: Iterable[Any], chunksize: int, *, is_ordered: bool
    ) -> ResultIterator[T]:
        from tasksprint.executor.pool.iterators import ResultIterator
        from tasksprint.executor.requests import name_of
        from tasksprint.worker.integrations.pool_functions import Chunk, Plain

        self._check_running()
        _check_chunksize(chunksize)
        count = len(iterable) if isinstance(iterable, Sized) else None
        items = submission_of(self._dispatcher.executor).reading(func, iterable, count)
        kind, arguments = (Plain, items) if chunksize == 1 else (Chunk, _chunks(items, chunksize))
        results: ResultIterator[T] = ResultIterator(self._dispatcher, kind(func, name_of(func)), is_ordered=is_ordered)
        results.start(arguments)
        return results

    # --- Shutdown and state ---

    def close(self) -> None:
        """Stop accepting work. The workers are released when the submitted work has finished."""
        if self._state == "RUN":
            self._state = "CLOSE"
            self._dispatcher.close()

    def terminate(self) -> None:
        """Kill the running calls, discard the waiting ones, and release the workers. Their callbacks do not run."""
        self._state = "TERMINATE"
        self._dispatcher.terminate()

    def join(self) -> None:
        """Wait until all work and callbacks have finished, and the workers are released.

        Raises:
            ValueError: Neither `close` nor `terminate` has been called.
            Exception: An unread failure that the standard pool would not have had, as for `Executor.shutdown`.
        """
        if self._state == "RUN":
            raise ValueError("Pool is still running")
        self._dispatcher.join()
        self._dispatcher.check_failures()

    def __enter__(self) -> Self:
        self._check_running()
        return self

    def __exit__(self, *error: object) -> None:
        """Terminate the Pool. As in the standard pool, this does not wait for unfinished calls."""
        self._dispatcher.on_exit(next((each for each in error if isinstance(each, BaseException)), None))
        self.terminate()

    # `warn` is bound here, because the module's globals may be gone when this runs at exit.
    def __del__(self, warn: Callable[..., None] = warnings.warn) -> None:
        if self._state == "RUN":
            self._dispatcher.close()
            warn(f"unclosed running multiprocessing pool {self!r}", ResourceWarning, stacklevel=2, source=self)

    def __reduce__(self) -> NoReturn:
        raise NotImplementedError("pool objects cannot be passed between processes or pickled")

    def __repr__(self) -> str:
        size = 0 if self._state == "INIT" else self._processes
        return f"<tasksprint.Pool state={self._state} pool_size={size}>"

    def __getattr__(self, name: str) -> NoReturn:
        is_private = name.startswith("_") and name in vars(_StandardPool)["__init__"].__code__.co_names
        advice = ", which is private to the standard pool: use a public method such as imap" * is_private
        raise AttributeError(f"tasksprint.Pool has no attribute {name!r}{advice}", name=name, obj=self)

    @property
    def _processes(self) -> int:
        """The number of workers. Libraries read the standard pool's attribute of this name."""
        return self._dispatcher.executor.slots

    @property
    def _pool(self) -> list[SimpleNamespace]:
        """A stand-in for each worker. Programs count the standard pool's list, or watch it for a new `pid`.

        A lost worker's calls run again, so there is nothing to notice. The `pid` is text, so that it names no process.
        """
        return [SimpleNamespace(pid=f"worker {number}") for number in range(self._processes)]

    @property
    def _ctx(self) -> Any:
        """The context with which a library creates a `Manager` for the standard pool."""
        return multiprocessing.get_context()

    def _check_running(self) -> None:
        if self._state != "RUN":
            raise ValueError("Pool not running")


def _is_address(value: object) -> bool:
    from tasksprint.api.connect import OpenCluster

    return isinstance(value, str | OpenCluster)


def _has_loop(initializer: Any) -> bool:
    from tasksprint.pickling import bytecode

    return type(initializer) is FunctionType and bytecode.has_loop(initializer.__code__)


def _may_serve_a_manager(initializer: Any, arguments: Iterable[Any]) -> bool:
    """Return whether an initializer has a loop, and a proxy among its arguments or globals."""
    from tasksprint.pickling import bytecode, layout

    if not _has_loop(initializer):
        return False
    values = [*arguments, *map(initializer.__globals__.get, bytecode.globals_used(initializer))]
    return any(layout.global_at("multiprocessing.managers", "BaseProxy") in type(each).__mro__ for each in values)


def _outcome[T](result: AsyncResult[T]) -> T:
    from tasksprint.executor.pool.results import Killable

    return result.get_or_kill() if isinstance(result, Killable) else result.get()  # A subclass may return another type.


def _check_chunksize(chunksize: int) -> None:
    if chunksize < 1:
        raise ValueError(f"Chunksize must be 1+, not {chunksize!r}")


def _chunks[S](iterable: Iterable[S], size: int) -> Iterator[list[S]]:
    items = iter(iterable)
    while chunk := list(itertools.islice(items, size)):
        yield chunk


@dask_pools.scheduler_for.register(Pool)
def _scheduler_for(pool: Pool) -> Callable[..., Any] | None:
    return dask_pools.scheduler_for(pool._dispatcher.executor)
