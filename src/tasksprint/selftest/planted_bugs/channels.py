"""Planted bugs in the coordinators' relay, and in the exchange of letters between running calls and their script."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tasksprint.executor.actors.letters import Letters
from tasksprint.executor.actors.post_office import PostOffice
from tasksprint.selftest.faults.firewall import FIREWALL
from tasksprint.selftest.plant_registry import EXECUTOR, plant
from tasksprint.sim.runtime.patch import Patch
from tasksprint.transport.relay import RelayTransport, Splice
from tasksprint.wire import letters

Method = Callable[..., Any]


@plant("relay-reorders", "a relay passes on the payloads that arrive together in reverse order", FIREWALL)
def relay_reorders(patch: Patch) -> None:
    patch.wrap(Splice, "received", lambda old: lambda self, link, payloads: old(self, link, payloads[::-1]))


@plant("relay-death-is-hang-up", "the death of a relaying coordinator looks as if the peer had hung up", FIREWALL)
def relay_death_is_hang_up(patch: Patch) -> None:
    patch.wrap(RelayTransport, "__init__", lambda old: lambda self, outer, inner, _: old(self, outer, inner, True))


@plant("letter-made-twice", "a letter that arrives again is taken for a new call", EXECUTOR, "handles", "letters cut")
def letter_made_twice(patch: Patch) -> None:
    def make(receive: Method) -> Method:
        def forgetful(self: Letters, letter: Any, reply: Any) -> Any:
            self._records.pop((letter.sender, letter.position), None)
            return receive(self, letter, reply)

        return forgetful

    patch.wrap(Letters, "receive", make)


@plant("answer-sent-once", "an answer whose request has failed is not sent again", EXECUTOR, "handles", "letters cut")
def answer_sent_once(patch: Patch) -> None:
    def make(ask: Method) -> Method:
        async def trusting(self: PostOffice, route: Any, files: Any, what: str) -> Any:
            found = await ask(self, route, files, what)
            return {} if what == letters.DELIVER else found

        return trusting

    patch.wrap(PostOffice, "_ask", make)
