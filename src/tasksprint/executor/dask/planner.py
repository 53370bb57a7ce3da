"""Decides which bundle of a Dask graph is sent next, and when. This module does no I/O.

Ready tasks are sent in Dask's order, and only a little more work than the cluster can run is in flight. This honors
priorities, and limits the number of intermediate results. If no task is ready, tasks whose inputs are still in flight
are sent ahead. The cluster starts those by itself, so a deep graph does not cost a round trip for each level.

A bundle may end before its last task. Its other tasks are then planned again, and so are the bundles that need them.
"""

import heapq
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from tasksprint.executor.dask.bundles import LARGE_BYTES, BundleBuilder, BundlePlan, Layout, Sharing
from tasksprint.executor.dask.costs import Kind
from tasksprint.executor.dask.graph import Key
from tasksprint.limits import WAITING_PER_SLOT

AHEAD_S = 0.05  # Each slot gets this much work in advance, plus the duration of a round trip.
CALL_S = 0.001  # The work that a call counts as, in addition to that of its tasks.

Queue = list[tuple[float, int, Key]]  # A heap of (negative priority, rank, key). Entries may be stale.


@dataclass
class _Load:
    """The total of some plans that are in flight."""

    count: int = 0
    seconds: float = 0
    result_bytes: float = 0

    def add(self, plan: BundlePlan, sign: int) -> None:
        self.count += sign
        self.seconds += sign * (plan.seconds + CALL_S)
        self.result_bytes += sign * plan.result_bytes

    def has_room(self, slots: int, ahead_s: float) -> bool:
        if self.count < 2 * slots:
            return True
        queued_s = self.seconds * (self.count - slots) / self.count
        is_small = self.result_bytes < slots * LARGE_BYTES and self.count < slots * WAITING_PER_SLOT
        return is_small and queued_s < slots * ahead_s


@dataclass
class _Lane:
    """The tasks that need the same GPUs. They have their own lane, so that they block no other tasks."""

    ready: Queue = field(default_factory=list)
    promised: Queue = field(default_factory=list)  # The tasks whose missing inputs are all in flight.
    runnable: _Load = field(default_factory=_Load)  # The plans that wait for no other plan.
    in_flight: _Load = field(default_factory=_Load)


class Planner:
    """The progress of one graph."""

    def __init__(
        self, layout: Layout, needs_no_call: Callable[[Key], bool], *, sends_ahead: bool, queues_calls: bool
    ) -> None:
        """Without `sends_ahead`, only ready tasks are sent. Without `queues_calls`, only one is in flight per slot."""
        self._layout, self._needs_no_call = layout, needs_no_call
        self._sends_ahead, self._queues_calls = sends_ahead, queues_calls
        tasks = layout.tasks
        # For each task, the number of inputs that are not finished, and of those that are not in a call either.
        self._unfinished = {key: sum(each in tasks for each in task.dependencies) for key, task in tasks.items()}
        self._unsent = dict(self._unfinished)
        self._unplanned = set(tasks)
        self._plans: dict[Key, BundlePlan] = {}  # The plan of each task that is in flight.
        self._lanes: defaultdict[int, _Lane] = defaultdict(_Lane)  # By the number of GPUs.
        # One task of each unmeasured kind that has ended a bundle. It goes first, so that later bundles can be longer.
        self._samples: dict[Kind, Key] = {}
        self.trivial: list[Key] = []  # The ready tasks that need no call. Pop them, and pass each to `finish_task`.
        for key in tasks:
            self._enqueue(key)

    def next_plan(self, slots: int, round_trip_s: float) -> BundlePlan | None:
        """Return the next plan to send, or None if enough is in flight. Pass it to `end` when its call has ended."""
        heads = []
        for lane in self._lanes.values():
            is_ahead = self._head(lane, is_ahead=False) is None
            load = lane.in_flight if is_ahead else lane.runnable
            has_room = load.has_room(slots, AHEAD_S + round_trip_s) if self._queues_calls else load.count < slots
            if has_room and self._head(lane, is_ahead=is_ahead) is not None:
                heads.append((is_ahead, (lane.promised if is_ahead else lane.ready)[0], lane))
        if not heads:
            return None
        is_ahead, (_, _, first), lane = min(heads, key=lambda head: head[:2])
        builder = BundleBuilder(self._layout, self._unsent if is_ahead else self._unfinished, self._unplanned, first)
        for key in builder.fill(partial(self._head, lane, is_ahead=is_ahead), slots):
            self._enqueue(key)
        plan, costs = builder.plan, self._layout.costs
        for key in plan.unmeasured:
            self._samples.setdefault(costs.kind(key), key)
        # More such plans would store values that will soon not need storing, so this one counts for its next task too.
        plan.seconds += max(map(costs.guess_s, plan.unmeasured), default=0)
        self._send(plan, is_ahead=is_ahead)
        return plan

    def end(self, plan: BundlePlan, count: int) -> list[BundlePlan]:
        """Record that the first `count` tasks of a plan have finished, and that its others will not run.

        The plan must have no sources left. Return the plans that are void because they need those other tasks.
        """
        void = self._withdraw(plan, count) if count < len(plan.keys) else []
        self._remove(plan)
        for key in plan.keys[:count]:
            del self._plans[key]
            self.finish_task(key, was_promised=self._promises(plan))
        return void

    def finish_task(self, key: Key, *, was_promised: bool = False) -> None:
        for each in self._layout.dependents[key]:
            self._unfinished[each] -= 1
            self._unsent[each] -= not was_promised
            if not (was_promised and self._unfinished[each]):
                self._enqueue(each)

    def _promises(self, plan: BundlePlan) -> bool:
        """Return whether other calls can refer to the plan's values before it has ended."""
        return self._sends_ahead and plan.sharing is not Sharing.IN_CALLER

    def _lane(self, plan: BundlePlan) -> _Lane:
        return self._lanes[plan.requirements.gpus]

    def _enqueue(self, key: Key) -> None:
        if self._unsent[key] or key not in self._unplanned:
            return
        is_ready = not self._unfinished[key]
        if not self._needs_no_call(key):
            priority, requirements = self._layout.annotations(key)
            lane = self._lanes[requirements.gpus]
            ranks, is_sample = self._layout.ranks, self._samples.get(self._layout.costs.kind(key)) == key
            entry = -priority, ranks[key] - len(ranks) * is_sample, key
            heapq.heappush(lane.ready if is_ready else lane.promised, entry)
        elif is_ready:
            self._unplanned.remove(key)
            self.trivial.append(key)

    def _head(self, lane: _Lane, *, is_ahead: bool) -> tuple[Key, int] | None:
        """Return the first task in one of the lane's queues, with the length of that queue."""
        queue = lane.promised if is_ahead else lane.ready
        while queue:
            key = queue[0][2]
            if key in self._unplanned and not (is_ahead and self._must_wait(key)):
                return key, len(queue)
            heapq.heappop(queue)
        return None

    def _must_wait(self, key: Key) -> bool:
        """Return whether a task cannot be sent ahead. It is queued again when that changes, or when it is ready."""
        return bool(self._unsent[key]) or self._layout.sharing(key) is Sharing.IN_CALLER

    def _send(self, plan: BundlePlan, *, is_ahead: bool) -> None:
        layout = self._layout
        if is_ahead:
            inputs = (each for key in plan.keys for each in layout.tasks[key].dependencies)
            plan.sources = {self._plans[each] for each in inputs if each in self._plans}
        for source in plan.sources:
            source.dependents[plan] = None
        self._lane(plan).in_flight.add(plan, 1)
        if not plan.sources:
            self._lane(plan).runnable.add(plan, 1)
        self._plans |= dict.fromkeys(plan.keys, plan)
        for key in plan.keys if self._promises(plan) else ():
            for each in layout.dependents[key]:
                self._unsent[each] -= 1
                self._enqueue(each)

    def _remove(self, plan: BundlePlan) -> None:
        self._lane(plan).in_flight.add(plan, -1)
        if not plan.sources:
            self._lane(plan).runnable.add(plan, -1)
        for source in plan.sources:
            del source.dependents[plan]
        for dependent in plan.dependents:
            dependent.sources.remove(plan)
            if not dependent.sources:
                self._lane(dependent).runnable.add(dependent, 1)

    def _withdraw(self, plan: BundlePlan, count: int) -> list[BundlePlan]:
        """Take back the tasks of a plan from position `count` on, and all plans that need them."""
        void: dict[BundlePlan, None] = {}
        keys = plan.keys[count:]
        for key in keys:  # The list grows during the loop.
            was_promised = self._promises(self._plans[key])
            for each in self._layout.dependents[key]:
                self._unsent[each] += was_promised
                reader = self._plans.get(each)
                if reader is not None and reader is not plan and reader not in void:
                    void[reader] = None
                    keys += reader.keys
        for each_plan in void:
            self._remove(each_plan)
        self._unplanned.update(keys)
        for key in keys:
            del self._plans[key]
            self._enqueue(key)
        return list(void)
