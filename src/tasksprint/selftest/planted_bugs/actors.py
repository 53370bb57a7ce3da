"""Planted bugs in actors and streams: in the replicated state, in the node and in the caller."""

from collections.abc import Callable
from typing import Any

from tasksprint.executor.actors.adoption import Adoption
from tasksprint.executor.actors.direct_calls import DirectCalls
from tasksprint.executor.actors.step_ends import StepEnds
from tasksprint.executor.actors.stream import StreamFeed
from tasksprint.selftest.plant_registry import EXECUTOR, plant
from tasksprint.sim.runtime.patch import Patch
from tasksprint.view.actors import replay, saved_states
from tasksprint.view.results import result_locations
from tasksprint.worker.actors import streams
from tasksprint.worker.actors.actors import ActorNode

Method = Callable[..., Any]


@plant(EXECUTOR, "actors", "client sick")
def actor_token_ignored(patch: Patch) -> None:
    """A node runs an actor's call on whichever state it has."""

    @patch.around(ActorNode, "run")
    def trusting(run: Method, self: ActorNode, step: Any, chain: Any, durable: bool) -> Any:
        if chain and self._token and isinstance(chain[0], str) and chain[0]:
            self._token = chain[0]
        return run(self, step, chain, durable)


@plant(EXECUTOR, "actors")
def actor_not_replayed(patch: Patch) -> None:
    """A step that finds its actor's object gone starts no replay."""
    patch.set(replay, "_held_predecessors", lambda state, job, actor, task: [])


@plant(EXECUTOR, "actors", "client crash")
def unsaved_actor_replayed(patch: Patch) -> None:
    """An actor that cannot be saved repeats the calls that it has answered."""
    patch.set(replay, "is_refused", lambda actor, task: False)


@plant(EXECUTOR, "actors")
def actor_state_not_copied(patch: Patch) -> None:
    """A large saved state counts as safe while it has only one copy."""
    patch.set(saved_states, "_copy", saved_states._cut)


@plant(EXECUTOR, "actors", "client crash")
def actor_given_up_early(patch: Patch) -> None:
    """An actor fails when one copy of its state is lost."""

    @patch.around(saved_states, "_copy")
    def give_up(copy: Method, state: Any, job: Any, task: Any, save: Any) -> None:
        if save.is_safe and len(result_locations.holders(state, job, task)) == 1:
            save.lost_ms, job.actors[task.spec.actor].error = 1, saved_states.LOST
        copy(state, job, task, save)


@plant(EXECUTOR, "actors", "holders reboot")
def holders_not_awaited(patch: Patch) -> None:
    """An actor fails while its state's holders reboot."""
    patch.set(saved_states, "absent_holders", lambda state, save: [])


@plant(EXECUTOR, "actors")
def actor_calls_reversed(patch: Patch) -> None:
    """The calls after a killed one are sent again in reverse order."""
    patch.wrap(StepEnds, "_rewind", lambda rewind: lambda self: rewind(self)[::-1])


@plant(EXECUTOR, "awaited", "client crash")
def direct_state_not_kept(patch: Patch) -> None:
    """The script keeps only the first state of a run of direct calls, and relies on the node for the later ones."""

    @patch.around(DirectCalls, "_receive")
    def forgetful(receive: Method, self: DirectCalls, *arguments: Any) -> None:
        first = self._state
        receive(self, *arguments)
        self._state = self._state and (first or self._state)


@plant(EXECUTOR, "awaited")
def direct_call_made_twice(patch: Patch) -> None:
    """A step runs its call on the object that the same call has already changed as a direct one."""

    def repeating(self: ActorNode, step: Any, token: str) -> None:
        if self._direct is not None and (self._direct.before, self._direct.after) == (token, self._token):
            self._token = token

    patch.set(ActorNode, "_adopt", repeating)


@plant(EXECUTOR, "named")
def named_actor_rolled_back(patch: Patch) -> None:
    """A later script continues a named actor from its last save."""

    def make(finish: Method) -> Method:
        return lambda self, row, target: finish(self, {**row, "last": (row["saves"] or [row["last"]])[-1]}, target)

    patch.wrap(Adoption, "finish", make)


@plant(EXECUTOR, "streams", "client crash")
def stream_starts_over(patch: Patch) -> None:
    """A stream's new process yields its items from the start."""

    @patch.around(streams.StreamNode, "_start")
    def from_position(start: Method, self: streams.StreamNode, step: Any, durable: bool) -> None:
        start(self, step, durable)
        producer: Any = self._producer
        producer.first = producer._made = step["position"]
        producer.skipped = int(step["fingerprint"] or "0", 16)


@plant(EXECUTOR, "streams")
def stream_loses_last_items(patch: Patch) -> None:
    """The items that arrive together with a stream's end are dropped."""

    def make(receive: Method) -> Method:
        return lambda self, items, fingerprint, ending, size: receive(
            self, items if ending is None else [], fingerprint, ending, size
        )

    patch.wrap(StreamFeed, "_receive", make)
