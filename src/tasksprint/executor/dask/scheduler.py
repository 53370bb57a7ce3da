"""The Dask scheduler: it decides which task starts next, calls Dask's callbacks, and stops at the first error.

A task is submitted when its inputs are ready, and only a few more tasks than the cluster can run are in flight at a
time. This honors priorities and preserves Dask's task order, which limits the number of intermediate results. The state
has the same form as in Dask's local schedulers, because callbacks such as ProgressBar read it.
"""

from __future__ import annotations

import heapq
import itertools
import time
from collections import Counter, deque
from collections.abc import Iterator, MutableMapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from pickle import PicklingError
from queue import SimpleQueue
from typing import Any
from weakref import WeakKeyDictionary

import dask
from dask._task_spec import Alias, DataNode
from dask.callbacks import local_callbacks, unpack_callbacks
from dask.core import flatten
from dask.local import finish_task, get_sync, nested_get, start_state_from_dask
from dask.optimization import cull
from dask.order import order
from dask.sizeof import sizeof

from tasksprint.executor.dask.annotations import Annotations, Requirements
from tasksprint.executor.dask.calls import UPLOAD_BYTES, ReadyTask, RemoteResult, TaskCalls
from tasksprint.executor.dask.graph import Graph, Key, materialize
from tasksprint.executor.dask.persist import PersistedChunk, kept_value
from tasksprint.executor.dask.placement import search
from tasksprint.executor.dask.shuffle import replace_disk_shuffles
from tasksprint.executor.futures import Call
from tasksprint.executor.options import keeps_results
from tasksprint.executor.submission import Submission
from tasksprint.worker import running
from tasksprint.worker.integrations.dask_task import NO_CHECKPOINTS, NotShared
from tasksprint.worker.integrations.task_seeds import derive
from tasksprint.worker.pickling import given

# The scheduler submits about this many seconds' worth of extra tasks in advance, so that workers do not sit idle during
# the round trip between short tasks.
AHEAD_S = 0.1

MachineKind = tuple[int, tuple[str, ...]]  # The GPU count and labels that a task needs.
# For each Executor's session, a counter that numbers the graphs that it computes.
_graph_numbers: WeakKeyDictionary[Any, Iterator[int]] = WeakKeyDictionary()


def compute(
    submission: Submission,
    graph: Any,
    keys: Any,
    *,
    graph_number: int | None = None,
    keeps: bool = False,
    **options: Any,
) -> Any:
    """Compute the graph and return the values of `keys`, nested in the same way as `keys`.

    `options` are the keyword arguments of `dask.compute`. The tasks' seeds are derived from `graph_number`, which
    defaults to the number of graphs that the Executor has computed before. With `keeps`, the values stay on the
    cluster, and tasks that stand for them are returned instead (see `persist`).
    """
    if given.is_node:  # Inside a call, compute in this process: waiting for other calls could deadlock the cluster.
        with running.without_checkpoints(NO_CHECKPOINTS):
            return get_sync(graph, keys, **options)
    if graph_number is None:
        graph_number = next(_graph_numbers.setdefault(submission.session, itertools.count()))
    keeps = keeps and keeps_results({**submission.options, "fetch": False})
    wanted = set(flatten([keys]))
    tasks = materialize(graph)
    replace_disk_shuffles(tasks)
    tasks, _ = cull(tasks, list(wanted))
    state: dict[str, Any] = {}
    with local_callbacks(options.get("callbacks")) as callbacks:
        started, has_failed = [], True
        try:
            for start, *_, finish in callbacks:
                if start:
                    start(tasks)
                    tasks.update(materialize(tasks))  # `dask.cache.Cache` replaces tasks with their values.
                started.append(finish)
            seed = derive(submission.session.job.settings.seed, "dask", graph_number)
            annotations = Annotations(graph, options)
            computation = _Computation(submission, tasks, wanted, state, annotations, callbacks, seed, options, keeps)
            computation.run()
            has_failed = False
        finally:
            for finish in filter(None, started):
                finish(tasks, state, has_failed)
    return nested_get(keys, {key: computation.chunk(key) for key in wanted} if keeps else state["cache"])


class _Ready:
    """The tasks whose inputs are ready. This object replaces Dask's list `state["ready"]`.

    Each combination of required GPUs and labels has its own queue, so that tasks waiting for a GPU do not block other
    tasks.
    """

    def __init__(self, tasks: Graph, ranks: dict[Key, int], annotations: Annotations) -> None:
        self._tasks, self._ranks, self._annotations = tasks, ranks, annotations
        self._queues: dict[MachineKind, list[tuple[float, int, Key, Requirements]]] = {}
        self._running: Counter[MachineKind] = Counter()

    def append(self, key: Key) -> None:
        priority, requirements = self._annotations.of(key, self._tasks[key])
        queue = self._queues.setdefault((requirements.gpus, requirements.labels), [])
        heapq.heappush(queue, (-priority, self._ranks[key], key, requirements))

    def take(self, window: int) -> tuple[Key, Requirements] | None:
        """Pop the highest-priority task among the queues that have fewer than `window` running tasks."""
        heads = [(queue[0], kind) for kind, queue in self._queues.items() if queue and self._running[kind] < window]
        if not heads:
            return None
        _, kind = min(heads)
        self._running[kind] += 1
        return heapq.heappop(self._queues[kind])[2:]

    def finished(self, requirements: Requirements) -> None:
        self._running[requirements.gpus, requirements.labels] -= 1

    def __len__(self) -> int:
        # Copy the list of queues first, because Dask's ProgressBar calls this method from another thread.
        return sum(map(len, list(self._queues.values())))

    def __iter__(self) -> Iterator[Key]:
        return iter([entry[2] for queue in list(self._queues.values()) for entry in queue])


class _Computation:
    """One run of a Dask graph."""

    def __init__(
        self,
        submission: Submission,
        tasks: Graph,
        wanted: set[Key],
        state: dict[str, Any],
        annotations: Annotations,
        callbacks: Sequence[tuple[Any, ...]],
        seed: int,
        options: dict[str, Any],
        keeps: bool,
    ) -> None:
        self._submission, self._tasks, self._wanted, self._state = submission, tasks, wanted, state
        self._annotations = annotations
        self._ranks: dict[Key, int] = order(tasks)
        _, self._start_state, self._pretask, self._posttask, _ = unpack_callbacks(callbacks)
        self._reruns_failures = dask.config.get(
            "rerun_exceptions_locally", False, override_with=options.get("rerun_exceptions_locally")
        )
        cache = dask.config.get("cache", None, override_with=options.get("cache"))
        state |= start_state_from_dask(tasks, keys=wanted, cache=cache, sortkey=self._ranks.get)
        # The results by key. A result that is stored only on the cluster has the value None here.
        self._values: MutableMapping[Key, Any] = state["cache"]
        self._remote: dict[Key, RemoteResult] = {}
        # The keys whose results are fetched. Callbacks and a user-supplied cache need all intermediate results too.
        self._outputs = self._with_alias_targets(wanted)
        self._fetched = set(tasks) if self._posttask or cache is not None else set() if keeps else self._outputs
        self._ready = _Ready(tasks, self._ranks, annotations)
        for key in state["ready"]:
            self._ready.append(key)
        state["ready"] = self._ready
        self._calls = TaskCalls(submission, tasks, seed, keeps=keeps)
        self._ended: SimpleQueue[tuple[ReadyTask, Future[Any]]] = SimpleQueue()
        self._ended_at: deque[float] = deque()
        # A slot number for each running task, which `posttask` receives as the worker id.
        self._worker_ids: dict[Key, int] = {}

    def run(self) -> None:
        try:
            for start_state in self._start_state:
                start_state(self._tasks, self._state)
            while self._start_ready_tasks():
                self._end(*self._ended.get())
                # Handle all finished tasks first, so that no task starts after an error.
                while not self._ended.empty():
                    self._end(*self._ended.get())
        finally:
            self._calls.close()

    def chunk(self, key: Key) -> Any:
        """Return what stands for a result in the graph of a persisted collection, after `run`."""
        submission, value = self._submission, self._values[key]
        remote = self._remote.get(key)
        if remote is not None and isinstance(remote.future, Call) and remote.future.is_kept:
            submission.session.kept.fetch_at_shutdown(remote.future)
            return PersistedChunk.of(key, remote.future, remote.future.result, submission)
        # The value is in this process, for example because it is a constant of the graph. Upload it now, or every later
        # graph would send it again.
        if sizeof(value) > UPLOAD_BYTES and search(value).is_clear:
            with suppress(PicklingError):
                return PersistedChunk.of(key, submission.put(value), lambda: value, submission)
        return value

    def _with_alias_targets(self, keys: set[Key]) -> set[Key]:
        found = set(keys)
        for key in keys:
            while isinstance(node := self._tasks.get(key), Alias):
                found.add(key := node.target)
        return found

    def _window(self) -> int:
        """Return the maximum number of tasks from one queue that may be submitted and unfinished at a time."""
        # If there is a `posttask` callback, submit no more tasks than can run at once. A profiler times each task from
        # `pretask` to `posttask`, and would otherwise include the time that the task waits in a queue.
        if self._posttask:
            return self._submission.slots
        since = time.monotonic() - AHEAD_S
        while self._ended_at and self._ended_at[0] < since:
            self._ended_at.popleft()
        return 2 * self._submission.slots + len(self._ended_at)

    def _start_ready_tasks(self) -> bool:
        """Start ready tasks, up to the limit on tasks in flight. Return whether any task is running."""
        window = self._window()
        while (taken := self._ready.take(window)) is not None:
            key, requirements = taken
            self._state["running"].add(key)
            for pretask in self._pretask:
                pretask(key, self._tasks, self._state)
            if self._posttask:
                self._worker_ids[key] = min(set(range(len(self._worker_ids) + 1)).difference(self._worker_ids.values()))
            node = self._tasks[key]
            inputs = {each: self._remote.get(each, self._values[each]) for each in node.dependencies}
            attempt = ReadyTask(key, node, inputs, requirements, key in self._fetched)
            if isinstance(node, Alias):
                self._finish(attempt, node(inputs))
            elif (persisted := self._persisted_result(attempt)) is not None:
                self._finish(attempt, persisted)
            elif self._continues_in_one_task(attempt) and (deferred := self._calls.defer(attempt)) is not None:
                self._finish(attempt, deferred)
            else:
                self._start(attempt)
        return bool(self._state["running"])

    def _persisted_result(self, attempt: ReadyTask) -> RemoteResult | None:
        """Return the task's result if it is a persisted chunk that later tasks can use without a call to copy it."""
        kept = None if attempt.is_fetched else kept_value(attempt.node, self._submission.session.data)
        return RemoteResult(kept.handle, False) if kept is not None and isinstance(kept.handle, Call) else None

    def _continues_in_one_task(self, attempt: ReadyTask) -> bool:
        """Return whether the task and its only dependent can share a call, as with Dask's "processes" scheduler.

        Sharing a call saves a round trip, and the first task's result then need not be picklable.
        """
        dependents = self._state["dependents"][attempt.key]
        if attempt.is_fetched or attempt.key in self._outputs or self._reruns_failures or len(dependents) != 1:
            return False
        (key,) = dependents
        node = self._tasks[key]
        return (
            not isinstance(node, Alias)
            and all(each == attempt.key or isinstance(self._tasks.get(each), DataNode) for each in node.dependencies)
            and self._annotations.of(key, node) == self._annotations.of(attempt.key, attempt.node)
        )

    def _start(self, attempt: ReadyTask) -> None:
        # The future outlives the task, so its callback must not keep the inputs alive.
        ended, holder = self._ended, [attempt]
        self._calls.start(attempt).add_done_callback(lambda future: ended.put((holder.pop(), future)))

    def _end(self, attempt: ReadyTask, future: Future[Any]) -> None:
        try:
            result = self._calls.result(attempt, future)
        except NotShared as error:
            self._calls.avoid(error)
            self._start(attempt)
            return
        except Exception:
            if not self._reruns_failures:
                raise
            result = attempt.node({key: self._calls.fetch(attempt, each) for key, each in attempt.inputs.items()})
        if not self._posttask:
            self._ended_at.append(time.monotonic())
        self._finish(attempt, result)

    def _finish(self, attempt: ReadyTask, result: Any) -> None:
        key = attempt.key
        if isinstance(result, RemoteResult):
            self._remote[key] = result
            result = result.future.result() if result.has_value else None
        self._values[key] = result
        self._ready.finished(attempt.requirements)
        finish_task(self._tasks, key, self._state, self._wanted, self._ranks.get)
        for released in attempt.inputs.keys() & self._state["released"]:
            self._remote.pop(released, None)
        for posttask in self._posttask:
            posttask(key, result, self._tasks, self._state, self._worker_ids[key])
        self._worker_ids.pop(key, None)
