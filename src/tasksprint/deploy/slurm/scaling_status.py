"""Describes an autoscaler's allocations for the cluster's users, and says why there are not more of them.

The sentences contain no counts or times, because an Executor repeats its warning whenever they change.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence

from tasksprint.autoscaling_policy import PENDING_MAX, Allocation, Memory, Phase, Rules, unserved
from tasksprint.deploy.slurm import batch
from tasksprint.deploy.slurm.commands import Element
from tasksprint.limits import NAME_CHARS
from tasksprint.names import plain
from tasksprint.view.placement.demand import Demand
from tasksprint.wire.scaling import ALLOCATIONS_LISTED, SENTENCE_CHARS, AllocationStatus, ScalingStatus

STARTING_S = 30.0  # An allocation that has had no client for longer is described with the end of its log.
Queue = Sequence[tuple[Element, Allocation]]


def describe(
    cluster: str, rules: Mapping[str, Rules], memories: Mapping[str, Memory], now_s: float, queue: Queue,
    demand: Demand, error: str,
) -> ScalingStatus:  # fmt: skip
    """Return the status after a round. `rules` and `memories` have an entry for each kind of allocation."""
    live = {client.id for client in demand.clients}
    rows = [_row(element, one, len(live.intersection(one.clients))) for element, one in queue]
    groups = [_group(one, row) for (_, one), row in zip(queue, rows, strict=True)]
    absent = [pair for pair, group in zip(queue, groups, strict=True) if group == "without_client"]
    pending = [pair for pair, group in zip(queue, groups, strict=True) if group == "pending"]
    in_use = Counter(row.kind for row in rows if row.clients)
    reasons = [*(_waiting(kind, pending) for kind in rules), _without_client(cluster, memories, now_s, absent), error]
    if unserved(rules, memories, demand):
        reasons.append("the autoscaler has no kind of allocation that fits some of the tasks")
    if not any(reasons) and demand.tasks and any(in_use[kind] >= rules[kind].maximum for kind in rules):
        reasons.append("the autoscaler has reached its maximum")
    slots = rules[""].slots or max((offer.slots for offer in memories[""].offers), default=0)
    return ScalingStatus(
        maximum=sum(one.maximum for one in rules.values()),
        counts={group: groups.count(group) for group in ("live", "pending", "without_client")},
        allocations=sorted(rows, key=lambda row: bool(row.clients))[:ALLOCATIONS_LISTED],
        why=plain("; ".join(filter(None, reasons)))[:SENTENCE_CHARS],
        error=plain(error)[:SENTENCE_CHARS],
        spare_slots=max(0, min(PENDING_MAX, rules[""].maximum - in_use[""])) * rules[""].hosts * slots,
    )


def _row(element: Element, one: Allocation, clients: int) -> AllocationStatus:
    reason = "" if element.reason == "None" else plain(element.reason)[:NAME_CHARS]
    left_s = None if one.left_s == math.inf else int(one.left_s)
    if clients and one.phase is Phase.PENDING:  # It has started since Slurm was asked.
        return AllocationStatus(element.id, one.kind, "RUNNING", "", clients, left_s)
    return AllocationStatus(element.id, one.kind, element.state, reason, clients, left_s)


def _group(one: Allocation, row: AllocationStatus) -> str:
    if row.clients:
        return "live"
    return {Phase.PENDING: "pending", Phase.RUNNING: "without_client", Phase.ENDING: "ending"}[one.phase]


def _waiting(kind: str, queue: Queue) -> str:
    pending = {element.reason for element, one in queue if one.kind == kind}
    reasons = ", ".join(sorted(pending - {"None"}))
    sentence = f"{kind} allocations are waiting in Slurm's queue".strip() + (reasons and f" (reason: {reasons})")
    return sentence if pending else ""


def _without_client(cluster: str, memories: Mapping[str, Memory], now_s: float, absent: Queue) -> str:
    for element, one in absent:
        if one.is_suspended:
            return f"allocation {one.id} is {element.state}, and has no live client"
        if now_s - memories[one.kind].absent_since_s.get(one.id, now_s) >= STARTING_S:
            log = batch.log_summary(batch.machine_log(cluster, one.number))
            return f"allocation {one.id} is {element.state}, but has no live client: {log}"
    return "allocations are running, but their clients have not joined yet" if absent else ""
