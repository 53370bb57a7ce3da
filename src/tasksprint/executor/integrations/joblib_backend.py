"""The backend behind `tasksprint.joblib`: each batch of joblib's tasks is one call of an Executor.

For their seeds, loops are counted from the start of a `parallel_config` block that has a `seed`, or else of the script.
As in loky, a worker that grows by 300 MB after its first batch is replaced. The workers of the last two configurations
stay until the script ends.
"""

import itertools
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from joblib import cpu_count
from joblib.externals.loky.process_executor import TerminatedWorkerError
from joblib.parallel import AutoBatchingMixin, FallbackToBackend, ParallelBackendBase, SequentialBackend

from tasksprint.basics import process_role
from tasksprint.executor.call_counter import Expected
from tasksprint.executor.executor import Executor, submission_of
from tasksprint.executor.integrations.shared_executors import executor_for
from tasksprint.executor.options import DEFAULTS, Options
from tasksprint.executor.outcomes import CallFailed
from tasksprint.executor.pickling.pickles import Arrays, Pickler, WithOwnGlobals
from tasksprint.executor.pickling.writable_arrays import WritableArrays
from tasksprint.executor.requests import name_of
from tasksprint.sdk.sizes import in_bytes
from tasksprint.worker.integrations import joblib_batch
from tasksprint.worker.integrations.task_seeds import derive

if TYPE_CHECKING:
    from tasksprint.executor.resume.resumer import Resumer
    from tasksprint.executor.resume.tickets import Ticket

# The keywords that configure joblib's built-in process pools. They are not passed on to the Executor.
POOL_KEYWORDS = {"max_nbytes", "mmap_mode", "temp_folder", "verbose", "idle_worker_timeout", "context"}
CALL_OPTIONS = DEFAULTS.keys()
# These options must apply to each joblib task separately, so setting any of them limits batches to one task.
PER_TASK_OPTIONS = {"retries", "timeout_s", "cache", "resume"}
# Once batches have at least PROVEN_BATCH tasks, a batch that finishes quickly may make the next one up to BATCH_GROWTH
# times as large. joblib itself would only double the size.
PROVEN_BATCH = 4
BATCH_GROWTH = 8
BATCH_S = 0.05  # Batches grow quickly until they take about this long, and at joblib's own pace from there.

Submit = Callable[[tuple[Any, ...]], Future[Any]]
# A counter that numbers the runs of `Parallel` objects that have no explicit seed. Each run derives its seed from its
# number.
_loop_numbers = itertools.count()


class WorkerFailed(CallFailed, TerminatedWorkerError):  # type: ignore[misc]
    """A task killed its worker process, and has no `retries` left.

    This is a subclass of the `TerminatedWorkerError` that joblib's default backend (loky) raises, so existing code
    catches it.
    """


@dataclass
class _Loop:
    """The state of one `Parallel` object. All such objects in a `parallel_config` block share one backend."""

    executor: Executor
    keywords: dict[str, Any]
    # Callbacks get their own thread because they advance the user's generator, which may wait for other calls.
    callbacks: ThreadPoolExecutor = field(default_factory=lambda: ThreadPoolExecutor(1, "tasksprint-joblib"))
    unfinished: set[Future[Any]] = field(default_factory=set)
    submit: Submit | None = None  # None while the `Parallel` object is not running.
    copies_globals: bool = False  # Whether each batch brings its own copy of the script's globals, as in loky.
    seed: int | None = None
    submitted: int = 0  # The number of tasks submitted so far.
    expected: Expected | None = None  # The others.

    def abort(self) -> None:
        expected, self.expected = self.expected, None
        if expected is not None:
            submission_of(self.executor).session.open_calls.counter.abandon(expected)
        for future in list(self.unfinished):
            self.executor.kill(future)


class TasksprintBackend(AutoBatchingMixin, ParallelBackendBase):  # type: ignore[misc]
    """A joblib backend that runs tasks on a cluster. It takes the keywords of `Executor` and of `Executor.options`."""

    supports_retrieve_callback = True
    supports_inner_max_num_threads = True
    default_n_jobs = -1
    _effective_batch_size: int
    _smoothed_batch_duration: float

    def __init__(
        self, nesting_level: int | None = None, inner_max_num_threads: int | None = None, **options: Any
    ) -> None:
        super().__init__(nesting_level=nesting_level, inner_max_num_threads=inner_max_num_threads, **options)
        self._workers: Executor | None = None  # The most recently configured Executor.
        self._keywords = options
        self._loops: WeakKeyDictionary[Any, _Loop] = WeakKeyDictionary()
        # For each explicit seed, a counter of the `Parallel` runs that have used it.
        self._loop_numbers: defaultdict[int, Iterator[int]] = defaultdict(itertools.count)

    def __getstate__(self) -> dict[str, Any]:
        """Keep only the configuration. A module of the user may hold a backend, and loops belong to their process."""
        return vars(type(self)(self.nesting_level, self.inner_max_num_threads, **self.backend_kwargs)) | {"_loops": {}}

    def __setstate__(self, state: dict[str, Any]) -> None:
        self.__dict__ = state | {"_loops": WeakKeyDictionary()}

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        """Return the number of tasks that run at a time. On a long-running cluster, -1 means all of its slots."""
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        n_jobs = self.default_n_jobs if n_jobs is None else n_jobs
        if n_jobs > 0:
            return n_jobs
        if not self._keywords.get("address"):
            return max(int(cpu_count()) + 1 + n_jobs, 1)
        # Return at least 2, because with 1, joblib would run the tasks in this process.
        return max(self._executor(None).slots + 1 + n_jobs, 2)

    def configure(
        self, n_jobs: int | None = 1, parallel: Any = None, prefer: Any = None, require: Any = None, **options: Any
    ) -> int:
        self.parallel = parallel
        self._keywords = keywords = {**self.backend_kwargs, **options}
        workers = self.effective_n_jobs(n_jobs)
        if workers == 1 and not keywords.get("resume"):
            raise FallbackToBackend(SequentialBackend(nesting_level=self.nesting_level))
        call_options = {name: keywords[name] for name in keywords.keys() & CALL_OPTIONS}
        uses_whole_cluster = keywords.get("address") and n_jobs in (None, -1)
        executor = self._executor(None if uses_whole_cluster else workers)
        if keywords.get("resume") and (resumer := submission_of(executor).resumer) is not None:
            resumer.follow_cell()  # The Executor may be that of an earlier loop.
        self._workers = executor.options(**call_options)
        self._loops[parallel] = _Loop(self._workers, keywords)
        return max(workers, 2)  # With 1, joblib would run the tasks in this process.

    def _executor(self, workers: int | None) -> Executor:
        keywords = {name: self._keywords[name] for name in self._keywords.keys() - POOL_KEYWORDS - CALL_OPTIONS}
        if self.inner_max_num_threads is not None:
            keywords["environment"] = self._prepare_worker_env(n_jobs=1) | dict(keywords.get("environment") or {})
        executor = executor_for(workers, **keywords)
        if not process_role.is_worker:
            submission_of(executor).requests.contexts.resets_globals = True
        return executor

    def compute_batch_size(self) -> int:
        if any(self._keywords.get(name) for name in PER_TASK_OPTIONS):
            return 1
        # Grow the batch size faster than joblib does. joblib only doubles it, so a loop of very short tasks would run
        # dozens of small, inefficient batches first.
        size, took_s = self._effective_batch_size, self._smoothed_batch_duration
        if size >= PROVEN_BATCH and 0 < took_s < BATCH_S / 2:
            self._effective_batch_size = int(size * min(BATCH_S / took_s, BATCH_GROWTH))
            self._smoothed_batch_duration = self._DEFAULT_SMOOTHED_BATCH_DURATION
            return self._effective_batch_size
        return int(super().compute_batch_size())

    def submit(self, func: Any, callback: Any = None) -> Future[Any]:
        """Submit a batch. joblib submits the batches of a `Parallel` object in order, under that object's lock."""
        parallel = getattr(callback, "parallel", self.parallel)
        loop = self._loops[parallel]
        try:
            submit = loop.submit or self._begin(loop, func.items[0][0])
            batch = WithOwnGlobals(func) if loop.copies_globals else func
            future = submit((batch,) if loop.seed is None else (batch, loop.seed, loop.submitted))
        # Put the error into a future. This method may run in a callback, where raising would make joblib wait for the
        # batch forever.
        except Exception as error:
            future = Future()
            future.set_exception(error)
        loop.submitted += len(func)
        if (expected := loop.expected) is not None and (total := getattr(parallel, "n_tasks", None)) is not None:
            expected.left = total - loop.submitted
        loop.unfinished.add(future)
        future.add_done_callback(loop.unfinished.discard)
        if callback is not None:
            future.add_done_callback(partial(_relay, loop.callbacks, callback))
        if parallel._aborting:  # `abort_everything` may have run before this future was registered.
            loop.abort()
        return future

    def _begin(self, loop: _Loop, first: Callable[..., Any]) -> Submit:
        """Prepare for one call of a `Parallel` object, during which each large array is sent only once."""
        keywords = loop.keywords
        limit, mode = keywords.get("max_nbytes", "1M"), keywords.get("mmap_mode", "r")
        arrays = Arrays(None if limit is None else in_bytes(limit) + 1, are_mapped=mode not in (None, "c"))
        arrays.writable = WritableArrays() if mode in ("r+", "w+") else None
        submission = submission_of(loop.executor)
        ticket_for = submission.resumer and partial(_ticket, submission.resumer, submission.options)
        how: Any = {"takes_chunks": True, "ticket_for": ticket_for}
        loop.submit, loop.submitted = submission.mapped(joblib_batch.run, arrays, name_for=_name, **how), 0
        loop.expected = submission.expect(first)
        # Tasks must find what an initializer has stored, and a cache key names the functions. Such tasks use the
        # worker's globals, which the mirror resets for each batch.
        is_by_name = process_role.is_worker or keywords.get("initializer") or keywords.get("cache")
        loop.copies_globals = not is_by_name and submission.requests.state.method_pickler is not Pickler
        seed = keywords.get("seed")
        number = next(_loop_numbers if seed is None else self._loop_numbers[seed])
        # The seed of a cached call follows from its arguments, and not from its position in the loop.
        loop.seed = None if keywords.get("cache") else derive(int(seed or 0), "joblib", number)
        return loop.submit

    def stop_call(self) -> None:
        for parallel, loop in list(self._loops.items()):
            if not parallel._running:
                loop.submit = loop.expected = None

    def retrieve_result_callback(self, out: Future[Any]) -> Any:
        error = out.exception()
        if type(error) is CallFailed:
            raise WorkerFailed(*error.args) from error.__cause__
        return out.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        """Cancel or kill the batches of the loop that has failed or was interrupted."""
        for parallel, loop in list(self._loops.items()):
            if parallel._aborting:
                loop.abort()
        if ensure_ready and self._workers is not None:
            # Switch to a new Executor object (a copy that shares the cluster), because joblib's built-in backends also
            # replace their process pool after an abort.
            self._workers = self._workers.options()

    def terminate(self) -> None:
        """Release the backend. The Executor is kept for the next `Parallel`."""
        self._workers = None
        self.reset_batch_stats()


def _ticket(resumer: Resumer, options: Options, arguments: tuple[Any, ...]) -> Ticket | None:
    """Identify a batch by its tasks alone, and not by its position in the loop."""
    tasks = _tasks(arguments)
    functions = [joblib_batch.run, *(function for function, _, _ in tasks)]
    ticket = resumer.tickets_for(functions, _name(arguments), options)([resumer.with_keywords(*it[1:]) for it in tasks])
    if ticket is not None and len(arguments) > 1:
        ticket.loop = arguments[1], arguments[2]
    return ticket


def _name(arguments: tuple[Any, ...]) -> str:
    return name_of(_tasks(arguments)[0][0])


def _tasks(arguments: tuple[Any, ...]) -> Any:
    """Return the function, arguments and keywords of each task in a call of `run`."""
    return (arguments[0].value if isinstance(arguments[0], WithOwnGlobals) else arguments[0]).items


def _relay(thread: ThreadPoolExecutor, callback: Callable[[Future[Any]], None], future: Future[Any]) -> None:
    try:
        thread.submit(callback, future)
    except RuntimeError:  # The interpreter is exiting.
        callback(future)
