"""One run of a Dask graph: it sends what the planner chooses, handles the ends of the calls, and stops at an error.

A bundle whose worker process dies is retried three times, and then so is each of its chains alone. A task's seed is
derived from the Executor's seed, the number of the graph and the task's key. A graph does not change the seeds of
later calls.
"""

import time
from collections.abc import Mapping
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from pickle import PicklingError
from queue import SimpleQueue
from typing import Any

from dask.order import order
from dask.sizeof import sizeof

from tasksprint.executor.dask.annotations import Annotations
from tasksprint.executor.dask.bundles import BundlePlan, Layout, Sharing
from tasksprint.executor.dask.calls import UPLOAD_BYTES, GraphCall, GraphCalls, RemoteResult
from tasksprint.executor.dask.costs import Costs
from tasksprint.executor.dask.graph import Graph, Key
from tasksprint.executor.dask.in_caller import CallerTasks, ReadyTask
from tasksprint.executor.dask.persist import PersistedChunk
from tasksprint.executor.dask.placement import search
from tasksprint.executor.dask.planner import Planner
from tasksprint.executor.dask.results import Results
from tasksprint.executor.dask.sharing import TaskRules, sharing_under
from tasksprint.executor.dask.shuffle import Splits
from tasksprint.executor.dask.state import GraphState
from tasksprint.executor.futures import Call
from tasksprint.executor.submission import Submission
from tasksprint.view.vocabulary import split_failure
from tasksprint.worker.integrations.dask_internals import Alias
from tasksprint.worker.integrations.dask_task import Deferred, NotShared

GRAPH = "Dask graph"  # The name under which the tasks count in the Executor's progress.
NAMES_MAX = 3  # A call is named after at most this many kinds of tasks.
ROUND_TRIP_MAX_S = 0.5  # A longer delay is taken to be the start of a worker, and not the network's.


@dataclass(frozen=True)
class Request:
    """What to compute, and how."""

    graph: Graph
    wanted: set[Key]
    splits: Splits
    annotations: Annotations
    seed: int | None  # None if the calls' own seeds apply.
    keeps: bool  # Whether the wanted values stay on the cluster.
    fetches_all: bool  # Whether the caller needs every intermediate value.
    reruns_failures: bool  # Dask's option `rerun_exceptions_locally`.


@dataclass
class _Flight:
    """A plan that has been sent."""

    future: Future[Any]
    sent_s: float
    is_bundle: bool  # If not, the future is that of a single task.
    was_ahead: bool
    has_ended: bool = False


class Computation:
    """Computes one graph, in the thread that calls `run`."""

    def __init__(self, submission: Submission, request: Request, state: GraphState) -> None:
        self._submission, self._request, self._state = submission, request, state
        tasks = state.tasks
        self._calls = GraphCalls(submission, request.graph, keeps=request.keeps)
        self._caller = CallerTasks(self._calls, request.graph, request.seed, submission.slots)
        kept = request.wanted if request.keeps else set()
        fetched = tasks if request.fetches_all else _with_alias_targets(tasks, request.wanted - kept)
        self._results = Results(state, request.splits, self._calls, fetched, kept)
        is_watched = request.fetches_all or request.reruns_failures
        most, data = Sharing.NONE if is_watched else sharing_under(submission.options), submission.session.data
        self._rules = rules = TaskRules(tasks, request.annotations, most, self._caller, self._results, data)
        ranks, costs = order(request.graph), Costs(tasks)
        self._layout = Layout(tasks, state.dependents, ranks, request.splits, costs, rules.annotations, rules.sharing)
        # A profiler times each task from `pretask` to `posttask`, so the task must not wait in a queue meanwhile.
        self._planner = Planner(
            self._layout, rules.needs_no_call, sends_ahead=not is_watched, queues_calls=not state.has_posttask
        )
        self._flights: dict[BundlePlan, _Flight] = {}
        self._ended: SimpleQueue[BundlePlan] = SimpleQueue()
        self._last_end_s = 0.0
        self._round_trip_s = 0.0 if submission.session.job.is_local else None  # The shortest that has been seen.

    def run(self) -> Mapping[Key, Any]:
        """Return the wanted values or, with `keeps`, what stands for them in the graph of a persisted collection."""
        self._expected = self._submission.session.open_calls.counter.expect(GRAPH, len(self._state.tasks))
        try:
            self._state.begin()
            while self._send_plans():
                self._on_call_end(self._ended.get())
                # Handle all finished calls first, so that no task is sent after an error.
                while not self._ended.empty():
                    self._on_call_end(self._ended.get())
        finally:
            self._expected.left = 0
            self._calls.close()
            self._caller.close()
        return {key: self._chunk(key) for key in self._request.wanted} if self._request.keeps else self._state.values

    def _chunk(self, key: Key) -> Any:
        submission, value = self._submission, self._state.values[key]
        if key in self._results.remote and (future := self._calls.argument(self._results.remote[key])).is_kept:
            submission.session.kept.fetch_at_shutdown(future)
            return PersistedChunk.of(key, future, future.result, submission)
        # The value is in this process, for example because it is a constant of the graph. Upload it now, or every later
        # graph would send it again.
        if sizeof(value) > UPLOAD_BYTES and search(value).is_clear:
            with suppress(PicklingError):
                return PersistedChunk.of(key, submission.put(value), lambda: value, submission)
        return value

    # --- Sending ---

    def _send_plans(self) -> bool:
        """Send as much as the planner allows. Return whether anything is in flight."""
        while self._planner.trivial:
            self._finish_trivial(self._planner.trivial.pop())
        while (plan := self._planner.next_plan(self._submission.slots, self._round_trip_s or 0.0)) is not None:
            self._send(plan)
        return bool(self._flights)

    def _finish_trivial(self, key: Key) -> None:
        self._state.start(key)
        node, results = self._layout.tasks[key], self._results
        if isinstance(node, Alias):
            remote, value = results.remote.get(node.target), self._state.values[node.target]
        else:
            remote, value = self._rules.persisted(key), None
        if remote is not None:
            results.remote[key] = remote
        self._finish(key, value)
        self._planner.finish_task(key)

    def _send(self, plan: BundlePlan) -> None:
        for key in plan.keys:
            self._state.start(key)
        # The cache holds only whole results, so a cached task is a call of its own, without a bundle around it.
        is_cached = self._submission.options["cache"] and plan.keys[0] not in self._layout.splits.counts
        is_bundle = plan.sharing is not Sharing.IN_CALLER and not is_cached
        if plan.sharing is Sharing.IN_CALLER:
            future = self._caller.start(self._ready_task(plan))
        else:
            future = self._submit(plan, is_bundle=is_bundle)
        self._flights[plan] = _Flight(future, time.monotonic(), is_bundle, bool(plan.sources))
        # The future outlives the plan, so its callback must not keep that alive.
        ended, holder = self._ended, [plan]
        future.add_done_callback(lambda _: ended.put(holder.pop()))

    def _submit(self, plan: BundlePlan, *, is_bundle: bool) -> Call[Any]:
        results, first = self._results, plan.keys[0]
        name = ", ".join([each for each in dict.fromkeys(map(self._layout.costs.name, plan.keys)) if each][:NAMES_MAX])
        directories = self._rules.directories(plan.keys)
        if is_bundle:
            bundle = results.bundle(plan, self._request.seed)
            bundle.directories, bundle.is_measured = directories, self._is_measured
            future = self._calls.submit_bundle(name or "task", plan.requirements, bundle)
            results.expect(plan, future)
        else:
            task = Deferred(self._layout.tasks[first], results.arguments(plan.keys), None, directories)
            future = self._calls.submit_task(name, plan.requirements, task, is_fetched=first in results.fetched)
            results.remote[first] = RemoteResult(future)
        return future

    @property
    def _is_measured(self) -> bool:
        options = self._submission.options
        return options["quorum"] == 1 and not options["cache"]

    def _ready_task(self, plan: BundlePlan) -> ReadyTask:
        (key,), results = plan.keys, self._results
        return ReadyTask(key, self._layout.tasks[key], results.inputs(key), plan.requirements, key in results.fetched)

    # --- Calls that have ended ---

    def _on_call_end(self, plan: BundlePlan) -> None:
        """Conclude plans in the order of their dependencies, so that an error is reported instead of its effects."""
        if plan in self._flights:
            self._flights[plan].has_ended = True
        plans = [plan]
        while plans:
            plan = plans.pop()
            if plan in self._flights and self._flights[plan].has_ended and not plan.sources:
                self._conclude(plan, self._flights.pop(plan))
                plans += plan.dependents

    def _conclude(self, plan: BundlePlan, flight: _Flight) -> None:
        try:
            count, values = self._outcome(plan, flight)
        except NotShared as error:
            directory = self._submission.session.directory
            self._caller.avoid(error, directory.scope.roots if directory.copies else ())
            if len(error.args) > 1 and not self._rules.reconsider(plan):
                raise RuntimeError(error.args[1]) from None
            count, values = 0, {}
        except Exception:
            if flight.was_ahead and _lacked_input(flight.future):
                count, values = 0, {}
            elif len(plan.stops) > 1 and _has_crashed(flight.future):
                # Different tasks may have used up the bundle's retries, but each chain is entitled to its own.
                self._rules.separate(plan.keys)
                count, values = 0, {}
            elif self._request.reruns_failures:
                count, values = 1, {0: self._rerun_here(plan)}
            else:
                raise
        for void in self._planner.end(plan, count):
            self._calls.kill(self._flights.pop(void).future)
            for key in void.keys:
                self._results.forget(key)
        for position, key in enumerate(plan.keys):
            if position < count:
                self._finish(key, values.get(position))
            else:
                self._results.forget(key)

    def _finish(self, key: Key, value: Any) -> None:
        self._state.finish(key, value, self._results.release)
        with self._submission.session.thread.lock:
            self._expected.finish_one()

    def _outcome(self, plan: BundlePlan, flight: _Flight) -> tuple[int, dict[int, Any]]:
        """Return how many of the plan's tasks have run, and the values that are in this process, by position."""
        result = flight.future.result()
        if isinstance(result, RemoteResult):
            self._results.remote[plan.keys[0]], result = result, None
        seconds, sizes, values = result if flight.is_bundle else ([0.0], [0], {0: result})
        now_s = time.monotonic()
        elapsed_s, interval_s, self._last_end_s = now_s - flight.sent_s, now_s - self._last_end_s, now_s
        if not (flight.is_bundle and self._is_measured):  # Infer the duration from the rate at which calls end.
            seconds = [min(elapsed_s, interval_s * self._submission.slots) / len(seconds)] * len(seconds)
        if plan.sharing is not Sharing.IN_CALLER:
            shortest_s = ROUND_TRIP_MAX_S if self._round_trip_s is None else self._round_trip_s
            delay_s = elapsed_s - (sum(seconds) if self._is_measured else 0)
            self._round_trip_s = max(min(shortest_s, delay_s), 0.0)
            sent_bytes = flight.future.sent_bytes if isinstance(flight.future, GraphCall) else 0
            self._layout.costs.measure(plan.keys, seconds, sizes, sent_bytes)
        return len(seconds), values

    def _rerun_here(self, plan: BundlePlan) -> Any:
        task = self._ready_task(plan)
        self._results.forget(task.key)
        return task.node({key: self._caller.fetch(task, each) for key, each in task.inputs.items()})


def _with_alias_targets(tasks: Graph, keys: set[Key]) -> set[Key]:
    found = set(keys)
    for key in keys:
        while isinstance(node := tasks.get(key), Alias):
            found.add(key := node.target)
    return found


def _has_crashed(future: Future[Any]) -> bool:
    assert isinstance(future, Call)
    return future.end is not None and split_failure(future.end.error)[0] == "crash"


def _lacked_input(future: Future[Any]) -> bool:
    """Return whether a call did not run because one of the values that it was sent ahead of was not there for it."""
    assert isinstance(future, Call)
    return not future.task or (future.end is not None and split_failure(future.end.error)[0] == "missing_key")
