"""Planted bugs in actors and streams: in the replicated state, in the node and in the caller."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tasksprint.executor.actors.chain import ActorChain
from tasksprint.executor.actors.stream import StreamFeed
from tasksprint.selftest.plant_registry import EXECUTOR, plant
from tasksprint.sim.runtime.patch import Patch
from tasksprint.view.actors import replay, saved_states
from tasksprint.view.results import result_locations
from tasksprint.worker.actors import streams
from tasksprint.worker.actors.actors import ActorNode

Method = Callable[..., Any]


@plant(
    "actor-token-ignored", "a node runs an actor's call on whichever state it has", EXECUTOR, "actors", "client sick"
)
def actor_token_ignored(patch: Patch) -> None:
    def make(run: Method) -> Method:
        def trusting(self: ActorNode, step: Any, chain: Any, durable: bool) -> Any:
            if chain and self._token and isinstance(chain[0], str) and chain[0]:
                self._token = chain[0]
            return run(self, step, chain, durable)

        return trusting

    patch.wrap(ActorNode, "run", make)


@plant("actor-not-replayed", "a step that finds its actor's object gone starts no replay", EXECUTOR, "actors")
def actor_not_replayed(patch: Patch) -> None:
    patch.set(replay, "_held_predecessors", lambda state, job, actor, task: [])


@plant("actor-state-not-copied", "a large saved state counts as safe while it has only one copy", EXECUTOR, "actors")
def actor_state_not_copied(patch: Patch) -> None:
    patch.set(saved_states, "_copy", saved_states._cut)


@plant("actor-given-up-early", "an actor fails when one copy of its state is lost", EXECUTOR, "actors", "client crash")
def actor_given_up_early(patch: Patch) -> None:
    def make(copy: Method) -> Method:
        def give_up(state: Any, job: Any, task: Any, save: Any) -> None:
            if save.is_safe and len(result_locations.holders(state, job, task)) == 1:
                save.lost_ms, job.actors[task.spec.actor].error = 1, saved_states.LOST
            copy(state, job, task, save)

        return give_up

    patch.wrap(saved_states, "_copy", make)


@plant("holders-not-awaited", "an actor fails while its state's holders reboot", EXECUTOR, "actors", "holders reboot")
def holders_not_awaited(patch: Patch) -> None:
    patch.set(saved_states, "absent_holders", lambda state, save: [])


@plant("actor-calls-reversed", "the calls after a killed one are sent again in reverse order", EXECUTOR, "actors")
def actor_calls_reversed(patch: Patch) -> None:
    patch.wrap(ActorChain, "_rewind", lambda rewind: lambda self: rewind(self)[::-1])


@plant("named-actor-rolled-back", "a later script continues a named actor from its last save", EXECUTOR, "named")
def named_actor_rolled_back(patch: Patch) -> None:
    def make(finish: Method) -> Method:
        return lambda self, row: finish(self, {**row, "last": row["saves"][-1] if row["saves"] else row["last"]})

    patch.wrap(ActorChain, "_finish_adoption", make)


@plant(
    "stream-starts-over", "a stream's new process yields its items from the start", EXECUTOR, "streams", "client crash"
)
def stream_starts_over(patch: Patch) -> None:
    def make(start: Method) -> Method:
        def from_position(self: streams.StreamNode, step: Any, durable: bool) -> None:
            start(self, step, durable)
            producer: Any = self._producer
            producer.first = producer._made = step["position"]
            producer.skipped = int(step["fingerprint"] or "0", 16)

        return from_position

    patch.wrap(streams.StreamNode, "_start", make)


@plant("stream-loses-last-items", "the items that arrive together with a stream's end are dropped", EXECUTOR, "streams")
def stream_loses_last_items(patch: Patch) -> None:
    def make(receive: Method) -> Method:
        return lambda self, items, fingerprint, ending, size: receive(
            self, items if ending is None else [], fingerprint, ending, size
        )

    patch.wrap(StreamFeed, "_receive", make)
