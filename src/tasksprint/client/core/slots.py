"""Assigns ready attempts to node processes, within the client's slots.

A slot is the right to run one node process. Jobs are served round-robin, and `claim` keeps a large task from
starving. While a job's tasks are short, up to NODE_QUEUE of them are queued on a node in advance. The next task may be
long after all. So the queued ones are recalled and handed back if the coordinators ask for them, or if a slot here has
had nothing to run for HELD_UP_MS.

An actor has a node of its own, and its steps never wait for a slot. They occupy slots only while they run.

A task that waits for its nested calls lends its slot out. It takes the slot back at once when they have ended, so for a
while more tasks may run than there are slots.

A range holds its slot for as long as its script sends calls, so it is asked to end when other attempts wait.

The task of `wire.worker_ends` needs no node. It stops those of its job that are idle, or are about to be.
"""

from collections import deque
from collections.abc import Callable
from itertools import islice

from msgspec import Struct, field

from tasksprint import limits
from tasksprint.client.core import effects, node_numbers
from tasksprint.client.core.actors import HostedActor, HostedActors
from tasksprint.client.core.claim import Claim
from tasksprint.client.core.effects import Effect, Inputs
from tasksprint.client.core.records import AttemptId, AttemptRecord, AttemptState, NodeRecord
from tasksprint.client.core.side_effects import SideEffects
from tasksprint.view.client_changes import JobInfo
from tasksprint.wire import ranges, worker_ends
from tasksprint.wire.direct_calls import STOP_PREFIX, DirectCall

# Of this many nodes that are killed as they start, one counts as a failed start, in case the program exhausts memory.
KILLED_STARTS = 4
HELD_UP_MS = 50  # Ten times the work that a node's queue is expected to hold.
# The `run` messages in a node's queue take about this much at most. A recall reaches a busy node only if it still fits
# into the pipe, which has 64 KiB.
QUEUED_BYTES = 40 * limits.KIB
FRAMING_BYTES = 300  # About what a `run` message takes without its values, and what the path of an input file takes.
WAITING_PER_SLOT = 4  # How many nodes may wait without a slot,
WAITING_MAX = limits.ZERO_CORE_ATTEMPTS_MAX // 2  # and in all, since uploads share the coordinators' limit with them.
NAMES_KEPT = 256  # The maximum size of `_JobQueue.timed`.


class _JobQueue(Struct, eq=False):
    """The ready attempts and the nodes of one job."""

    info: JobInfo
    ready: deque[AttemptRecord] = field(default_factory=deque)
    ready_without_slot: deque[AttemptRecord] = field(default_factory=deque)  # Ready attempts that need no slot.
    nodes: dict[int, NodeRecord] = {}
    run_us: int = 0  # The moving average of the run time of a task, or 0 if unknown.
    # The number of short tasks to queue on a node in advance, so that the node never waits for the client.
    sent_ahead: int = 0
    timed: set[str] = set()  # The names of the tasks that `run_us` covers. Other tasks are not queued in advance.
    killed_starts: int = 0  # The number of nodes that were killed from outside before they were ready.
    started: int = 0  # The number of nodes so far.


class Slots:
    """Starts and stops nodes, and decides which attempt each of them runs next."""

    def __init__(
        self,
        slots: int,
        effect_queue: list[Effect],
        side_effects: SideEffects,
        start_failed: Callable[[AttemptRecord, Exception], None],
    ) -> None:
        """Create the slots. If starting an attempt raises, `start_failed` is called and must end that attempt."""
        self.slots = slots
        self.memory = 0  # Bytes of memory available to all tasks together, or 0 if unknown.
        self.gpus = 0  # The number of GPUs on this machine.
        self.gpu_instances: frozenset[int] = frozenset()  # Those that are not whole. A task with several gets none.
        self.needs_scheduling = False  # Whether something has changed that may allow an attempt to start.
        self._effects = effect_queue
        self._side_effects = side_effects
        self._start_failed = start_failed
        self._busy = 0  # The number of slots in use.
        self._now_ms = 0  # The time of the latest call to `schedule`.
        self._arrived: list[AttemptRecord] = []  # The attempts that became ready since the latest call to `schedule`.
        self._recall_ms: int | None = None  # When to recall the nodes' queues, if a slot is idle beside them.
        self._next_node = 0
        self._nodes: dict[int, NodeRecord] = {}
        self._jobs: dict[int, _JobQueue] = {}
        self._turn: deque[int] = deque()  # Job numbers in round-robin order.
        self._actors = HostedActors()
        self._claim = Claim()
        self._ending: list[AttemptRecord] = []  # The ready attempts that end the workers of their jobs.

    # --- Jobs and attempts ---

    def begin_job(self, info: JobInfo) -> None:
        self._jobs[info.job] = _JobQueue(info)
        self._turn.append(info.job)
        self.host_actors(info)

    def host_actors(self, info: JobInfo) -> None:
        """Record which of the job's actors this client hosts. The nodes of its other actors are stopped."""
        self._actors.host(info.job, info.actors)
        self.needs_scheduling = True

    def expect_step(self, attempt: AttemptRecord) -> None:
        """Record a new attempt of an actor's step, so that no later step overtakes it while it waits for its inputs."""
        actor, name = self._actors.of(attempt), attempt.assign.name
        actor.add(attempt)
        call = name.removeprefix(STOP_PREFIX)
        if actor.node is not None and call != name and call.isdecimal():
            self._effects.append(effects.CancelRun(actor.node.number, actor.job, int(call), 0, False))

    def admit_direct(self, job: int, request: DirectCall) -> int:
        """Return the number of the node that may run an actor's direct call now, or 0."""
        node = self._actors.admit(job, request)
        return 0 if node is None else node.number

    def cores_of(self, node: int) -> int:
        return self._nodes[node].cores if node in self._nodes else 0

    def end_job(self, job: int) -> None:
        """Stop the job's nodes. All its attempts must have ended already."""
        for node in (*self._jobs.pop(job).nodes.values(), *self._actors.end_job(job)):
            self._stop_node(node)
        self._effects.append(effects.HurryWorkers(job))
        self._turn.remove(job)
        self.needs_scheduling = True

    def add(self, attempt: AttemptRecord) -> None:
        """Queue an attempt whose inputs have all arrived."""
        self._arrived.append(attempt)
        attempt.state = AttemptState.READY
        if attempt.assign.actor:
            self._actors.changed(self._actors.of(attempt))
        elif _ends_workers(attempt):
            self._ending.append(attempt)
        else:
            self._queue(attempt).append(attempt)
        self.needs_scheduling = True

    def remove(self, attempt: AttemptRecord, *, at_once: bool) -> None:
        """Remove the attempt from its queue, or cancel it at its node if it was already sent."""
        if attempt.assign.actor:
            self._actors.remove(attempt)
            self.needs_scheduling = True
        if _ends_workers(attempt):
            self._ending = [each for each in self._ending if each is not attempt]
            self._effects.append(effects.HurryWorkers(attempt.assign.job))
        elif attempt.state is AttemptState.READY and not attempt.assign.actor:
            self._queue(attempt).remove(attempt)
            self.needs_scheduling |= attempt is self._claim.holder
        elif attempt.state is AttemptState.SENT:
            node = self._nodes.get(attempt.node)
            if node is not None and attempt.id in node.sent:
                node.closing = len(node.sent) == 1
                self._effects.append(effects.CancelRun(node.number, *attempt.id, at_once))

    def recall(self, attempt: AttemptRecord, *, needs_answer: bool = False) -> None:
        """Try to take back an attempt that was sent to a node."""
        attempt.is_recalled = True
        may_repeat = not attempt.assign.side_effects
        self._effects.append(effects.RecallRun(attempt.node, *attempt.id, may_repeat, needs_answer))

    def lend(self, attempt: AttemptRecord) -> bool:
        """Free the slots of a running attempt, unless too many wait or other tasks of its job lack a slot already."""
        node, job = self._nodes.get(attempt.node), self._jobs[attempt.assign.job]
        if node is None or node.actor or not node.taken or len(self.waiting()) >= self._waiting_max():
            return False
        if self._busy + len(job.ready) + sum(len(_queued(each)) for each in job.nodes.values()) > self.slots:
            return False
        self._release(node)
        node.waits = self.needs_scheduling = True
        for queued in _queued(node):
            self.recall(queued)
        return True

    def take_back(self, attempt: AttemptRecord) -> bool:
        node = self._nodes.get(attempt.node)
        if node is None or not node.waits:
            return False
        node.waits, node.taken = False, node.cores
        self._busy += node.taken
        return True

    def waiting(self) -> list[AttemptId]:
        return [next(iter(node.sent)) for node in self._nodes.values() if node.waits and node.sent]

    def _waiting_max(self) -> int:
        return min(WAITING_PER_SLOT * self.slots, WAITING_MAX)

    def made(self, attempt: AttemptRecord, run_us: int) -> None:
        """Record the run time of a task, and update how many of the job's tasks are queued on a node in advance."""
        job = self._jobs[attempt.assign.job]
        if len(job.timed) == NAMES_KEPT:
            job.timed.clear()
        job.timed.add(attempt.assign.name)
        mean = job.run_us or run_us
        job.run_us = (7 * mean + run_us) // 8 or 1
        job.sent_ahead = min(limits.NODE_QUEUE - 1, limits.WINDOW_WORK_MS * 100 // job.run_us)

    @property
    def are_idle(self) -> bool:
        return not self._busy

    def can_share_reports(self, job: int) -> bool:
        """Return whether the job's tasks are so short that each slot finishes several within REPORT_MS."""
        return 0 < 2 * self._jobs[job].run_us <= limits.REPORT_MS * 1_000

    def queued_short_tasks(self, job: int) -> int:
        """Return the number of the job's tasks that wait for a node, or 0 if its tasks are not short."""
        known = self._jobs[job]
        return len(known.ready) if known.sent_ahead else 0

    def without_node(self) -> list[int]:
        """Return the jobs whose tasks are waiting for the job's first node to start, rather than for a free slot."""
        return [
            number
            for number, job in self._jobs.items()
            if (job.ready_without_slot or (job.ready and (job.nodes or self._busy < self.slots)))
            and not any(node.ready for node in job.nodes.values())
        ]

    def _queue(self, attempt: AttemptRecord) -> deque[AttemptRecord]:
        job = self._jobs[attempt.assign.job]
        return job.ready if attempt.assign.cores else job.ready_without_slot

    # --- Events from nodes ---

    def node_ready(self, number: int) -> None:
        node = self._nodes.get(number)
        if node is not None:
            node.ready = node.began = True
            self.needs_scheduling = True

    def free(self, number: int, attempt_id: AttemptId) -> None:
        """Record that the node has finished with the attempt, and release its slots if it has no other tasks."""
        node = self._nodes.get(number)
        if node is None or node.sent.pop(attempt_id, None) is None:
            return
        if not node.sent:
            node.closing = node.waits = False
            self._release(node)
        self.needs_scheduling = True

    def node_refused(self, number: int, attempt_id: AttemptId) -> None:
        """Requeue an attempt that its node refused because the node is exiting. `node_gone` follows."""
        node = self._nodes.get(number)
        if node is None:
            return
        node.ready, node.closing = False, True
        attempt = node.sent.pop(attempt_id, None)
        if attempt is not None:
            self._requeue(attempt)

    def node_killed_at_start(self, number: int) -> None:
        """Record that a node was killed from outside before it was ready, which normally fails no attempt."""
        node = self._nodes.get(number)
        if node is not None:
            job = self._jobs[node.job]
            job.killed_starts += 1
            node.began = job.killed_starts % KILLED_STARTS != 0

    def node_gone(self, number: int) -> AttemptRecord | None:
        """Remove a node that has exited, and requeue the attempts that were sent to it.

        If the node never became ready, return one of the job's waiting attempts, which the caller must report as
        failed. Each failed node start thus fails one attempt, and the coordinators decide whether the task or the
        machine is at fault.
        """
        self.needs_scheduling = True
        node = self._nodes.pop(number, None)
        if node is None:
            return None
        self._release(node)
        for attempt in reversed(node.sent.values()):
            self._requeue(attempt)
        if node.actor:
            step = self._actors.node_gone(node)
            return None if node.began else step
        job = self._jobs[node.job]
        del job.nodes[number]
        waiting = job.ready or job.ready_without_slot
        return waiting[0] if waiting and not node.began else None

    def _requeue(self, attempt: AttemptRecord) -> None:
        if attempt.state is AttemptState.SENT:
            attempt.state, attempt.node, attempt.is_recalled = AttemptState.READY, 0, False
            if not attempt.assign.actor:
                self._queue(attempt).appendleft(attempt)
            self.needs_scheduling = True

    def _release(self, node: NodeRecord) -> None:
        self._busy -= node.taken
        node.taken = 0

    # --- Scheduling ---

    def schedule(self, now_ms: int) -> None:
        """Send ready attempts to nodes, serving the jobs round-robin."""
        self.needs_scheduling = False
        self._now_ms = now_ms
        for attempt in self._arrived:
            attempt.waited_ms, attempt.since_ms = now_ms - attempt.since_ms, now_ms
        self._arrived.clear()
        for actor in self._actors.active():
            self._schedule_actor(actor)
        if self._ending:
            self._ending = [attempt for attempt in self._ending if not self._stop_workers(attempt)]
        idle_turns = 0
        while idle_turns < len(self._turn):
            job = self._jobs[self._turn[0]]
            try:
                progressed = self._schedule_one(job, lambda attempt: self._may_begin(attempt, now_ms))
            except Exception as error:
                if not job.ready and not job.ready_without_slot:
                    raise
                # Fail only this attempt, so that the next one can start.
                self._start_failed((job.ready or job.ready_without_slot)[0], error)
                progressed = True
            if progressed:
                idle_turns = 0
            else:
                idle_turns += 1
            self._turn.rotate(-1)
        if any(job.ready for job in self._jobs.values()) and any(map(_has_range, self._nodes.values())):
            self._effects.append(effects.SlotsWanted())
        if not self._has_idle_slot() or not any(map(_queued, self._nodes.values())):
            self._recall_ms = None
        elif self._recall_ms is None:
            self._recall_ms = now_ms + HELD_UP_MS

    def lacking(self, job: int) -> tuple[int, int]:
        """Return how many more slots the waiting attempts of a job need, and those of all. Its ranges do not count."""
        needed = {
            number: sum(
                self._shape(attempt)[0]
                for attempt in islice(each.ready, 2 * self.slots)
                if number != job or not is_new_range(attempt)
            )
            for number, each in self._jobs.items()
        }
        free = self.slots - self._busy
        return needed.get(job, 0) - free, sum(needed.values()) - free

    def _stop_workers(self, attempt: AttemptRecord) -> bool:
        """Stop the job's idle nodes. Start the attempt and return True, unless others are about to be idle."""
        job, with_actors = attempt.assign.job, attempt.assign.args == worker_ends.OF_ALL
        nodes = [it for it in self._nodes.values() if it.job == job and it.has_run]
        nodes = [it for it in nodes if not it.actor or self._actors.may_end(it, even_if_hosted=with_actors)]
        for node in nodes:
            if node.ready and not node.sent:
                if node.actor:
                    self._actors.node_gone(node)
                else:
                    del self._jobs[job].nodes[node.number]
                self._stop_node(node)
        if any(node.sent and all(map(_is_brief, node.sent.values())) for node in nodes):
            return False
        attempt.state = AttemptState.SENT
        self._effects.append(effects.AwaitWorkers(*attempt.id))
        return True

    def _has_idle_slot(self) -> bool:
        """Return whether a slot is neither in use, nor meant for a node that is starting."""
        if self._busy >= self.slots:
            return False
        return self._busy + sum(node.cores for node in self._nodes.values() if not node.ready) < self.slots

    def next_wake(self) -> int | None:
        return min((each for each in (self._recall_ms, self._claim.until_ms) if each is not None), default=None)

    def advance(self, now_ms: int) -> None:
        """Recall the tasks that are held up in the queues of nodes, and stop treating their jobs' tasks as short."""
        self.needs_scheduling |= self._claim.lapses(now_ms)
        if self._recall_ms is not None and self._recall_ms <= now_ms:
            self._recall_ms = None
            for node in self._nodes.values():
                for attempt in _queued(node):
                    self._jobs[node.job].timed.discard(attempt.assign.name)
                    self.recall(attempt)

    def _schedule_actor(self, actor: HostedActor) -> None:
        """Send the actor's next step to its node, or start or stop that node."""
        node, step = actor.node, actor.next_step()
        if not actor.steps:
            if (unwanted := self._actors.settle(actor)) is not None:
                self._stop_node(unwanted)
        elif step is None:
            return
        elif node is None:
            if (devices := self._free_gpus(self._shape(step)[1])) is not None:
                cores = min(step.assign.cores, self.slots)
                actor.node = self._start_node(self._jobs[actor.job], cores, devices, actor.number)
        elif node.ready and not node.sent and self._side_effects.may_begin(step, self._now_ms):
            try:
                self._send(node, deque([step]))
            except Exception as error:
                self._start_failed(step, error)

    def _may_begin(self, attempt: AttemptRecord, now_ms: int) -> bool:
        return self._side_effects.may_begin(attempt, now_ms) and self._has_memory(attempt)

    def _is_claimed(self, attempt: AttemptRecord) -> bool:
        """Return whether the attempt would take something that one of another job has claimed."""
        holder = self._claim.holder
        if holder is None or holder.assign.job == attempt.assign.job:
            return False
        wanted, claimed, cores = attempt.assign, holder.assign, self._shape(holder)[0]
        lacks_cores = cores > 1 and self._busy + self._shape(attempt)[0] + cores > self.slots
        return lacks_cores or bool((wanted.memory and claimed.memory) or (wanted.gpus and claimed.gpus))

    def _has_memory(self, attempt: AttemptRecord) -> bool:
        """Return whether enough memory is free for the attempt.

        If no running task has reserved any memory, the attempt may start however much it needs.
        """
        needed = attempt.assign.memory
        if not needed or not self.memory:
            return True
        taken = [other.assign.memory for node in self._nodes.values() for other in node.sent.values()]
        return not any(taken) or sum(taken) + needed <= self.memory

    def _schedule_one(self, job: _JobQueue, may_begin: Callable[[AttemptRecord], bool]) -> bool:
        """Send an attempt of the job to a node, or start a node. Return False if there is no work or no capacity."""
        if job.ready_without_slot and may_begin(job.ready_without_slot[0]):
            nodes = [n for n in job.nodes.values() if not n.cores]
            node = next((n for n in nodes if n.ready and not n.sent), None)
            if node is not None:
                self._send(node, job.ready_without_slot)
                return True
            starting = sum(1 for n in nodes if not n.ready)
            if starting < len(job.ready_without_slot):
                self._start_node(job, cores=0)
        if not job.ready or self._is_claimed(job.ready[0]) or not may_begin(job.ready[0]):
            return False
        cores, gpus = self._shape(job.ready[0])
        nodes = [n for n in job.nodes.values() if n.cores == cores and len(n.gpus) == gpus and not n.waits]
        node = next((n for n in nodes if n.ready and not n.sent), None)
        if node is not None and self._busy + cores <= self.slots:
            self._send(node, job.ready)
            if others := [each.ready[0] for each in self._jobs.values() if each.ready and each is not job]:
                self._claim.overtake(others, self.slots, self._now_ms)
            return True
        starting = sum(1 for n in nodes if not n.ready)
        wanted = min(len(job.ready), (self.slots - self._busy) // cores)
        may_start = node is None and starting < wanted and len(nodes) < self.slots // cores
        if may_start and (devices := self._free_gpus(gpus)) is not None:
            self._trim_idle_nodes(job, cores)
            self._start_node(job, cores, devices)
            return True  # Start further nodes right away instead of waiting for this one to become ready.
        return self._queue_ahead(job, nodes, may_begin)

    def _queue_ahead(self, job: _JobQueue, nodes: list[NodeRecord], may_begin: Callable[[AttemptRecord], bool]) -> bool:
        """Queue short tasks on the least loaded node, and return whether any were sent.

        That node gets at most an equal share of the job's tasks, so that some remain for the nodes that are still
        starting.
        """
        if not job.sent_ahead or (len(self._jobs) > 1 and any(j.ready for j in self._jobs.values() if j is not job)):
            return False
        best = min((n for n in nodes if n.ready and _accepts_more_tasks(n)), key=lambda n: len(n.sent), default=None)
        if best is None:
            return False
        total = len(job.ready) + sum(len(n.sent) for n in nodes)
        share = min(-(-total // len(nodes)) - len(best.sent), len(job.ready))
        gpus, sent = job.ready[0].assign.gpus, 0
        if gpus and self._actors.any_without_node():  # Let a node become idle, so that the actor can take its GPUs.
            return False
        while sent < share and len(best.sent) <= job.sent_ahead and may_begin(job.ready[0]):
            assign = job.ready[0].assign
            if assign.cores != 1 or assign.memory or assign.gpus != gpus or assign.name not in job.timed:
                break
            if assign.args == ranges.ARGUMENTS or not _fits_queue(job.ready[0], len(best.sent)):
                break
            self._send(best, job.ready)
            sent += 1
        return sent > 0

    def _trim_idle_nodes(self, job: _JobQueue, cores: int) -> None:
        """Stop one of the job's idle nodes whose core count is not `cores`, if the job has too many such nodes.

        A node only runs tasks of one core count. Without this limit, a job whose tasks use many different core counts
        would accumulate idle nodes.
        """
        others = [n for n in job.nodes.values() if n.cores and n.cores != cores]
        idle = next((n for n in others if n.ready and not n.sent), None)
        if idle is not None and len(others) >= self.slots:
            self._stop_node(job.nodes.pop(idle.number))

    def _free_gpus(self, count: int) -> tuple[int, ...] | None:
        """Return `count` free GPUs, stopping idle nodes if necessary, or None if too many GPUs are busy."""
        if not count:
            return ()
        usable = {*range(self.gpus)} - (self.gpu_instances if count > 1 else set())
        holders = [node for node in self._nodes.values() if usable.intersection(node.gpus)]
        free = list(usable.difference(each for node in holders for each in node.gpus))
        idle = [node for node in holders if node.ready and not (node.sent or node.actor or self._is_awaited(node))]
        if len(free) + sum(len(node.gpus) for node in idle) < count:
            return None
        while len(free) < count:
            node = idle.pop()
            self._stop_node(self._jobs[node.job].nodes.pop(node.number))
            free += node.gpus
        # Instances come first, which leaves the whole GPUs to the tasks that need them.
        return tuple(sorted(free, key=lambda each: (each not in self.gpu_instances, each))[:count])

    def _is_awaited(self, node: NodeRecord) -> bool:
        """Return whether the node was started for its job's next task, and has not run any yet.

        Two jobs would otherwise stop each other's new nodes for ever.
        """
        waiting = self._jobs[node.job].ready
        return not node.has_run and bool(waiting) and self._shape(waiting[0]) == (node.cores, len(node.gpus))

    def _shape(self, attempt: AttemptRecord) -> tuple[int, int]:
        """Return the cores and the GPUs of a node that can run the attempt."""
        gpus = attempt.assign.gpus and min(attempt.assign.gpus, self.gpus, max(1, self.gpus - len(self.gpu_instances)))
        return max(1, min(attempt.assign.cores, self.slots)), gpus

    def _start_node(self, job: _JobQueue, cores: int, gpus: tuple[int, ...] = (), actor: int = 0) -> NodeRecord:
        self._next_node += 1
        node = self._nodes[self._next_node] = NodeRecord(self._next_node, job.info.job, cores, gpus=gpus, actor=actor)
        if not actor:
            job.nodes[node.number] = node
        serial = node_numbers.serial(job.info.machine or 1, job.started)
        job.started += 1
        self._effects.append(effects.StartNode(node.number, job.info, cores, gpus, serial))
        return node

    def _stop_node(self, node: NodeRecord) -> None:
        self._release(node)
        del self._nodes[node.number]
        self._effects.append(effects.StopNode(node.number))

    def _send(self, node: NodeRecord, queue: deque[AttemptRecord]) -> None:
        """Send the first attempt in the queue to the node. Code that can raise runs before any state is changed."""
        attempt = queue[0]
        inputs = Inputs(attempt.prerequisites, attempt.inputs) if attempt.prerequisites else ()
        queue.popleft()
        attempt.state, attempt.node = AttemptState.SENT, node.number
        assign = attempt.assign
        if not node.sent:
            node.taken, node.has_run = node.cores, True
            self._busy += node.taken
        node.sent[attempt.id] = attempt
        self._side_effects.sent(attempt)
        times = (attempt.waited_ms, self._now_ms - attempt.since_ms)
        self._effects.append(effects.Run(node.number, assign, inputs, attempt.checkpoint, *times))


def _ends_workers(attempt: AttemptRecord) -> bool:
    return not attempt.assign.actor and worker_ends.is_task(attempt.assign.name, attempt.assign.args)


def is_new_range(attempt: AttemptRecord) -> bool:
    """Return whether the attempt is a range that is going to take calls."""
    return attempt.assign.args == ranges.ARGUMENTS and attempt.assign.attempt == 1 and not attempt.has_opened


def _has_range(node: NodeRecord) -> bool:
    return bool(node.sent) and next(iter(node.sent.values())).assign.args == ranges.ARGUMENTS


def _is_brief(attempt: AttemptRecord) -> bool:
    """Return whether an attempt that a node has is cancelled."""
    return attempt.state is AttemptState.OVER


def _queued(node: NodeRecord) -> list[AttemptRecord]:
    """Return the live attempts behind the one that the node is running, except those that are recalled already."""
    return [it for it in islice(node.sent.values(), 1, None) if it.state is AttemptState.SENT and not it.is_recalled]


def _fits_queue(attempt: AttemptRecord, count: int) -> bool:
    """Return whether `count` messages as long as this attempt's stay within QUEUED_BYTES."""
    left = QUEUED_BYTES // count - FRAMING_BYTES - len(attempt.assign.args)
    for each in attempt.inputs.values():
        left -= FRAMING_BYTES if each.piece.is_file else each.piece.size + FRAMING_BYTES // 10
        if left < 0:
            break
    return left >= 0


def _accepts_more_tasks(node: NodeRecord) -> bool:
    """Return whether another task may be queued on this node.

    No task may be queued behind a task that has a memory limit, because the queued task would start before that limit
    is lifted. Nor may one be queued behind a range, whose calls come later.
    """
    if node.closing or not node.sent or _has_range(node) or next(reversed(node.sent.values())).is_recalled:
        return False
    # Checking the first task is enough, because `_queue_ahead` never queues a task that has a memory limit.
    return not next(iter(node.sent.values())).assign.memory
