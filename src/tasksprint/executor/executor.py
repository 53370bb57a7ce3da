"""`Executor`, the public interface of this package.

This module imports the Executor's parts only when they are used. Workers import it with the user's modules and need
none of them, and a script's local cluster starts while they are being imported (`runtime.early_start`).
"""

from __future__ import annotations  # `inspect.signature` would fail on the names that are imported only for types.

import copy
import functools
import inspect
import os
import weakref
from annotationlib import Format
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from concurrent.futures.process import ProcessPoolExecutor  # A script may have replaced the name in the package.
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, NoReturn, Self, Unpack, cast, overload

from tasksprint.basics import process_role
from tasksprint.basics.collector_pause import without_collection
from tasksprint.executor import dask_pools, script_exit
from tasksprint.executor.defaults import DefaultGrace, DefaultRequirements, DefaultSeed
from tasksprint.executor.libraries import require
from tasksprint.executor.nested_future import NO_NESTED_REPORTS, NestedFuture
from tasksprint.executor.options import DEFAULTS, CallOptions, updated
from tasksprint.executor.runtime.early_start import early_start
from tasksprint.limits import GRACE_S
from tasksprint.programs.cores import available_cores
from tasksprint.worker.caller_code.guard import refuse_during_import
from tasksprint.worker.current_call import current

if TYPE_CHECKING:
    import asyncio

    from tasksprint.api.cluster import Cluster
    from tasksprint.executor.actors.handles import Actor, ActorPool, Stream
    from tasksprint.executor.collection.collection import Collection
    from tasksprint.executor.futures import Call
    from tasksprint.executor.pickling.pickles import Pickled
    from tasksprint.executor.submission import Submission

NO_NESTED_ACTORS = "only the script can create, find and save actors: pass the handle of an actor as an argument"
NOT_NESTED = (
    "an Executor inside a call cannot take {}, because its calls share the workers and the options of the outer call: "
    "pass that to the script's Executor, or use a standard pool inside the call"
)
_DEFAULT_SEED = DefaultSeed(0)
_DEFAULT_GRACE_S = DefaultGrace(GRACE_S)
_DEFAULT_REQUIREMENTS = DefaultRequirements()


class Executor(ProcessPoolExecutor):
    """A `concurrent.futures.Executor` that runs Python functions on a cluster.

    It is a `ProcessPoolExecutor` for libraries that accept only those, but shares no code with it.

    Parameters:
        address: A `Cluster`, the coordinators of a running cluster as `"host:port,host:port"`, or `"login"` for the
            cluster of `tasksprint login`. By default the Executor starts a cluster on this machine, and stops it at
            shutdown. An integer is taken as `max_workers`.
        name: Makes the calls outlive this process. A later Executor with the same name gets their results.
        resume: A directory in which the results of calls are recorded. A later run gets the result of the same call
            from there, instead of making it again.
        max_workers: How many calls run at a time. The default is the number of cores, or of the cluster's slots.
        seed: The seed from which the random seeds of all calls are derived. By default they are derived from the
            script's own generators. None chooses a new seed, which you can read from the attribute `seed`.
        initializer: A function that each worker process calls before its first call.
        initargs: The arguments for `initializer`.
        max_tasks_per_child: The number of calls after which a worker process is replaced.
        mp_context: Accepted for compatibility with `ProcessPoolExecutor`, and ignored.
        environment: Environment variables for the worker processes.
        requirements: Other packages or versions than the script's, which calls get by default: a requirements file,
            a lock file, a script with a PEP 723 header or a wheel, or a list of such files and requirement
            specifiers. `[]` accepts the machines' own packages. `"environment"` is like the default, but also sends
            large packages that were installed from a path.
        files: The files and directories that calls see on a machine that needs a copy. The default is the working
            directory and the script's own, without the hidden entries at their tops.
        outputs: The files and directories that calls may change on such a machine. The default is the same. A call's
            changes are applied here before its future is done.
        state: How calls get the script's globals. With `"mirror"`, they get copies of those that they can reach. With
            `"spawn"`, each worker imports the script, as with `multiprocessing`'s `spawn`, and nothing else travels.
        grace_s: How long a remote cluster keeps the calls after losing contact with the script. If you pass it, it
            also covers a closed connection, so the calls of a killed script continue for that long.
        coordinators: The number of coordinators of a local cluster. Three tolerate one failure.
        folder: The data directory of a local cluster. An Executor with the same `name` and `folder` resumes the work.
        cluster: The name of a remote cluster. The default is the same as on the command line.
        secret_file: The file with the secret or credential for a remote cluster. The default is the same as on the
            command line.

    Raises:
        BrokenProcessPool: The cluster cannot be reached, refuses the job, or has an earlier release.
        PicklingError: The initializer or its arguments cannot be pickled.
        FileNotFoundError: A path in `files` or `requirements` does not exist.
        RecordFailed: The directory of `resume` has other files, is damaged, or is in use by another script.
        RuntimeError: `state` is `"spawn"`, but this is a notebook or a script without a `__main__` guard.
            Or it is `"mirror"`, and Python is newer than this release knows.
        TypeError: An argument has the wrong type.
        ValueError: An argument is out of range, or the address or a file in `requirements` is malformed.
    """

    def __init__(
        self,
        address: str | Cluster | int | None = None,
        *,
        name: str = "",
        resume: str | os.PathLike[str] | None = None,
        max_workers: int | None = None,
        seed: int | None = _DEFAULT_SEED,
        initializer: Callable[..., object] | None = None,
        initargs: tuple[Any, ...] = (),
        max_tasks_per_child: int | None = None,
        mp_context: object = None,
        environment: Mapping[str, str] | None = None,
        requirements: str | os.PathLike[str] | Sequence[str | os.PathLike[str]] = _DEFAULT_REQUIREMENTS,
        files: Sequence[str | os.PathLike[str]] | None = None,
        outputs: Sequence[str | os.PathLike[str]] | None = None,
        state: Literal["mirror", "spawn"] = "mirror",
        grace_s: float = _DEFAULT_GRACE_S,
        coordinators: int = 1,
        folder: str | os.PathLike[str] | None = None,
        cluster: str | None = None,
        secret_file: str | os.PathLike[str] | None = None,
    ) -> None:
        """Start a cluster, or connect to one. The docstring of the class describes the arguments."""
        if isinstance(address, int):  # Other executors take `max_workers` as their first argument.
            address, max_workers = None, address
        if max_workers is not None and max_workers <= 0:
            raise ValueError("max_workers must be greater than 0")
        if initializer is not None and not callable(initializer):
            raise TypeError("initializer must be a callable")
        self._max_workers = max_workers or available_cores()
        self._where = "this machine" if address is None else str(address)
        self._has_initializer = initializer is not None
        with early_start(address is None and folder is None and not environment) as early:
            with without_collection():  # It would take a tenth of the time, and more in a large script.
                from tasksprint.executor.opening import open_executor

            self._submission, self._actors, self._preparation = open_executor(
                address, early, name=name, resume=resume, max_workers=max_workers, seed=seed, initializer=initializer,
                initargs=initargs, max_tasks_per_child=max_tasks_per_child, environment=environment,
                requirements=requirements, files=files, outputs=outputs, state=state, grace_s=grace_s,
                coordinators=coordinators, folder=folder, cluster=cluster, secret_file=secret_file,
            )  # fmt: skip
        self._session = self._submission.session

    # --- Calls ---

    # The first two overloads let type checkers accept a future in place of its result, which the function's own
    # parameter types would not allow.
    @overload
    def submit[T](self, fn: Callable[..., T], first: Future[Any], /, *args: Any, **kwargs: Any) -> Call[T]: ...

    @overload
    def submit[T](
        self, fn: Callable[..., T], first: Any, second: Future[Any], /, *args: Any, **kwargs: Any
    ) -> Call[T]: ...

    @overload
    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Call[T]: ...

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Call[Any]:
        """Run `fn(*args, **kwargs)` on the cluster.

        The function and its arguments are pickled before this returns. If that fails, the future raises the
        `PicklingError`. Quick calls share tasks, as the items of `map` do.

        Parameters:
            fn: The function to call.
            *args: Its positional arguments. A future of this Executor is replaced by its result, and a handle from
                `put` by its data.
            **kwargs: Its keyword arguments, which are treated in the same way.

        Returns:
            The future of the call.

        Raises:
            RuntimeError: The Executor has been shut down, or was created before a fork.
            BrokenProcessPool: The cluster is lost, or the initializer has failed.
            ValueError: The `cache` option is set, but the call cannot be cached (for example, `fn` is a lambda).
        """
        self._submission.check_open()
        return self._submission.submit(fn, args, kwargs)

    def map[T](
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
        progress: bool | None = None,
    ) -> Iterator[T]:
        """Call `fn` on the items of the iterables in parallel, like the built-in `map`.

        The whole input is read before this returns, and calls start meanwhile. For an endless or huge input, pass
        `buffersize`.

        Short calls are sent many at a time. Each still has its own random seed, outcome and retries.

        A call's `StopIteration` becomes a `RuntimeError`. Ctrl-C kills the running calls, unless the Executor has a
        name.

        Parameters:
            fn: The function to call.
            *iterables: One iterable for each argument of `fn`. The shortest one determines the number of calls.
            timeout: The time limit in seconds for all results, counted from now.
            chunksize: The number of items that form one call, and so share a seed and an outcome.
            buffersize: How many calls are submitted ahead of the consumed results.
            progress: Whether to show a progress bar. By default, a notebook shows one after a second.

        Returns:
            An iterator over the results in input order. It raises a call's exception when it reaches that call, and
            `TimeoutError` if it has to wait beyond `timeout`.

        Raises:
            ValueError: `chunksize` or `buffersize` is less than 1.
            TypeError: `buffersize` is not an integer.
            RuntimeError: The Executor has been shut down, or 1 GiB from an iterator is waiting for workers.
            BrokenProcessPool: The cluster is lost, or the initializer has failed.
        """
        from tasksprint.executor.map import map_iterator
        from tasksprint.executor.map.items import ReplacedSubmitter
        from tasksprint.executor.map.progress import ItemCounter, bar_for
        from tasksprint.executor.pickling.pickles import LARGE_ARRAY_BYTES, Arrays
        from tasksprint.executor.requests import name_of
        from tasksprint.worker.integrations.pool_functions import MapChunk

        if chunksize < 1:
            raise ValueError("chunksize must be >= 1.")
        arguments, count = map_iterator.inputs(iterables)
        if buffersize is not None and not isinstance(buffersize, int):
            raise TypeError("buffersize must be an integer or None")
        if buffersize is not None and buffersize < 1:
            raise ValueError("buffersize must be None or > 0")
        self._submission.check_open()
        if buffersize or count is None:
            arguments = self._submission.reading(fn, arguments, count)
        bar, on_done = bar_for(name_of(fn), count, progress), None
        if bar is not None:
            counter = ItemCounter(bar, chunksize)
            arguments, on_done = counter.reading(arguments), counter.on_done
        called = fn if chunksize == 1 else MapChunk(fn, name_of(fn))
        if chunksize > 1:
            arguments = map_iterator.in_chunks(arguments, chunksize)
        if not _has_replaced_submit(self):
            # If many calls share a large array, send the array only once. Doing so keeps the array in memory until the
            # map ends, so it is not done if the input has no length and may be infinite.
            arrays = Arrays(LARGE_ARRAY_BYTES if count is not None else None)
            submitter = self._submission.submitter(called, arrays, on_done)
        else:
            submitter = ReplacedSubmitter(
                lambda each: self.submit(called, *each), self._submission.cancel_soon, on_done
            )
        calls = map_iterator.Map(submitter, arguments, buffersize, timeout, may_be_endless=count is None)
        results = calls.results() if bar is None else bar.around(calls.results())
        return results if chunksize == 1 else (one for chunk in results for one in chunk)

    def asubmit[T](self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> asyncio.Future[T]:
        """Like `submit`, but for asyncio: `await ex.asubmit(f, x)`.

        Parameters:
            fn: The function to call.
            *args: Its positional arguments.
            **kwargs: Its keyword arguments.

        Returns:
            An asyncio future for the result.

        Raises:
            RuntimeError: The Executor has been shut down.
            BrokenProcessPool: The cluster is lost, or the initializer has failed.
        """
        from tasksprint.executor.futures import for_asyncio

        return for_asyncio(self.submit(fn, *args, **kwargs))

    async def amap[T](self, fn: Callable[..., T], *iterables: Iterable[Any]) -> AsyncIterator[T]:
        """Like `map`, but for asyncio, and unordered: `async for result in ex.amap(f, inputs)`.

        Parameters:
            fn: The function to call.
            *iterables: One iterable for each argument of `fn`. At most 1,000 calls are in flight at a time.

        Yields:
            The results in the order in which the calls finish.

        Raises:
            Exception: The exception of the first call that fails, or any exception of `submit`.
        """
        from tasksprint.executor.map import map_iterator

        arguments = self._submission.reading(fn, *map_iterator.inputs(iterables))
        submitter_for = functools.partial(self._submission.submitter, fn, None)
        async for result in map_iterator.as_completed(submitter_for, arguments):
            yield result

    def put(self, data: Any) -> Any:
        """Upload data to the cluster, so that many calls can use it.

        The data is transferred once to each machine. Its large arrays are read-only there, and all calls share their
        memory.

        Parameters:
            data: Any picklable value.

        Returns:
            A handle to pass to this Executor's calls in place of the data.

        Raises:
            PicklingError: The data cannot be pickled.
            RuntimeError: The Executor has been shut down.
            BrokenProcessPool: The cluster is lost, or the initializer has failed.
        """
        from tasksprint.executor.pickling.pickles import LARGE_ARRAY_BYTES, Arrays

        return self._submission.put(data, Arrays(LARGE_ARRAY_BYTES, in_place=True))

    def mapreduce(
        self,
        paths: str | os.PathLike[str] | Sequence[str | os.PathLike[str]],
        *,
        map: Callable[..., Any] | None = None,
        reduce: Callable[..., Any] | None = None,
        output: str | os.PathLike[str] | None = None,
        **options: Any,
    ) -> list[Any]:
        """Run a MapReduce job and wait for it. Input files are copied to the machines that cannot see them.

        Parameters:
            paths: One or more input files, directories or URLs.
            map: Takes a line or row and returns `(key, value)` pairs.
            reduce: Takes a key and its values, and returns pairs. Without it, the pairs from `map` are the output.
            output: A directory to create for the output files, or a URL such as `"s3://bucket/result"`.
            **options: Any other name that a job file may define (`combine`, `sort_values`, `stages` and others; see
                docs/mapreduce.md), and `input_format`, `encoding`, `delimiter`, `quoting`, `header`, `include_hidden`,
                `missing`, `total_row`, `output_format`, `compression`, `output_header`, `escape_formulas`,
                `exclude_output`, `parts`, `memory_mib` and `skip` (see docs/formats.md).

        Returns:
            The paths or URLs of the output files if `output` is given, and otherwise all output pairs.

        Raises:
            MapReduceFailed: The job failed.
            ValueError: An input does not exist, an option has an invalid value, or the Executor has `options`, an
                `initializer` or `max_tasks_per_child`, which apply only to calls.
            TypeError: An option is unknown.
            PicklingError: A function cannot be pickled.
            StorageError: `output` cannot be written.
            RuntimeError: The Executor has been shut down.
        """
        from tasksprint.apps.mapreduce.functions import NAMES
        from tasksprint.executor.mapreduce import MapReduceJob

        names = [paths] if isinstance(paths, str | os.PathLike) else paths
        functions = {"map": map, "reduce": reduce, **{name: options.pop(name) for name in NAMES if name in options}}
        target = output if output is None or (isinstance(output, str) and "://" in output) else Path(output)
        self._refuse_settings_of_calls()
        session, state, preparation = self._session, self._submission.requests.state, self._preparation
        is_local = session.job.is_local

        def for_job(value: object, what: str) -> tuple[str, Pickled]:
            source, pickled = state.for_job(value, what)
            return ("" if is_local else preparation.job_source()) + source, pickled

        job = MapReduceJob([os.fspath(name) for name in names], functions, target, for_job, **options)
        # A local cluster was started with the variables.
        job.environment = {} if is_local else preparation.job_environment(session.data)
        found: list[Any] = session.run(job.run)
        return found

    def _refuse_settings_of_calls(self) -> None:
        given = {"initializer": self._has_initializer, "max_tasks_per_child": self._preparation.calls_per_process}
        given |= {f"options({name}=...)": self._submission.options[name] != each for name, each in DEFAULTS.items()}
        if name := next(filter(given.get, given), None):
            raise ValueError(
                f"{name} applies only to calls, and not to mapreduce or collections: use an Executor without it"
            )

    def read(self, paths: str | os.PathLike[str] | Sequence[str | os.PathLike[str]], **options: Any) -> Collection:
        """Return the lines, rows or objects in files as a lazy collection.

        Nothing is read or checked until you iterate over the collection or call its `write`. These raise the exceptions
        of `mapreduce`.

        Parameters:
            paths: One or more input files, directories or URLs.
            **options: The options of `mapreduce`, such as `input_format`.

        Returns:
            A collection, with operations such as `map`, `map_tables`, `reduce_by_key`, `join` and `sort`.
        """
        from tasksprint.executor.collection.collection import Collection

        names = [paths] if isinstance(paths, str | os.PathLike) else paths
        return Collection.of([os.fspath(name) for name in names], self.mapreduce, options)

    def futures(self) -> Sequence[Call[Any]]:
        """List all calls submitted under this Executor's `name`, including those of earlier processes.

        Returns:
            The futures in submission order. The list is empty if the Executor has no name.

        Raises:
            BrokenProcessPool: The cluster was lost before the earlier calls were loaded.
        """
        return self._session.named.all()

    def options(self, **options: Unpack[CallOptions]) -> Executor:
        """Change the options for some calls: `ex.options(cores=2).submit(f, x)`.

        Options that are not given keep their values.

        Parameters:
            cores: The number of slots that a call occupies.
            memory: The memory limit of a call, in bytes or as a string such as `"4G"`.
            gpus: The number of GPUs for a call. They are listed in `CUDA_VISIBLE_DEVICES`.
            labels: The labels that a call's machine must have.
            retries: How often a call is retried after an exception, a crash or a timeout. The default is 0.
            timeout_s: The time limit for each attempt.
            prints: With the default, None, what calls print goes to this process's standard output and error, and their
                log records to its handlers. If true, each line goes to standard output after the call's name. If false,
                output and records go only to the job's log.
            fetch: Whether a result is sent to this process when its call ends. If false, it stays on the cluster until
                `result()` is called, which must happen before shutdown. `cache` and `quorum` override this option.
            saves: When an actor is saved. With `"auto"`, each answer waits for a save while that is cheap, in itself
                or beside the calls. With `"always"`, it does at any cost. With `"periodic"`, it never does, and
                an actor that cannot be saved repeats its calls after a failure.
            cache: A version string that enables caching. A call with the same function name, code, arguments and
                version reuses the stored result. The code includes all functions, classes and globals of yours that
                the call can reach. Change the version when anything else has changed, such as a package.
            side_effects: Whether the call must never run on two machines at the same time.
            replicas: How many machines run the call at the same time. Without a quorum, the first result counts.
            quorum: How many of the replicas must return the same result. The cluster needs that many clients.
            same_processor: Whether a quorum compares only results from the same kind of processor.
            limit: A name and a count, such as `("db", 4)`. At most that many calls with this name in their limit run
                at a time in the cluster. Waiting calls occupy no slot.

        Returns:
            An Executor with the new options that shares this one's cluster and calls.

        Raises:
            TypeError: An option is unknown or has the wrong type.
            ValueError: An option is out of range.
        """
        view = copy.copy(self)
        view._submission = self._submission.with_options(options)
        return view

    def kill(self, future: Future[Any] | Actor | Stream[Any]) -> None:
        """Stop a call, even if it is running. Its future raises `CallKilled`, unless the call finishes first.

        A killed call of an actor's method has no effect on the object. If an actor or a pool is given instead, it is
        stopped and its state is discarded. Its unfinished calls raise `ActorFailed`. A stream is closed.

        Parameters:
            future: A future, actor, actor pool or stream that this Executor returned.

        Raises:
            ValueError: The future does not come from this Executor.
        """
        from tasksprint.executor.actors.handles import Actor, Stream

        if isinstance(future, Actor):
            self._actors().kill(future)
        elif isinstance(future, Stream):
            future.close()
        else:
            self._session.kill(self._own(future, "kill"))

    def as_reported[T](
        self, futures: Iterable[Future[T]], timeout: float | None = None
    ) -> Iterator[tuple[Call[T], dict[str, Any]]]:
        """Iterate over the values that calls pass to `tasksprint.report`, as they arrive.

        The reports of one call are in order, and begin with its first. A retry does not repeat earlier reports.
        If reports are lost, because tens of thousands were unread or their machine died, a warning is logged.

        Parameters:
            futures: Futures that this Executor returned.
            timeout: The time limit in seconds for the whole iteration.

        Returns:
            An iterator over pairs of a future and the values of one report. It ends when all calls have ended, and
            raises `TimeoutError` if it has to wait beyond `timeout`.

        Raises:
            ValueError: A future does not come from this Executor.
        """
        return self._session.reports.stream([self._own(future, "as_reported") for future in futures], timeout)

    def _own[T](self, future: Future[T], method: str) -> Call[T]:
        from tasksprint.executor.futures import Call

        if not isinstance(future, Call) or future.owner is not self._session:
            raise ValueError(f"{method}() needs a future that this Executor returned")
        return future

    def __call__(self, graph: Any, keys: Any, **options: Any) -> Any:
        """Compute a Dask graph, so that `dask.compute(..., scheduler=executor)` works.

        Parameters:
            graph: The Dask graph.
            keys: The keys to compute, possibly in nested lists.
            **options: Dask's scheduler options.

        Returns:
            The values of `keys`, nested in the same way.

        Raises:
            ImportError: Dask is missing or too old.
            Exception: The first exception that a task raised.
        """
        require("dask")
        from tasksprint.executor.dask.scheduler import compute

        return compute(self._submission, graph, keys, **options)

    def persist(self, collections: Any, **options: Any) -> Any:
        """Compute Dask collections, and keep their chunks on the cluster for later computations.

        Dask calls this method for `collection.persist(scheduler=executor)`. The chunks are released when the new
        collections are dropped. Those that are still in use at shutdown are fetched into this process.

        Parameters:
            collections: A Dask collection, or a list of them.
            **options: The keyword arguments of `dask.persist`.

        Returns:
            An equivalent collection, or a list of them, whose chunks are already computed.

        Raises:
            ImportError: Dask is missing or too old.
            Exception: The first exception that a task raised.
        """
        require("dask")
        from tasksprint.executor.dask.persist import persist

        return persist(self, collections, **options)

    # --- Actors and streams ---

    def actor(self, cls: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Actor:
        """Create `cls(*args, **kwargs)` in a worker process of its own, and return a handle for calling its methods.

        The calls run one at a time, in the order of submission, except that an `async` call can wait for a later one.
        Each changes the object exactly once, whichever process or machine fails: the actor is rebuilt from its last
        saved state, and the calls since then are replayed. Their effects outside the object may therefore repeat.
        An actor that cannot be saved at all fails instead, unless it has `saves="periodic"`.

        A call that waits for an actor's answer must not depend on a call that has no slot yet. Its calls of the actor
        stay in effect if it fails later. The script keeps the latest 256 MiB of answers for senders that run again. A
        handle works only with the Executor that made it, or in a later script that has called `get_actor`.

        A call that has lost its process four or five times, or more with `retries`, raises `CallFailed`. On a local
        cluster, actors that find no slot share the cores, unless you have set `cores`. A quick method that blocks for
        once can delay the results just before it. A set may have another order after a restore. Without a seed of the
        actor's, torch has one sequence for all its calls.

        Parameters:
            cls: The class, or a function that returns the object.
            *args: The constructor's positional arguments. Futures are replaced by their results.
            **kwargs: Its keyword arguments.

        Returns:
            The handle. If the constructor raises, the futures of all calls raise `ActorFailed`.

        Raises:
            PicklingError: The class or an argument cannot be pickled.
            ValueError: An option does not apply to actors, or `cores` exceeds the slots of a local Executor.
            RuntimeError: The Executor has been shut down.
        """
        self._refuse_resume()
        return self._actors().create(self, cls, (args, kwargs), self._submission.options)

    def actor_pool(self, count: int, cls: Callable[..., Any], /, *args: Any, **kwargs: Any) -> ActorPool:
        """Create several actors with the same arguments, and return a handle that gives each call to a free one.

        Parameters:
            count: The number of actors.
            cls: The class, or a function that returns the object.
            *args: The constructor's positional arguments.
            **kwargs: Its keyword arguments.

        Returns:
            The handle. The pool works for as long as one of its actors does, unless one fails that calls have changed.

        Raises:
            PicklingError: The class or an argument cannot be pickled.
            ValueError: `count` is less than 1, an option does not apply, or a local Executor has too few slots.
            RuntimeError: The Executor has been shut down.
        """
        self._refuse_resume()
        return self._actors().create_pool(self, count, cls, (args, kwargs), self._submission.options)

    def named_actor(self, name: str, cls: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Actor:
        """Return the actor with this name, and create it as `actor` does if there is none.

        A named actor lives until `kill` stops it or the Executor's work ends. If the Executor has a name too, the actor
        outlives the script.

        If a call fails for good while no script is connected, the later ones wait for the next script that gets the
        actor, which logs the failure. Comments, docstrings and layout do not count as changes of the class.

        Parameters:
            name: The actor's name.
            cls: The class. An existing actor keeps its arguments and options.
            *args: The constructor's positional arguments.
            **kwargs: Its keyword arguments.

        Returns:
            A handle to the actor.

        Raises:
            ValueError: The name belongs to an actor of another class, or the class has changed since the actor got its
                code: use `get_actor`, and `restart` to give it the new code. See also `actor`.
            PicklingError: The class or an argument cannot be pickled.
            RuntimeError: The Executor has been shut down.
        """
        self._refuse_resume()
        return self._actors().find_or_create(self, name, cls, (args, kwargs), self._submission.options)

    def get_actor(self, name: str) -> Actor:
        """Return the actor that `named_actor` has created, in this script or an earlier one. Its class is not needed.

        Parameters:
            name: The actor's name.

        Returns:
            A handle to the actor.

        Raises:
            LookupError: There is no such actor.
            RuntimeError: The Executor has been shut down.
        """
        self._refuse_resume()
        return self._actors().find(self, name)

    def _refuse_resume(self) -> None:
        if self._submission.resumer is not None:
            raise ValueError(
                "an Executor with resume= cannot have actors, because a call that is skipped would not change them: "
                "return the values from the calls instead"
            )

    def save(self, actor: Actor) -> Call[None]:
        """Save an actor after the calls that have been submitted so far, so that they are never replayed.

        Actors are also saved automatically, as the option `saves` says.

        Parameters:
            actor: An actor of this Executor.

        Returns:
            A future that is done once the state survives the loss of a machine. It raises `PicklingError` if the object
            cannot be pickled, or a loaded copy would differ from it.

        Raises:
            ValueError: The actor is a pool, or does not come from this Executor.
            RuntimeError: The Executor has been shut down.
        """
        return self._actors().save(actor)

    def restart(self, actor: Actor, cls: type | None = None) -> None:
        """Load a named actor from its last saved state in a new process, and wait until that is done.

        A working actor is saved first, so it loses nothing. A failed one loses the calls since its last save, and then
        works again.

        Parameters:
            actor: A named actor of this Executor.
            cls: A new version of its class, whose code the actor has from now on. The constructor does not run.

        Raises:
            ValueError: The actor has no name, or `cls` is another class.
            PicklingError: The object or the class cannot be pickled.
            CallFailed: The new code cannot load the state. The actor keeps its old code.
            ActorFailed: The actor has been killed, or has failed without a saved state.
        """
        self._actors().restart(actor, cls)

    def stream[T](self, generate: Callable[..., Iterable[T]], /, *args: Any, **kwargs: Any) -> Stream[T]:
        """Run the generator `generate(*args, **kwargs)` on the cluster, and iterate over its items as they are made.

        The generator pauses when it is far ahead of the reader. If its process is lost, it runs again from its start,
        and the items that have already arrived are skipped.

        Parameters:
            generate: A generator function, or any function that returns an iterable.
            *args: Its positional arguments. Futures are replaced by their results.
            **kwargs: Its keyword arguments.

        Returns:
            An iterator over the items. Read it before the Executor is shut down.

        Raises:
            PicklingError: The function or an argument cannot be pickled.
            ValueError: An option does not apply to streams.
            RuntimeError: The Executor has been shut down.
        """
        return self._actors().stream(self, generate, (args, kwargs), self._submission.options)

    # --- Shutdown and state ---

    def end(self) -> None:
        """End the work of a named Executor and shut it down. Running calls are killed, and all results are discarded.

        Raises:
            BrokenProcessPool: The cluster could not be started.
            ClusterError: The cluster cannot be reached.
        """
        self._session.end()

    @property
    def slots(self) -> int:
        """The number of calls that can run at a time, including on the machines that an autoscaler would add next."""
        return self._submission.slots

    @property
    def seed(self) -> int | None:
        """The seed with which a later Executor repeats the random numbers, or None if this one was not given `seed`."""
        return self._session.job.settings.seed if self._preparation.seeds is None else None

    @property
    def _broken(self) -> str:  # type: ignore[override]
        """The reason why the Executor cannot run calls, or "". The standard executors have the same attribute."""
        return self._submission.broken

    def __repr__(self) -> str:
        if not hasattr(self, "_session"):
            return "<tasksprint.Executor inside of a call>"
        calls, settings = self._session.open_calls, self._session.job.settings
        name = f" {settings.name!r}" if settings.name else ""
        state = f"{self.slots} worker{'s' * (self.slots != 1)}, {self._session.unfinished} unfinished"
        if calls.is_closing or calls.broken:
            state = "shut down" if calls.is_closing else f"broken ({calls.broken})"
        return f"<tasksprint.Executor{name} on {self._where}: {state}>"

    def _repr_html_(self) -> str | None:
        from tasksprint.api.notebook import notebook_card
        from tasksprint.basics.units import counted
        from tasksprint.wire.job_progress import JobProgress

        if not hasattr(self, "_session"):
            return None
        job, counts = self._session.job, self._session.open_calls.counter.counts()
        rows = [(name, JobProgress.of_calls({name: stage}, counts.has_more)) for name, stage in counts.stages.items()]
        title = f"Executor {job.settings.name!r}" if job.settings.name else "Executor"
        if self._session.open_calls.is_closing or self._broken:
            return notebook_card(title, "shut down" if self._session.open_calls.is_closing else self._broken, rows, "")
        state = f"{counted(self.slots, 'slot')} on {self._where}"
        return notebook_card(title, state, rows, job.cluster.result().dashboard_command)

    def __new__(cls, *args: Any, **kwargs: Any) -> Self:
        """Create an Executor. Inside a call, create a `NestedExecutor`, which needs no cluster of its own."""
        refuse_during_import()
        if cls is Executor and args and isinstance(args[0], int) and "address" in kwargs:
            raise TypeError(f"with an address, give the number of workers as max_workers={args[0]}")
        if process_role.is_worker and cls is Executor:
            return cast(Self, super().__new__(NestedExecutor))
        return super().__new__(cls)

    vars(__new__)["__signature__"] = inspect.signature(__init__)  # `help` and the manual show that of `__new__`.

    def __reduce__(self) -> Any:
        return inside, ()

    def __copy__(self) -> Executor:
        view = object.__new__(Executor)
        vars(view).update(vars(self))
        return view

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Stop accepting calls, and release the cluster once the submitted calls have finished.

        Parameters:
            wait: Whether to block until that has happened.
            cancel_futures: Whether to cancel the calls that have not started and are not about to start.

        Raises:
            Exception: Calls have failed in a way that a process pool would not have, such as a conflict between their
                files, and the script has read none of these exceptions.
        """
        self._session.close(wait=wait, cancel=cancel_futures)
        if wait:
            self._session.files.failures.check()

    def terminate_workers(self) -> None:
        """Stop all calls and shut down."""
        self._session.close(wait=False, at_once=True)

    kill_workers = terminate_workers

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: Any) -> None:
        """Wait for the calls and shut down. After Ctrl-C, stop the calls instead."""
        self._session.open_calls.counter.on_script_end(error)
        if error is not None and not (isinstance(error, SystemExit) and not error.code):
            self._session.files.failures.is_seen = True  # The script fails anyway.
        if script_exit.is_interrupt(error):
            self._session.close(wait=True, at_once=True)
        elif isinstance(error, SystemExit):
            self._session.leave()
        self.shutdown()


class NestedExecutor(Executor):
    """The Executor that code gets when it creates or unpickles one inside a call on a worker.

    It has no cluster of its own: `worker.nested_calls` runs its calls on demand, in workers that are already set up.
    So it refuses all arguments but `max_workers`, and all options but `retries`.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        signature = inspect.signature(Executor.__init__)
        chosen = signature.bind(None, *args, **kwargs).arguments
        if isinstance(chosen.get("address"), int):
            chosen["max_workers"] = chosen.pop("address")
        for name in (each for each in chosen if each not in ("self", "max_workers", "mp_context")):
            if (type(value := chosen[name]), value) != (type(default := signature.parameters[name].default), default):
                raise ValueError(NOT_NESTED.format(f"{name}="))
        if (workers := chosen.get("max_workers")) is not None and workers <= 0:
            raise ValueError("max_workers must be greater than 0")
        self._max_workers, self._limit, self._options = workers or self.slots, workers or 0, DEFAULTS
        self._futures: weakref.WeakSet[NestedFuture] | None = weakref.WeakSet()  # None after the shutdown.

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        from tasksprint.worker import nested_calls

        if self._futures is None:
            raise RuntimeError("cannot schedule new futures after shutdown")
        calls = nested_calls.current_calls()
        future = NestedFuture(calls, calls.submit(fn, args, kwargs, self._options["retries"], self._limit))
        self._futures.add(future)
        return future

    @property
    def _submission(self) -> Submission:  # type: ignore[override]
        from tasksprint.executor.submission import NestedSubmission

        return NestedSubmission(self.submit)

    def options(self, **options: Any) -> Executor:
        view = object.__new__(NestedExecutor)
        vars(view).update(vars(self), _options=updated(self._options, options))
        for name in sorted(options.keys() - {"retries"}):
            if view._options[name] != DEFAULTS[name]:
                raise ValueError(NOT_NESTED.format(f"options({name}=...)"))
        return view

    def mapreduce(self, *args: Any, **kwargs: Any) -> NoReturn:
        raise RuntimeError("only the script can run mapreduce and collections, and a call cannot")

    @property
    def slots(self) -> int:
        return max(current.spreads, 1)

    @property
    def seed(self) -> int:
        return int(current.task.seed)

    def futures(self) -> Sequence[Any]:
        return []

    def _actors(self) -> NoReturn:  # type: ignore[override]
        raise RuntimeError(NO_NESTED_ACTORS)

    def stream(self, generate: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Run the generator in this process."""
        return iter(generate(*args, **kwargs))

    def kill(self, future: Any) -> None:
        """Cancel the call. A nested call never runs in the background, so there is no running call to kill."""
        future.cancel()

    def as_reported(self, futures: Any, timeout: float | None = None) -> Any:
        raise RuntimeError(NO_NESTED_REPORTS)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        from tasksprint.worker import nested_calls

        futures, self._futures = list(self._futures or ()), None
        for future in futures if cancel_futures else ():
            future.cancel()
        nested_calls.current_calls().run_pending()

    def __exit__(self, *error: object) -> None:
        self.shutdown()


_OWN_SUBMITS = (Executor.submit, NestedExecutor.submit)


def _has_replaced_submit(executor: Executor) -> bool:
    """Return whether `submit` has been replaced by a function that `map` can call in its place."""
    if getattr(executor.submit, "__func__", None) in _OWN_SUBMITS:
        return False
    if "submit" not in vars(executor):
        try:
            inspect.signature(executor.submit, annotation_format=Format.FORWARDREF).bind(print)
        except TypeError:  # A subclass may require further arguments, such as a priority.
            return False
    return True


def inside() -> Executor:
    """Unpickle an Executor, which gives a `NestedExecutor`."""
    if not process_role.is_worker:
        raise TypeError("an Executor can only be unpickled inside a call: create a new one in this process")
    return NestedExecutor()


def submission_of(executor: Executor) -> Submission:
    """Return the Executor's internal interface, on which `Pool` and the integrations are built."""
    return executor._submission


@dask_pools.scheduler_for.register(Executor)
def _as_scheduler(executor: Executor) -> Executor | None:
    return None if process_role.is_worker or submission_of(executor).session.job.is_local else executor
