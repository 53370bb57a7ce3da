"""The actors that this client hosts: for each, its node and its assigned steps (see `tasksprint.view.actors`).

An actor runs one step at a time, always the one with the lowest task number. `slots` starts the nodes and sends the
steps.
"""

from collections.abc import Collection

from msgspec import Struct

from tasksprint.client.core.records import AttemptId, AttemptRecord, AttemptState, NodeRecord
from tasksprint.wire.direct_calls import DirectCall


class HostedActor(Struct, eq=False):
    """An actor that has a node or steps on this client."""

    job: int
    number: int
    node: NodeRecord | None = None
    steps: dict[AttemptId, AttemptRecord] = {}  # The live attempts, in any state.
    last_step: int = 0  # The highest task number that has been assigned.
    has_limits: bool = False  # Whether a step has had an option that the client enforces.
    last_serial: int = 0  # That of the latest direct call.

    def add(self, attempt: AttemptRecord) -> None:
        assign, self.steps[attempt.id] = attempt.assign, attempt
        self.last_step = max(self.last_step, assign.task)
        self.has_limits |= bool(assign.memory or assign.timeout_ms or assign.side_effects)

    def next_step(self) -> AttemptRecord | None:
        """Return the first step if it can be sent to the node, or else None."""
        first = self.steps[min(self.steps)] if self.steps else None
        return first if first is not None and first.state is AttemptState.READY else None


class HostedActors:
    """The actors of all jobs on this client."""

    def __init__(self) -> None:
        self._actors: dict[tuple[int, int], HostedActor] = {}  # By job and actor number.
        self._hosted: dict[int, frozenset[int]] = {}  # For each job, the actors that the coordinators have placed here.
        self._active: dict[HostedActor, None] = {}  # The actors that have steps, or whose node may have to be stopped.

    def host(self, job: int, numbers: Collection[int]) -> None:
        """Replace the list of the job's actors that belong on this client."""
        for number in sorted(self._hosted.get(job, frozenset()).difference(numbers)):
            if (job, number) in self._actors:
                self.changed(self._actors[job, number])
        self._hosted[job] = frozenset(numbers)

    def end_job(self, job: int) -> list[NodeRecord]:
        """Forget the job's actors, and return their nodes."""
        del self._hosted[job]
        ended = [self._actors.pop(key) for key, actor in list(self._actors.items()) if actor.job == job]
        for actor in ended:
            self._active.pop(actor, None)
        return [actor.node for actor in ended if actor.node is not None]

    def may_end(self, node: NodeRecord, *, even_if_hosted: bool) -> bool:
        """Return whether an actor's node is needed for no step."""
        is_wanted = node.actor in self._hosted[node.job] and not even_if_hosted
        return not (is_wanted or self._actors[node.job, node.actor].steps)

    def of(self, attempt: AttemptRecord) -> HostedActor:
        """Return the actor that the attempt is a step of, creating its record if necessary."""
        key = (attempt.assign.job, attempt.assign.actor)
        if key not in self._actors:
            self._actors[key] = HostedActor(*key)
        return self._actors[key]

    def admit(self, job: int, request: DirectCall) -> NodeRecord | None:
        """Return the node for a direct call, or None if the actor is not idle here, or the request is outdated."""
        actor = self._actors.get((job, request.actor))
        if actor is None or actor.steps or actor.has_limits:
            return None
        if actor.last_step > request.task or actor.last_serial >= request.serial:
            return None
        actor.last_serial = request.serial
        return actor.node

    def remove(self, attempt: AttemptRecord) -> None:
        actor = self.of(attempt)
        actor.steps.pop(attempt.id, None)
        self.changed(actor)

    def changed(self, actor: HostedActor) -> None:
        self._active[actor] = None

    def active(self) -> list[HostedActor]:
        return list(self._active)

    def any_without_node(self) -> bool:
        return any(actor.node is None and actor.next_step() is not None for actor in self._active)

    def settle(self, actor: HostedActor) -> NodeRecord | None:
        """Handle an actor without steps. If it no longer belongs here, forget it and return its node, if it has one."""
        del self._active[actor]
        if actor.number in self._hosted[actor.job] and actor.node is not None:
            return None
        del self._actors[actor.job, actor.number]
        return actor.node

    def node_gone(self, node: NodeRecord) -> AttemptRecord | None:
        """Record that an actor's node has exited. Return the step that is waiting for it, if any."""
        actor = self._actors[node.job, node.actor]
        actor.node = None
        self.changed(actor)
        return actor.next_step()
