"""The autoscaling policy: which allocations to request from a batch system, and which to give back.

An *allocation* is one batch job that runs a client on each of its hosts. In each round, `decide` compares the
cluster's demand with the batch system's queue. This module does no I/O, so the simulator runs it unchanged.

1. The target is the number of allocations that would run all runnable tasks at once, between the minimum and the
   maximum. Tasks that no allocation could run do not count. What an allocation offers is learned from the first one.
2. Every allocation in the queue counts against the maximum, in whatever state. Towards the target count only those
   that have a live client, are pending, or have just started.
3. A running allocation is drained when it has been idle for a while, is near its time limit, or is outdated. Its
   replacement is requested ahead of that, if the maximum allows it. An allocation that the target needs is kept even
   if it is idle, because it would be requested again.
4. A failed submission, or an allocation whose client never joins, delays the next submission exponentially.
5. If there are several kinds of allocation, each task counts for one kind, and these rules apply to each kind.
6. Tasks that the running allocations have too little time left for get new ones. At the maximum, idle allocations are
   drained to make room. Tasks wait for that only while the batch system starts allocations promptly.

The queue is the only durable state. `Memory` holds timers and estimates, and a restarted autoscaler begins without
them. The one thing that the queue may not show is a submission that timed out or was interrupted, because the batch
system may still accept it. So nothing is submitted for SETTLE_S after such a submission.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from enum import Enum
from itertools import count, islice

from msgspec import Struct
from msgspec.structs import replace

from tasksprint.limits import ZERO_CORE_ATTEMPTS_MAX
from tasksprint.view.placement import gpu_labels
from tasksprint.view.placement.demand import ClientLoad, Demand
from tasksprint.view.state.records import Need

# A submission is assumed to appear in the batch system's queue within this time after the submit command ends. This is
# also the initial backoff after a failure.
SETTLE_S = 30.0
BACKOFF_MAX_S = 900.0
JOIN_S = 300.0  # A running allocation that has no live client for this long is cancelled.
# How long a running allocation without a live client is still relied on: before its client has started, and afterwards.
START_S, LOST_S = 120.0, 15.0
# An allocation that has lost its client for this long is cancelled if its replacement would exceed the maximum.
BLOCKING_S = 45.0
DRAIN_MAX_S = 600.0  # Draining begins this long before the time limit, or a fifth of the limit if that is shorter.
PROMPT_S = 120.0  # The batch system is prompt if the client of a new allocation joins within this time.
PENDING_MAX = 16  # The maximum number of allocations that may wait in the batch system's queue at a time.


class Phase(Enum):
    PENDING = "pending"
    RUNNING = "running"
    ENDING = "ending"


class Allocation(Struct, frozen=True):
    """One entry of the batch system's queue."""

    id: str
    # The number that selects the client's data directory. It is reused once the allocation has left the queue.
    number: int
    phase: Phase
    limit_s: float = math.inf
    left_s: float = math.inf
    clients: tuple[str, ...] = ()  # The ids of the allocation's clients that have started.
    outdated: bool = False  # Whether the allocation was submitted with options that differ from the current ones.
    kind: str = ""
    is_suspended: bool = False  # Whether the batch system has started the allocation, but is not running it now.

    @property
    def has_started(self) -> bool:
        """Whether the allocation is past its start, so that it should have a live client."""
        return bool(self.clients) or self.is_suspended

    @property
    def drain_s(self) -> float:
        """How long before its time limit the allocation is drained."""
        return min(DRAIN_MAX_S, self.limit_s / 5)


class Rules(Struct, frozen=True):
    """The user's limits for autoscaling, and the resources of one allocation if they are known in advance."""

    minimum: int
    maximum: int
    idle_s: float
    slots: int = 0  # The slots of one client, or 0 if unknown.
    memory: int = 0  # The memory of one client in bytes, or 0 if unknown.
    labels: tuple[str, ...] = ()  # The labels that each client is known to have, including those for its GPUs.
    hosts: int = 1  # The number of clients in one allocation.


class Memory(Struct, frozen=True):
    """The timers and estimates that the autoscaling policy keeps from one round to the next."""

    not_before_s: float = -math.inf  # No submission starts before this time.
    rejections: int = 0  # The number of recent failed submissions. Each successful submission halves it.
    failed_starts: int = 0  # The number of consecutive rounds in which an allocation failed before its client joined.
    # The slots, labels and memory that clients have had in allocations with the current options.
    offers: frozenset[Need] = frozenset()
    target: int = 0  # The number of allocations that the previous round aimed for.
    surplus_since_s: float = math.inf  # The time since which more allocations have been pending than are needed.
    unproven: frozenset[int] = frozenset()  # The numbers of the new allocations whose clients have not joined yet.
    # For each running allocation with a live client, the time since which that client has been idle.
    idle_since_s: dict[str, float] = {}
    # For each running allocation without a live client, the time since which it has had none.
    absent_since_s: dict[str, float] = {}
    requested_s: dict[str, float] = {}  # For each allocation that has not started a client, when it was first seen.
    is_slow: bool = False  # Whether the latest allocations took longer than PROMPT_S to start.


class ScalingPlan(Struct, frozen=True):
    """The actions of one round. After submitting, the caller must call `after_submission`."""

    submit: list[int]  # The numbers of the new allocations.
    cancel: list[tuple[Allocation, str]]  # The allocations to cancel, each with the reason.
    # The allocations to drain, each with the reason. A drained client exits, which ends its allocation.
    drain: list[tuple[Allocation, str]]


def initial_memory(now_s: float, *, was_submitting: bool) -> Memory:
    """Return the initial state of an autoscaler.

    If the previous autoscaler stopped during a submission (`was_submitting`), the first submission is delayed.
    """
    return Memory(not_before_s=now_s + SETTLE_S) if was_submitting else Memory()


def after_submission(memory: Memory, now_s: float, numbers: Sequence[int]) -> Memory:
    """Record the numbers of the new allocations. If there are none, the submission has failed."""
    if numbers:
        # Halve the count instead of resetting it, so that submissions grow back gradually. A site's limit on submitted
        # jobs rejects a whole job array that would exceed it.
        return replace(memory, rejections=memory.rejections // 2, unproven=memory.unproven | set(numbers))
    return replace(memory, rejections=memory.rejections + 1, not_before_s=now_s + _backoff_s(memory.rejections + 1))


def after_joins(memory: Memory, numbers: Collection[int]) -> Memory:
    """Record that the clients of these new allocations have joined, although no round may have seen them."""
    return replace(memory, failed_starts=0, unproven=memory.unproven - set(numbers)) if numbers else memory


def after_new_options(memory: Memory, now_s: float) -> Memory:
    """Return a new state after the options have changed, forgetting what was learned about earlier allocations."""
    return Memory(not_before_s=min(memory.not_before_s, now_s + SETTLE_S))


def decide_for_kinds(
    rules: Mapping[str, Rules], memories: Mapping[str, Memory], now_s: float, queue: Sequence[Allocation],
    demand: Demand,
) -> tuple[dict[str, Memory], dict[str, ScalingPlan]]:  # fmt: skip
    """Run `decide` for each kind of allocation, with its share of the demand. The default kind must come first."""
    kind_of = {need: _kind_for(rules, memories, need) for need, _ in demand.tasks}
    taken, after, plans = {one.number for one in queue}, {}, {}
    for index, kind in enumerate(rules):
        tasks, clients = [pair for pair in demand.tasks if kind_of[pair[0]] == kind], demand.clients
        if index and not tasks and any(other is not None for other in kind_of.values()):
            # The tasks of other kinds run on these clients too, but must not keep them, and their GPUs, allocated.
            clients = [replace(client, idle_ms=math.ceil(1000 * rules[kind].idle_s)) for client in clients]
        own = [one for one in queue if one.kind == kind]
        refused = [pair for pair in demand.refused if kind_of[pair[0]] == kind]
        share = Demand(tasks, clients, 0 if index else demand.voters, refused)
        after[kind], plans[kind] = decide(rules[kind], memories[kind], now_s, own, share, taken)
        taken.update(plans[kind].submit)
    return after, plans


def replaceable(memories: Mapping[str, Memory], queue: Sequence[Allocation]) -> list[str]:
    """Return the clients that have a time limit, and for which a new allocation could probably be had soon."""
    prompt = {kind for kind, one in memories.items() if not (one.is_slow or one.rejections or one.failed_starts)}
    return [client for one in queue if one.kind in prompt and one.limit_s < math.inf for client in one.clients]


def unserved(rules: Mapping[str, Rules], memories: Mapping[str, Memory], demand: Demand) -> list[Need]:
    """Return the needs of the tasks that no kind of allocation can run."""
    return [need for need, _ in demand.tasks if _kind_for(rules, memories, need) is None]


def kinds_in_demand(rules: Mapping[str, Rules], memories: Mapping[str, Memory], demand: Demand) -> list[str]:
    """Return the kinds of allocation that some task counts for."""
    wanted = {_kind_for(rules, memories, need) for need, _ in demand.tasks}
    return [kind for kind in rules if kind in wanted]


def _kind_for(rules: Mapping[str, Rules], memories: Mapping[str, Memory], need: Need) -> str | None:
    """Return the kind that is to run tasks with this need, or None if none can.

    A kind that is known to have the need's labels is best, and then one with few GPUs. If some kinds have no GPUs, a
    kind with GPUs serves only the tasks that ask for one of its labels.
    """
    gpus = {kind: gpu_labels.wanted(own.labels) for kind, own in rules.items()}
    fitting = [
        kind
        for kind, own in rules.items()
        if _tasks_per_client(own, memories[kind].offers, need)
        and (not gpus[kind] or all(gpus.values()) or set(need.labels) & set(own.labels))
    ]
    return min(fitting, key=lambda kind: (len(set(need.labels) - set(rules[kind].labels)), gpus[kind]), default=None)


def decide(
    rules: Rules, memory: Memory, now_s: float, queue: Sequence[Allocation], demand: Demand, taken: Collection[int] = ()
) -> tuple[Memory, ScalingPlan]:
    """Run one round of the autoscaling policy. Return the state for the next round, and the actions to take now.

    `taken` has the numbers of allocations of other kinds.
    """
    joined = _joined(queue, demand)
    queue = [replace(one, phase=Phase.RUNNING) if one.id in joined else one for one in queue]
    running = [one for one in queue if one.phase is Phase.RUNNING]
    memory = _observe(memory, now_s, queue, joined)
    target = max(rules.minimum, math.ceil(min(rules.maximum, _allocations_needed(rules, memory.offers, demand))))

    absent_s = {id: now_s - since_s for id, since_s in memory.absent_since_s.items()}
    lost = [one for one in running if one.id in absent_s and absent_s[one.id] >= _patience_s(one)]
    staying = [one for one in running if one not in lost and not (one.id in joined and joined[one.id].draining)]
    drain = _to_drain(rules, memory, now_s, staying, joined, target)
    pending = [one for one in queue if one.phase is Phase.PENDING and not one.outdated]
    coming = len(pending) + sum(one.id not in joined and not one.has_started for one in staying)
    fresh = math.ceil(min(rules.maximum, _allocations_needed(rules, memory.offers, Demand(demand.refused, []))))
    room = rules.maximum - len(pending) - len(staying) + len(drain)
    drained = {one for one, _ in drain}
    idle = [one for one in staying if one.id in joined and joined[one.id].idle_ms and one not in drained]
    oldest = sorted(idle, key=lambda one: one.left_s)[: max(0, fresh - coming - room)]
    drain += [(one, "it ends too soon for the tasks that wait") for one in oldest]
    leaving = {one.id for one, _ in drain}
    lasting = sum(one.id not in leaving and _is_lasting(one) for one in staying)

    is_blocked = len(queue) >= rules.maximum and lasting + len(pending) < target
    cancel = [
        (one, "it has no live client")
        for one in lost
        if absent_s[one.id] >= (BLOCKING_S if is_blocked and one.has_started else JOIN_S)
    ]
    cancel += [(one, "its options are outdated") for one in queue if one.phase is Phase.PENDING and one.outdated]
    surplus = min(len(pending), lasting + len(pending) - target, coming - fresh)
    # A place in the batch system's queue is valuable, so cancel surplus pending allocations only after the idle
    # timeout, unless the maximum was lowered.
    surplus_since_s = min(memory.surplus_since_s, now_s) if surplus > 0 else math.inf
    unwanted = surplus if now_s - surplus_since_s >= rules.idle_s else min(surplus, len(queue) - rules.maximum)
    cancel += [(one, "it is no longer needed") for one in pending[::-1][: max(0, unwanted)]]

    # If some allocation is running, request more only if the demand lasts for two rounds, to ignore short bursts.
    wanted = max(rules.minimum, min(target, memory.target)) if lasting else target
    batch = 1 if memory.failed_starts else max(1, PENDING_MAX >> 2 * memory.rejections)
    missing = max(wanted - lasting - len(pending), fresh - coming)
    new = min(missing, rules.maximum - len(queue), PENDING_MAX - len(pending), batch)
    used = {*taken, *(one.number for one in queue)}
    free = (number for number in count() if number not in used)
    submit = list(islice(free, max(0, new))) if now_s >= memory.not_before_s else []

    unproven = memory.unproven - {one.number for one, _ in cancel if one.phase is Phase.PENDING}
    memory = replace(memory, target=target, surplus_since_s=surplus_since_s, unproven=unproven)
    return memory, ScalingPlan(submit, cancel, drain)


def _joined(queue: Sequence[Allocation], demand: Demand) -> dict[str, ClientLoad]:
    """Return the combined load of the live clients of each allocation that has any, by the allocation's id."""
    clients, joined = {client.id: client for client in demand.clients}, {}
    for one in queue:
        if one.phase is not Phase.ENDING and (live := [clients[id] for id in one.clients if id in clients]):
            idle_ms, is_draining = min(client.idle_ms for client in live), all(client.draining for client in live)
            joined[one.id] = replace(live[0], idle_ms=idle_ms, draining=is_draining)
    return joined


def _patience_s(allocation: Allocation) -> float:
    """Return for how long a running allocation without a live client is expected to get one."""
    return 0 if allocation.is_suspended else LOST_S if allocation.has_started else START_S


def _backoff_s(failures: int) -> float:
    return min(BACKOFF_MAX_S, SETTLE_S * (1 << min(failures - 1, 16)))


def _observe(memory: Memory, now_s: float, queue: Sequence[Allocation], joined: dict[str, ClientLoad]) -> Memory:
    """Update the timers and the known client resources. Back off if an allocation ended before its client joined."""
    alive = {one.number for one in queue if one.phase is not Phase.ENDING}
    proven = {one.number for one in queue if one.id in joined}
    if memory.unproven & proven:
        memory = replace(memory, failed_starts=0)
    elif memory.unproven - alive:
        not_before_s = max(memory.not_before_s, now_s + _backoff_s(memory.failed_starts + 1))
        memory = replace(memory, failed_starts=memory.failed_starts + 1, not_before_s=not_before_s)
    starting = (one for one in queue if one.phase is not Phase.ENDING and not one.has_started)
    requested_s = {one.id: memory.requested_s.get(one.id, now_s) for one in starting if one.id not in joined}
    new = [memory.requested_s.get(id, now_s) for id in joined if id not in memory.idle_since_s]
    is_late = any(now_s - since_s > PROMPT_S for since_s in [*new, *requested_s.values()])
    return replace(
        memory,
        requested_s=requested_s,
        is_slow=is_late or (memory.is_slow and not new),
        unproven=(memory.unproven & alive) - proven,
        offers=memory.offers | {joined[one.id].offer for one in queue if one.id in joined and not one.outdated},
        idle_since_s={
            id: max(memory.idle_since_s.get(id, now_s), now_s - client.idle_ms / 1000) for id, client in joined.items()
        },
        absent_since_s={
            one.id: memory.absent_since_s.get(one.id, now_s)
            for one in queue
            if one.phase is Phase.RUNNING and one.id not in joined
        },
    )


def _to_drain(
    rules: Rules, memory: Memory, now_s: float, staying: list[Allocation], joined: dict[str, ClientLoad], target: int
) -> list[tuple[Allocation, str]]:
    """Choose the allocations to drain among those that are running and not yet leaving."""
    drain, others = [], []
    for one in staying:
        if one.id in joined and (one.outdated or one.left_s <= one.drain_s):
            drain.append((one, "its options are outdated" if one.outdated else "it is near its time limit"))
        elif one.id in joined:
            others.append(one)
    # Drain the idle allocation with the least time left first. Otherwise its replacement might be drained instead.
    others.sort(key=lambda one: (now_s - memory.idle_since_s[one.id] < rules.idle_s, one.left_s, -one.number))
    spare = sum(map(_is_lasting, others)) - target
    for index, one in enumerate(others):
        remaining, is_idle = len(others) - index, now_s - memory.idle_since_s[one.id] >= rules.idle_s
        if remaining > rules.maximum:
            drain.append((one, "the maximum was lowered"))
        elif remaining > rules.minimum and is_idle and (spare > 0 or not _is_lasting(one)):
            drain.append((one, "it is idle"))
        else:
            continue
        spare -= _is_lasting(one)
    return drain


def _is_lasting(allocation: Allocation) -> bool:
    """Return whether the allocation needs no replacement yet."""
    return not allocation.outdated and allocation.left_s > 2 * allocation.drain_s


def _allocations_needed(rules: Rules, offers: frozenset[Need], demand: Demand) -> float:
    """Return how many allocations would run all tasks at once, not rounded."""
    shares, probe = [], 0.0
    for need, tasks in demand.tasks:
        capacity = _tasks_per_client(rules, offers, need)
        if capacity and not offers and (not set(need.labels) <= set(rules.labels) or not rules.slots):
            probe = 1.0  # Request a single allocation, to learn whether such tasks fit on one, and how many do.
        elif capacity:
            shares.append(tasks / capacity / rules.hosts)
    return max(probe, demand.voters / rules.hosts, round(math.fsum(shares), 9))


def _tasks_per_client(rules: Rules, offers: frozenset[Need], need: Need) -> int:
    """Return how many such tasks a client can run at once. Until one has joined, assume that it has what is unknown."""
    if offers:
        return max((_capacity(offer, need) for offer in offers if set(need.labels) <= set(offer.labels)), default=0)
    labels = rules.labels if gpu_labels.wanted(rules.labels) else need.labels
    return _capacity(Need(rules.slots or need.slots, labels, rules.memory), need)


def _capacity(offer: Need, need: Need) -> int:
    """Return how many tasks with this need a client can run at once, provided that it has their labels."""
    bounds = [offer.slots // need.slots if need.slots else ZERO_CORE_ATTEMPTS_MAX]
    if need.memory and offer.memory:
        bounds.append(offer.memory // need.memory)
    if gpus := gpu_labels.wanted(need.labels):
        installed = gpu_labels.inventory(offer.labels)
        bounds.append(installed.whole // gpus if gpus > 1 else installed.total)
    return min(bounds)
