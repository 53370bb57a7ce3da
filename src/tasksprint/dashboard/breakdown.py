"""Break down how a job's slot time was spent, and suggest improvements. This module does no I/O.

The period analysed runs from the first task's arrival at a client, or its wait for one, to the last task's end. Every
moment in that period in which a slot existed is attributed to one of the categories in KINDS. A task takes as many
slots as it has cores. If it runs several calls, they get equal shares of its time. The time of an idle slot goes to the
first of these categories that applies:

    leftover      fewer slots are free on this machine than its tasks need
    starting      a task on this machine has all its inputs and waits for a node to start
    transfer      a task on this machine waits for its inputs, and an input is being transferred
    inputs        a task on this machine waits for inputs that are still being computed
    outage        a machine has died, and its tasks have not been given to others yet
    deciding      the scheduler is running
    nothing       tasks are running elsewhere, but there is no task for this slot
    script        no task runs anywhere, because the Executor's script has no unfinished call
    machine       no task runs anywhere, because no machine may take the script's calls
    coordination  no task runs anywhere, because reports, decisions and assignments are in transit
"""

import bisect
import itertools
import math
import statistics
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from tasksprint.dashboard.timeline import MachineTimeline, Timeline, node_rows
from tasksprint.dashboard.wording import task_title
from tasksprint.wire.job_progress import JobProgress
from tasksprint.wire.task_times import FAILED, STOPPED, Span

# In these texts and in the advice, {noun} is the job's word for its units of work.
KINDS = {
    "computing": "successful {noun}s",
    "lost": "{noun}s that failed",
    "retried": "attempts that failed and were retried",
    "stopped": "{noun}s that were stopped",
    "leftover": "too few free slots for the cores of a {noun}",
    "starting": "waiting for a worker process to start",
    "transfer": "transferring inputs between machines",
    "inputs": "waiting for inputs to be computed",
    "outage": "waiting for a machine that had died",
    "deciding": "waiting for the scheduler",
    "script": "waiting for the script to submit calls",
    "machine": "waiting for a machine that may run the calls",
    "coordination": "reports, decisions and assignments in transit",
    "nothing": "no {noun} for this slot",
}
# The last categories of an idle slot, in their order, each with the activity that selects it.
IDLE_KINDS = {
    "outage": "outage",
    "deciding": "deciding",
    "nothing": "anywhere",
    "script": "script",
    "machine": "machine",
}
COLUMNS = 240  # The number of equal time intervals (buckets) into which the report's chart divides the job.
SLOW = 1.5  # A machine is reported as slow if its median task time exceeds that of the other machines by this factor.
# The average task duration, in seconds, below which the report advises putting more work into each task.
SHORT_S = 0.01
# If a job ends with a phase in which most slots are idle, the report mentions that phase when it takes at least this
# fraction of the job's duration.
TAIL = 0.15

ROUNDING = 1e-9  # What may remain of fractions of slots that were added and subtracted again.

Interval = tuple[float, float]


@dataclass(slots=True)
class StageStats:
    """Statistics for all tasks with the same name."""

    name: str
    count: int  # A task counts as the number of calls that it has run.
    failed: int
    total_s: float
    median_s: float
    longest_s: float
    longest: int  # The number of the task that took longest for each of its calls.


@dataclass(slots=True)
class Breakdown:
    """The breakdown of a job's slot time."""

    slots: int
    span_s: float
    # The total slot time, in seconds, for each category in KINDS.
    seconds: dict[str, float] = field(default_factory=lambda: dict.fromkeys(KINDS, 0.0))
    # For each time bucket of the chart, the slot time in seconds for each category in KINDS.
    columns: list[dict[str, float]] = field(default_factory=list)
    stages: list[StageStats] = field(default_factory=list)
    # For each machine: its timeline, its number of slots, and the fraction of its slot time spent on successful tasks.
    machines: list[tuple[MachineTimeline, int, float]] = field(default_factory=list)
    advice: list[str] = field(default_factory=list)  # Suggestions, the most valuable first.

    def part(self, kind: str) -> float:
        """Return the fraction of all slot time that belongs to this category in KINDS."""
        return self.seconds[kind] / (sum(self.seconds.values()) or 1.0)


def breakdown_of(timeline: Timeline) -> Breakdown:
    began_s, ended_s = timeline.span_s
    machines = [*timeline.machines, *(each for each in timeline.unused if each.started_s < ended_s)]
    sizes = [machine.slots or _slots_used(machine) for machine in machines]
    retried = _retried(timeline)
    breakdown = Breakdown(sum(sizes), ended_s - began_s)
    breakdown.columns = [dict.fromkeys(KINDS, 0.0) for _ in range(COLUMNS)]
    width_s = breakdown.span_s / COLUMNS or 1.0
    runs = [(task.began_s, task.ended_s) for machine in timeline.machines for task in machine.tasks]
    elsewhere = {
        "anywhere": _merged([*runs, *((began_s, died_s) for died_s, _ in timeline.outages)]),  # Its runs are unknown.
        "deciding": _merged((began, ended) for _, began, ended, _ in timeline.deciding),
        "outage": _merged(timeline.outages),
    }
    elsewhere |= _waits(timeline, _gaps(elsewhere["anywhere"], began_s, ended_s))
    for machine, slots in zip(machines, sizes, strict=True):
        computed_s = present_s = 0.0
        for since, until, kind, count in _shares(machine, slots, (began_s, ended_s), elsewhere, retried):
            present_s += count * (until - since)
            breakdown.seconds[kind] += count * (until - since)
            computed_s += count * (until - since) if kind == "computing" else 0.0
            for column, part_s in _columns(since - began_s, until - began_s, width_s):
                breakdown.columns[column][kind] += count * part_s
        breakdown.machines.append((machine, slots, computed_s / (present_s or 1.0)))
    breakdown.stages = sorted(_stages(timeline, retried), key=lambda stage: -stage.total_s)
    breakdown.advice = list(_advice(timeline, breakdown))
    return breakdown


def _retried(timeline: Timeline) -> set[tuple[int, int]]:
    """Return the task and the number of each failed attempt that a later one has followed."""
    spans = [span for machine in timeline.machines for span in machine.tasks]
    failed = {(span.task, span.attempt) for span in spans if span.kind == FAILED}
    last = dict.fromkeys((task for task, _ in failed), 0)
    for span in (each for each in spans if each.task in last):
        last[span.task] = max(last[span.task], span.attempt)
    return {(task, attempt) for task, attempt in failed if attempt < last[task]}


def _gaps(busy: list[Interval], began_s: float, ended_s: float) -> list[Interval]:
    """Return the parts of a period that lie between these merged intervals."""
    edges = [began_s, *itertools.chain(*busy), ended_s]
    return [(since, until) for since, until in zip(edges[::2], edges[1::2], strict=True) if since < until]


def _waits(timeline: Timeline, gaps: list[Interval]) -> dict[str, list[Interval]]:
    """Return the parts of the gaps that the script's waits explain, by cause.

    A period that stands for several waits has only their total, which is divided among its gaps by their length.
    """
    found: dict[str, list[Interval]] = {"script": [], "machine": []}
    for wait in timeline.waits:
        began_s, ended_s = wait.began_ms / 1_000, wait.ended_ms / 1_000
        parts = [
            (max(since, began_s), min(until, ended_s)) for since, until in gaps if since < ended_s and until > began_s
        ]
        share = min(1.0, wait.total_ms / 1_000 / (sum(until - since for since, until in parts) or 1.0))
        found[wait.cause] += [(since, since + share * (until - since)) for since, until in parts]
    return found


def _slots_used(machine: MachineTimeline) -> int:
    return sum(max(task.cores for task in row) for row in node_rows(machine.tasks)) or 1


def _presence(machine: MachineTimeline) -> Iterator[Interval]:
    """Yield the periods in which a client existed. Of its earlier processes, only their tasks are known."""
    if earlier := [task for task in machine.tasks if task.ended_s < machine.started_s]:
        yield min(task.began_s - task.queued_s - task.waited_s for task in earlier), earlier[-1].ended_s
    yield machine.started_s, math.inf


def _merged(intervals: Iterable[Interval]) -> list[Interval]:
    found: list[Interval] = []
    for began, ended in sorted(intervals):
        if found and began <= found[-1][1]:
            found[-1] = (found[-1][0], max(found[-1][1], ended))
        else:
            found.append((began, ended))
    return found


def _columns(since: float, until: float, width: float) -> Iterator[tuple[int, float]]:
    """Split an interval into buckets of `width` seconds, and yield (bucket index, seconds in that bucket) for each."""
    column = min(COLUMNS - 1, int(since / width))
    while since < until:
        end = until if column == COLUMNS - 1 else min(until, (column + 1) * width)
        yield column, end - since
        since, column = end, min(COLUMNS - 1, column + 1)
        if end == until:
            return


def _shares(
    machine: MachineTimeline,
    slots: int,
    span: Interval,
    elsewhere: dict[str, list[Interval]],
    retried: set[tuple[int, int]],
) -> Iterator[tuple[float, float, str, float]]:
    """Yield (start, end, category, number of slots) for each interval in which a machine's activities do not change.

    `elsewhere` has the intervals of the activities that do not belong to this machine.
    """
    moments: list[tuple[float, str, float]] = [(span[1], "end", 0)]

    def during(since: float, until: float, what: str, weight: float = 1) -> None:
        if until > since and weight:
            moments.extend(((since, what, weight), (until, what, -weight)))

    for task in machine.tasks:
        here_s = task.began_s - task.queued_s
        lost = task.cores * task.failed / (task.calls or 1)
        during(task.began_s, task.ended_s, "running", task.cores)
        during(task.began_s, task.ended_s, "stopped" if task.kind == STOPPED else "computing", task.cores - lost)
        during(task.began_s, task.ended_s, "retried" if (task.task, task.attempt) in retried else "lost", lost)
        during(here_s, task.began_s, "starting", task.cores)
        during(here_s - task.waited_s, here_s, "inputs", task.cores)
    least = min((task.cores for task in machine.tasks if task.cores and task.calls), default=1)
    for what, intervals in (*elsewhere.items(), ("present", _presence(machine))):
        for since, until in intervals:
            during(since, until, what)
    for fetch in machine.fetches:
        during(fetch.began_s, fetch.ended_s, "transfer")
    moments.sort()
    now_s, counts = span[0], defaultdict(int, dict[str, float]())
    for at_s, what, change in moments:
        at_s = min(max(at_s, span[0]), span[1])
        if at_s > now_s:
            for kind, count in _split(counts, slots, least) if counts["present"] else ():
                yield now_s, at_s, kind, count
            now_s = at_s
        counts[what] += change


def _split(counts: dict[str, float], slots: int, least: int) -> Iterator[tuple[str, float]]:
    """Divide a machine's slots among the categories in KINDS, and yield (category, number of slots) for each.

    `counts` says how many activities of each type, such as running tasks or transfers, are in progress. A task needs
    at least `least` slots.
    """
    left: float = slots
    reason = "transfer" if counts["transfer"] else "inputs"
    rest = next((kind for kind, activity in IDLE_KINDS.items() if counts[activity]), "coordination")
    for kind, count in (
        ("computing", counts["computing"]),
        ("lost", counts["lost"]),
        ("retried", counts["retried"]),
        ("stopped", counts["stopped"]),
        ("leftover", slots if slots - counts["running"] < least else 0),
        ("starting", counts["starting"]),
        (reason, counts["inputs"]),
        (rest, slots),
    ):
        taken = min(left, count)
        if taken > ROUNDING:
            left -= taken
            yield kind, taken


def _stages(timeline: Timeline, retried: set[tuple[int, int]]) -> Iterator[StageStats]:
    """A call counts once however often it was tried. If the script has counted the calls, its numbers apply."""
    calls = timeline.status.get("calls", {})
    counted, has_skipped = calls.get("stages", {}), calls.get("skipped")  # Skipped calls are done, but have not run.
    by_name: dict[str, list[Span]] = {}
    for task in _users_tasks(timeline):
        by_name.setdefault(task.name, []).append(task)
    for name, tasks in by_name.items():
        tasks.sort(key=_call_s)
        ends = list(itertools.accumulate(task.calls for task in tasks))
        median = tasks[bisect.bisect_left(ends, ends[-1] / 2)]
        final = [task for task in tasks if (task.task, task.attempt) not in retried]
        count, failed = sum(task.calls for task in final), sum(task.failed for task in final)
        if own := counted.get(task_title(name)):
            count, failed = count if has_skipped else own[1] + own[2], own[2]
        total_s, longest = sum(task.ended_s - task.began_s for task in tasks), tasks[-1]
        yield StageStats(task_title(name), count, failed, total_s, _call_s(median), _call_s(longest), longest.task)


def _users_tasks(timeline: Timeline) -> Iterator[Span]:
    return (task for machine in timeline.machines for task in machine.tasks if task.calls)


def _call_s(task: Span) -> float:
    """Return the mean duration of a task's calls."""
    return (task.ended_s - task.began_s) / (task.calls or 1)


def _advice(timeline: Timeline, breakdown: Breakdown) -> Iterator[str]:
    """Yield suggestions for making the job faster, starting with the categories that wasted the most slot time."""
    noun = timeline.noun
    rules = {
        "lost": "Fix these failures first. `tasksprint logs JOB` shows what was printed.",
        "retried": "`tasksprint dashboard` lists their errors.",
        "stopped": "They were killed or cancelled, or another attempt was faster.",
        "leftover": "Choose a number of cores that divides the slots of a machine.",
        "starting": "Import less at the top of the program, or give the job more {noun}s.",
        "transfer": "Return smaller pieces, or compute a piece in the {noun} that needs it.",
        "inputs": "Split the {noun}s that many others depend on, or start them first.",
        "outage": "A lower `--client-timeout` would notice a death sooner.",
        "deciding": "Let the scheduler start more tasks at a time.",
        "script": "The script was busy with other work, or was waiting. Submit the next calls before that.",
        "machine": "Start such a machine earlier, or change the options of these calls.",
        "coordination": "The whole cluster is idle between {noun}s. Start {noun}s before the previous ones have ended, "
        "or put more work into each.",
        "nothing": "There are too few concurrent {noun}s for these slots. Split the work into more {noun}s"
        + (", or use fewer machines." if _has_spare_machine(timeline, breakdown) else "."),
    }
    progress = JobProgress.of_job(timeline.status) if "calls" in timeline.status else None
    if progress and progress.unfinished + progress.cancelled > breakdown.slots:  # There was no lack of calls.
        rules["starting"] = "Import less at the top of the program."
        del rules["coordination"], rules["nothing"]
    costs = sorted(rules, key=lambda kind: -breakdown.seconds[kind])
    for kind in costs:
        if breakdown.part(kind) >= 0.05:
            yield f"{breakdown.part(kind):.0%} of the time: {KINDS[kind]}. {rules[kind]}".format(noun=noun)
    for reason in dict.fromkeys(wait.reason for wait in timeline.waits if wait.reason):
        yield f'The cluster gave this reason for a wait: "A call {reason}".'
    yield from _tail(timeline, breakdown)
    tasks = list(_users_tasks(timeline))
    if tasks and statistics.fmean(task.ended_s - task.began_s for task in tasks) < SHORT_S:
        mean_s = sum(stage.total_s for stage in breakdown.stages) / sum(task.calls for task in tasks)
        yield f"A {noun} takes {mean_s * 1_000:.1f} ms on average. Put more work into each."
    yield from _slow_machines(timeline)
    if breakdown.part("computing") > 0.85:
        yield (
            f"{breakdown.part('computing'):.0%} of the time was spent in {noun}s: only faster {noun}s or more machines "
            "would help."
        )


def _has_spare_machine(timeline: Timeline, breakdown: Breakdown) -> bool:
    """Return whether the other machines would have had room for all tasks at every moment."""
    tasks = list(_users_tasks(timeline))
    changes = sorted(pair for task in tasks for pair in ((task.began_s, task.cores), (task.ended_s, -task.cores)))
    peak = max(itertools.accumulate(change for _, change in changes), default=0)
    return not timeline.gaps and any(0 < peak <= breakdown.slots - slots for _, slots, _ in breakdown.machines)


def _tail(timeline: Timeline, breakdown: Breakdown) -> Iterator[str]:
    """Yield a suggestion that names the last task, if most slots were idle at the end of the job."""
    empty = 0
    for column in reversed(breakdown.columns):
        explained = ("computing", "lost", "retried", "stopped", "outage", "script", "machine")
        if sum(column[kind] for kind in explained) > sum(column.values()) / 2:
            break
        empty += 1
    last = max(_users_tasks(timeline), key=lambda task: task.ended_s, default=None)
    if TAIL <= empty / COLUMNS < 0.9 and last is not None:
        what = f"task {last.task} ({last.name})" if timeline.noun == "task" else f"a call of {task_title(last.name)}"
        yield (
            f"In the last {empty / COLUMNS * breakdown.span_s:.1f} s most slots were idle. The last to end was "
            f"{what}, which took {_call_s(last):.1f} s: start long {timeline.noun}s first."
        )


def _slow_machines(timeline: Timeline) -> Iterator[str]:
    """Yield a message for each machine on which tasks of the same name take much longer than elsewhere."""
    times: dict[str, dict[str, list[float]]] = {}
    for machine in timeline.machines:
        for task in machine.tasks:
            times.setdefault(task_title(task.name), {}).setdefault(machine.client, []).append(_call_s(task))
    for name, by_client in times.items():
        for client, own in by_client.items():
            others = [taken for other, taken_there in by_client.items() if other != client for taken in taken_there]
            if len(own) < 5 or len(others) < 5:
                continue
            ratio = statistics.median(own) / (statistics.median(others) or 1e-9)
            if ratio > SLOW:
                yield f"Client {client[:8]} takes {ratio:.1f} times as long for {name} as the others."
