"""Chooses the tasks of one bundle. This module does no I/O.

A bundle is what Dask's sequential scheduler would do next: a task, the tasks that it makes ready, and so on, and then
the next task of the queue. It grows by *chains*. A chain is a task followed by those that only continue it, and is
never divided, so the values inside it need not be picklable. A chain is left out if:

1. It needs a call of its own, or has not been measured. Two slow tasks must not wait for each other.
2. The bundle would take longer than TARGET_S. It gets more time while it holds values that are costly to store.
3. The bundle would hold more than BYTES, or have too many tasks or pieces.
4. Other slots would lack work, and the chain or the remaining work is worth another call.

Finally, the bundle is shortened to the point at which it stores the least for its work. Otherwise it would end in the
middle of a reduction, and the next bundle would begin there, so both would store their large intermediate values.
"""

import heapq
import math
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from tasksprint.executor.dask.annotations import Requirements
from tasksprint.executor.dask.costs import FREE, TARGET_S, Cost, Costs
from tasksprint.executor.dask.graph import Graph, Key
from tasksprint.executor.dask.shuffle import FAN_OUT, Splits
from tasksprint.limits import KEYS_MAX, MIB
from tasksprint.pickling.file_memory import MAP_BYTES

LEAST_S = 0.005  # Less work than this is not worth a call.
BYTES = 256 * MIB
MAPPED_SHARE = 0.25  # A large input counts only in part, because it is a mapped file that the kernel can evict.
STORED_BYTES_PER_S = 300 * MIB  # A bundle may take one second longer for this many bytes that it need not store.
# A bundle stores more than LARGE_BYTES only if that cuts its overhead to this fraction.
LARGE_BYTES, GAIN = 16 * MIB, 0.8
TASKS_MAX = 1_000
CHAIN_TASKS = 50  # A longer chain is divided, so that a crash does not lose all of it.
PIECES_MAX = 2_000  # The limit on a bundle's inputs, and on the parts into which it splits values.
assert TASKS_MAX + CHAIN_TASKS + PIECES_MAX + FAN_OUT < KEYS_MAX


class Sharing(Enum):
    """The tasks with which a task may share a call."""

    ANY = auto()
    CHAIN = auto()
    NONE = auto()
    IN_CALLER = auto()  # The task runs in the caller, so it has no call.


@dataclass(frozen=True)
class Layout:
    """What is known about a graph's tasks."""

    tasks: Graph  # Without the constants.
    dependents: Mapping[Key, set[Key]]
    ranks: Mapping[Key, int]  # Dask's order.
    splits: Splits
    costs: Costs
    annotations: Callable[[Key], tuple[float, Requirements]]  # The priority and the requirements.
    sharing: Callable[[Key], Sharing]  # This may be asked only once all inputs of a task are finished or planned.


@dataclass(eq=False)
class BundlePlan:
    """The tasks of one call, in the order in which they run."""

    priority: float
    requirements: Requirements
    sharing: Sharing
    keys: list[Key] = field(default_factory=list)
    stops: set[int] = field(default_factory=set)  # The position of the last task of each chain.
    seconds: float = 0
    result_bytes: float = 0  # The size of the values that no task of the bundle has used up.
    unmeasured: list[Key] = field(default_factory=list)  # The tasks that it left out only for lack of a measurement.
    sources: set[BundlePlan] = field(default_factory=set)  # The unfinished plans whose values this one needs.
    # The plans that have this one among their sources, in the order in which they were sent.
    dependents: dict[BundlePlan, None] = field(default_factory=dict)


class _End(NamedTuple):
    """A point at which a bundle could end."""

    waste: float  # The overhead of the call and of storing its values, relative to its work.
    length: int
    seconds: float
    result_bytes: float


class BundleBuilder:
    """Builds one plan."""

    def __init__(self, layout: Layout, missing: Mapping[Key, int], unplanned: set[Key], first: Key) -> None:
        """`missing` is the number of inputs that each task lacks. Tasks that are added leave the set `unplanned`."""
        self._layout, self._missing, self._unplanned = layout, missing, unplanned
        self.plan = BundlePlan(*layout.annotations(first), layout.sharing(first))
        self._unlocked: list[tuple[int, Key]] = []  # A heap of the tasks that the bundle has made ready, by rank.
        self._supplied: Counter[Key] = Counter()  # For each task, how many of its inputs the bundle computes.
        self._held: dict[Key, tuple[int, float]] = {}  # The number of remaining readers and the size of each value.
        self._inputs: set[Key] = set()
        self._input_bytes, self._computed_bytes, self._pieces = 0.0, 0.0, 0
        self._best = _End(math.inf, 0, 0, 0)
        chain = self._chain(first)
        self._is_measured = self._cost(chain) is not None
        self._add(chain)
        self._target_s = max(TARGET_S, self.plan.seconds)

    def fill(self, queued: Callable[[], tuple[Key, int] | None], slots: int) -> list[Key]:
        """Complete the plan, and return the tasks that it has taken but given back.

        `queued` returns the first unplanned task of the queue, and the queue's length.
        """
        plan, takes_queued = self.plan, True
        while plan.sharing is Sharing.ANY and self._is_measured and self._has_room():
            head, length = queued() or (None, 0)
            is_queued = not self._unlocked
            if is_queued and not (length and takes_queued):
                break
            key = head if is_queued else heapq.heappop(self._unlocked)[1]
            if not self._can_share(key):
                takes_queued &= not is_queued
                continue
            chain = self._chain(key)
            cost = self._cost(chain)
            if cost is not None and self._fits(cost) and not self._is_for_others(cost, length - is_queued, slots):
                self._add(chain)
                continue
            takes_queued = False  # Further tasks of the queue would probably end at a similar task.
            if cost is None and not is_queued:
                plan.unmeasured.append(key)
        _, length, plan.seconds, plan.result_bytes = self._best
        plan.keys, rest = plan.keys[:length], plan.keys[length:]
        plan.stops = {position for position in plan.stops if position < length}
        self._unplanned.update(rest)
        return rest

    def _can_share(self, key: Key) -> bool:
        layout, plan = self._layout, self.plan
        return layout.annotations(key) == (plan.priority, plan.requirements) and layout.sharing(key) is plan.sharing

    def _chain(self, key: Key) -> list[Key]:
        chain, tasks, dependents = [key], self._layout.tasks, self._layout.dependents
        while len(dependents[key]) == 1 and len(chain) < CHAIN_TASKS:
            (key,) = dependents[key]
            continues = all(each == chain[-1] or each not in tasks for each in tasks[key].dependencies)
            if not (continues and self.plan.sharing in (Sharing.ANY, Sharing.CHAIN) and self._can_share(key)):
                break
            chain.append(key)
        return chain

    def _cost(self, chain: list[Key]) -> Cost | None:
        total = self._layout.costs.of(chain[0])
        for key in chain[1:]:
            cost = self._layout.costs.of(key)
            if total is None or cost is None:
                return None
            total = Cost(total.seconds + cost.seconds, cost.result_bytes, total.sent_bytes + cost.sent_bytes)
        return total

    def _has_room(self) -> bool:
        return len(self.plan.keys) < TASKS_MAX and self._pieces < PIECES_MAX

    def _fits(self, cost: Cost) -> bool:
        plan = self.plan
        return (
            plan.seconds + cost.seconds <= self._target_s + plan.result_bytes / STORED_BYTES_PER_S
            and plan.result_bytes + self._input_bytes + cost.result_bytes + cost.sent_bytes <= BYTES
        )

    def _is_for_others(self, cost: Cost, queued: int, slots: int) -> bool:
        """Return whether to leave a chain to the other slots, for which `queued` further tasks are ready."""
        plan = self.plan
        call_s = LEAST_S + plan.result_bytes / STORED_BYTES_PER_S
        if queued < slots - 1 and cost.seconds >= call_s:  # Idle slots may be waiting for what the bundle has so far.
            return True
        rest_s = (1 + queued + len(self._unlocked)) * max(cost.seconds, plan.seconds / len(plan.keys))
        return plan.seconds >= LEAST_S and call_s <= rest_s <= plan.seconds * (slots - 1)

    def _add(self, chain: list[Key]) -> None:
        layout, plan = self._layout, self.plan
        for key in chain:
            cost = layout.costs.of(key) or Cost(layout.costs.guess_s(key), 0, 0)
            for each in layout.tasks[key].dependencies:
                self._read(each)
            self._held[key] = len(layout.dependents[key]), cost.result_bytes
            self._input_bytes += cost.sent_bytes
            self._pieces += layout.splits.counts.get(key, 0)
            plan.result_bytes += cost.result_bytes
            plan.seconds += cost.seconds
            self._computed_bytes += cost.result_bytes
        plan.keys += chain
        self._unplanned.difference_update(chain)
        work_s = plan.seconds + (self._computed_bytes / STORED_BYTES_PER_S)
        waste = (LEAST_S + plan.result_bytes / STORED_BYTES_PER_S) / (LEAST_S + work_s)
        if waste <= self._best.waste * (1 if plan.result_bytes < LARGE_BYTES else GAIN):
            self._best = _End(waste, len(plan.keys), plan.seconds, plan.result_bytes)
        plan.stops.add(len(plan.keys) - 1)
        for each in layout.dependents[chain[-1]]:
            self._supplied[each] += 1
            if self._supplied[each] == self._missing[each]:
                heapq.heappush(self._unlocked, (layout.ranks[each], each))

    def _read(self, key: Key) -> None:
        if key in self._held:
            readers, size = self._held[key]
            self._held[key] = readers - 1, size
            if readers == 1:
                self.plan.result_bytes -= size
        elif key in self._layout.tasks:
            parts = self._layout.splits.counts.get(key, 0)
            if parts or key not in self._inputs:
                self._inputs.add(key)
                size = (self._layout.costs.of(key) or FREE).result_bytes / max(parts, 1)
                self._input_bytes += size if size < MAP_BYTES else size * MAPPED_SHARE
                self._pieces += 1
