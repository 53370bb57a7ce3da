"""Run the tasks of one Dask graph as calls on the cluster or, if necessary, in threads of the caller."""

from __future__ import annotations

import contextlib
import logging
import threading
from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

from dask._task_spec import Alias, DataNode, GraphNode, Task, TaskRef
from dask.core import toposort
from dask.sizeof import sizeof
from dask.utils import key_split

from tasksprint.executor.dask.annotations import Requirements
from tasksprint.executor.dask.graph import Graph, Key, function_name, fused_parts
from tasksprint.executor.dask.placement import Findings, search, stores_into_caller
from tasksprint.executor.futures import Call
from tasksprint.executor.libraries import CRASH_RETRIES
from tasksprint.executor.submission import Submission
from tasksprint.worker.integrations.dask_task import Deferred, NotShared, Runner, concrete
from tasksprint.worker.integrations.task_seeds import derive

# The maximum number of Dask tasks that are chained into one call. Pickling a longer chain would recurse too deeply.
CHAIN_MAX = 50
# A constant that several tasks use is uploaded once if it is larger than this. A smaller constant is sent with each
# task.
UPLOAD_BYTES = 16 << 10
_logger = logging.getLogger("tasksprint")


@dataclass(frozen=True, slots=True)
class RemoteResult:
    """A result that is stored on the cluster. The cluster keeps the result as long as the future exists."""

    future: Future[Any]
    has_value: bool  # Whether the result was also fetched, so that the future holds its value.


@dataclass(frozen=True, slots=True)
class ReadyTask:
    """A Dask task whose inputs are ready.

    Each input is a plain value, a result on the cluster (`RemoteResult`), or a task that has not run yet and will run
    in the same call (`Deferred`).
    """

    key: Key
    node: GraphNode
    inputs: dict[Key, Any]
    requirements: Requirements
    is_fetched: bool  # Whether the result must be returned to the caller.


class TaskCalls:
    """Starts the ready tasks of one graph, and decides for each whether it runs on the cluster or in the caller."""

    def __init__(self, submission: Submission, graph: Graph, seed: int, *, keeps: bool) -> None:
        """With `keeps`, the results that are not fetched now can be fetched or recomputed long after the graph ends."""
        self._submission, self._seed, self._keeps = submission, seed, keeps
        # Whether the whole graph is free of locks, open files and local directories. If so, as is usual, the individual
        # tasks need not be searched for them.
        self._is_clear = search(graph).is_clear
        self._unshared: set[str] = set()  # The local directories that at least one node cannot see.
        self._constants = _shared_constants(graph)
        suspects = {} if self._is_clear else self._constants
        self._clear_constants = {address for address, value in suspects.items() if search(value).is_clear}
        self._uploads: dict[int, Any] = {}
        self._threads = ThreadPoolExecutor(2 * submission.slots, "tasksprint-dask")
        self._submitters: dict[tuple[str, Requirements, bool], Callable[[tuple[Any, ...]], Future[Any]]] = {}
        self._warn = cache(_logger.warning)  # The cache ensures that each distinct warning is logged only once.
        self._lock = threading.Lock()
        self._open: set[Any] = set()
        self._is_closed = False

    def start(self, attempt: ReadyTask) -> Future[Any]:
        """Start the task. When the returned future is done, pass it to `result`."""
        findings = self._search(attempt.node, attempt.inputs)
        if self._needs_caller(attempt.node, attempt.inputs, findings):
            return self._threads.submit(self._run_here, attempt)
        return self._submit(attempt, self._deferred(attempt.key, attempt.node, attempt.inputs, findings))

    def defer(self, attempt: ReadyTask) -> Deferred | None:
        """Wrap the task so that it runs in the same call as the task that depends on it.

        Return None if the task needs a call of its own.
        """
        options = self._submission.options
        if attempt.requirements.retries or options["retries"] or options["timeout_s"] or options["cache"]:
            return None
        findings = self._search(attempt.node, attempt.inputs)
        if findings.directories or self._needs_caller(attempt.node, attempt.inputs, findings):
            return None
        deferred = self._deferred(attempt.key, attempt.node, attempt.inputs, findings)
        return deferred if deferred.depth < CHAIN_MAX else None

    def result(self, attempt: ReadyTask, future: Future[Any]) -> Any:
        """Return the task's result, a value or a `RemoteResult`, or raise its exception."""
        if isinstance(future, Call) and future.exception() is None:
            return RemoteResult(future, attempt.is_fetched)
        local: _Local = future.result()
        return local.value

    def avoid(self, error: NotShared) -> None:
        """Record that a node cannot see the directory in `error`. Later tasks that use it run in this process."""
        self._unshared.add(error.args[0])
        self._warn("Not all machines see %s, so the Dask tasks that use it run in this process.", error.args[0])

    def close(self) -> None:
        """Cancel the calls that have not started, and kill those that are running."""
        with self._lock:
            self._is_closed = True
            unfinished = list(self._open)
        self._threads.shutdown(wait=False, cancel_futures=True)
        for future in unfinished:
            self._submission.session.kill(future)

    def fetch(self, attempt: ReadyTask, value: Any) -> Any:
        """Return an input of the task as a plain value, waiting for the cluster if necessary."""
        if isinstance(value, RemoteResult):
            if value.has_value:
                return value.future.result()
            value = Deferred(Alias("input"), {"input": value.future})
        if not isinstance(value, Deferred):
            return value
        if not value.result:
            listed = Deferred(Task(None, concrete, TaskRef("input")), {"input": value})
            value.result.append(self._submit(replace(attempt, is_fetched=True), listed).result())
        return value.result[0]

    # --- Tasks on the cluster ---

    def _deferred(self, key: Key, node: GraphNode, inputs: Mapping[Key, Any], findings: Findings) -> Deferred:
        arguments = {each: self._sendable(value) for each, value in inputs.items()}
        # Set no seed for a cached call. Such a call derives its seed from its arguments, so that the same task in a
        # later graph finds the result in the cache.
        seed = None if self._submission.options["cache"] else derive(self._seed, key)
        return Deferred(node, arguments, seed, findings.directories)

    def _sendable(self, value: Any) -> Any:
        """Return the argument that represents an input in a call. A shared constant is uploaded only once."""
        if isinstance(value, RemoteResult):
            return value.future
        if id(value) not in self._constants:
            return value
        with self._lock:
            if id(value) not in self._uploads:
                self._uploads[id(value)] = self._submission.put(value)
            return self._uploads[id(value)]

    def _submit(self, attempt: ReadyTask, deferred: Deferred) -> Future[Any]:
        kind = name, requirements, is_fetched = key_split(attempt.key), attempt.requirements, attempt.is_fetched
        with self._lock:
            if self._is_closed:
                raise CancelledError
            if kind not in self._submitters:
                options = {**requirements.options, "fetch": is_fetched or not self._keeps}
                mapped = self._submission.with_options(options).mapped
                self._submitters[kind] = mapped(Runner(name), stays=not is_fetched, crash_retries=CRASH_RETRIES)
            future = self._submitters[kind]((deferred,))
            self._open.add(future)
        future.add_done_callback(self._open.discard)
        return future

    # --- Tasks in the caller ---

    def _search(self, node: GraphNode, inputs: Mapping[Key, Any]) -> Findings:
        if self._is_clear:
            return Findings()
        return search([node, *(value for value in inputs.values() if id(value) not in self._clear_constants)])

    def _needs_caller(self, node: GraphNode, inputs: Mapping[Key, Any], findings: Findings) -> bool:
        return (
            findings.is_bound or stores_into_caller(node, inputs) or not self._unshared.isdisjoint(findings.directories)
        )

    def _run_here(self, attempt: ReadyTask) -> _Local:
        value = self._evaluate(attempt, attempt.node, attempt.inputs)
        if isinstance(value, Deferred):
            return _Local(self.result(attempt, self._submit(attempt, value)))
        return _Local(self.fetch(attempt, value))

    def _evaluate(self, attempt: ReadyTask, node: GraphNode, inputs: dict[Key, Any]) -> Any:
        """Run the steps of a task that must run in this process, and defer its other steps to the cluster."""
        if isinstance(node, Alias | DataNode):
            return node(inputs)
        findings = self._search(node, inputs)
        if not self._needs_caller(node, inputs, findings):
            return self._deferred((attempt.key, node.key), node, inputs, findings)
        if (parts := fused_parts(node)) is None:
            return self._call_here(attempt, node, inputs, findings)
        inner, result, arguments = parts
        scope = {key: self._argument(attempt, argument, inputs) for key, argument in arguments.items()}
        for key in toposort(inner, {key: step.dependencies & inner.keys() for key, step in inner.items()}):
            scope[key] = concrete(self._argument(attempt, inner[key], scope))
        return scope[result]

    def _argument(self, attempt: ReadyTask, argument: Any, scope: dict[Key, Any]) -> Any:
        if isinstance(argument, GraphNode):
            return self._evaluate(attempt, argument, {key: scope[key] for key in argument.dependencies})
        return scope[argument.key] if isinstance(argument, TaskRef) else argument

    def _call_here(self, attempt: ReadyTask, node: GraphNode, inputs: dict[Key, Any], findings: Findings) -> Any:
        if findings.is_bound and not function_name(node).startswith(("dask.array.", "dask.dataframe.io", "xarray.")):
            text = "The Dask task %r holds a lock or an open file, so it runs in this process."
            self._warn(text, key_split(attempt.key))
        values = {key: self.fetch(attempt, value) for key, value in inputs.items()}
        for _ in range(attempt.requirements.retries):
            with contextlib.suppress(Exception):
                return node(values)
        return node(values)


@dataclass(frozen=True, slots=True)
class _Local:
    """The result of a task that ran in the caller."""

    value: Any


def _shared_constants(graph: Graph) -> dict[int, Any]:
    """Return the constants that may be large and that several tasks use, keyed by `id()`."""
    uses = Counter(key for node in graph.values() for key in node.dependencies)
    shared = (node.value for key, node in graph.items() if isinstance(node, DataNode) and uses[key] > 1)
    # Dask cannot measure instances of unknown classes, so they are assumed to be large.
    return {id(value): value for value in shared if hasattr(value, "__dict__") or sizeof(value) > UPLOAD_BYTES}
