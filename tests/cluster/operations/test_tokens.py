"""Tests that clients that joined with tokens work together, and that a dishonest one cannot access others' data."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import uvloop
from tests.cluster import jobs
from tests.cluster.harness import ClusterHarness, output_contents, running_cluster
from tests.waiting import TIMEOUT_S

from tasksprint.submitter.join import admission
from tasksprint.transport import Handlers, Identity, Link, connect_once
from tasksprint.wire import messages as wire
from tasksprint.wire.credentials import CLIENT, Holder, client_id
from tasksprint.wire.token import Claims, Token, make_token, write


def token(harness: ClusterHarness, name: str) -> Token:
    identity = harness.cluster.identity
    claims = Claims(name, CLIENT, int(time.time()) + 600)
    return make_token(identity.secret, identity.cluster, claims, harness.cluster.coordinators)


class DishonestClient:
    """A dishonest client that has a valid token and sends arbitrary messages."""

    def __init__(self, harness: ClusterHarness, proof: bytes) -> None:
        self._identity = Identity(proof, harness.cluster.identity.cluster, "mallory")
        self.id = client_id(Holder(proof).own().key)

    @asynccontextmanager
    async def _link(self, address: str, kind: str) -> AsyncIterator[tuple[Link, asyncio.Queue[Any]]]:
        received: asyncio.Queue[Any] = asyncio.Queue()
        decode = wire.decode_from_supplier if kind == "fetch" else wire.decode_from_coordinator

        def on_messages(_: Link, payloads: list[bytes]) -> None:
            for payload in payloads:
                received.put_nowait(decode(payload))

        handlers = Handlers(on_messages=on_messages, on_closed=lambda _, reason: received.put_nowait(reason))
        link = await connect_once(address, kind, self._identity, handlers, timeout_ms=int(TIMEOUT_S * 1_000))
        try:
            yield link, received
        finally:
            link.close()

    async def request(self, address: str, kind: str, *messages: wire.ToSupplier | wire.ToCoordinator) -> Any:
        """Send the messages on a new connection. Return the reply, or the reason if the connection is closed."""
        async with self._link(address, kind) as (link, received), asyncio.timeout(TIMEOUT_S):
            for message in messages:
                link.send(wire.encode(message))
            while isinstance(answer := await received.get(), wire.Coordinators):
                pass
            return answer


def test_a_client_with_a_token_cannot_read_jobs_that_it_does_not_work_on(tmp_path: Path) -> None:
    async def scenario() -> None:
        spec = jobs.word_count(jobs.text(tmp_path / "text", 200_000))
        async with running_cluster(tmp_path / "cluster", replicas=1, clients=0, slots=1) as harness:
            await harness.leader()  # A coordinator must be ready before the clients join.
            for name in ("client-1", "client-2"):
                harness.cluster.add_client(name, "--join", write(token(harness, name)))
            kept = await harness.start(msgspec.structs.replace(spec, keep=True))
            expected = output_contents(await harness.end(kept))
            job = await harness.start(spec)
            update = await harness.until(job, lambda update: update.state == "finishing")
            output, coordinator = update.outputs[0], harness.cluster.coordinators[0]
            victim, address = output.holders[0]

            proof, _ = await admission(token(harness, "mallory"), CLIENT)
            mallory = DishonestClient(harness, proof)
            as_victim = wire.RegisterClient(victim, 1, "127.0.0.1:1", 8, [], [])
            refused = await mallory.request(coordinator, "client", as_victim)
            assert f"this is client {mallory.id}" in refused.error
            for job_id in (job, kept):
                refused = await mallory.request(coordinator, "submit", wire.WatchJob(1, job_id, 0))
                assert "may not follow it" in refused.error
            fetch = wire.Fetch(1, job, output.task, output.attempt, output.key)
            for warrant in ([], [wire.Warrant(job, b"x" * 64)]):
                refused = await mallory.request(address, "fetch", *warrant, fetch)
                assert isinstance(refused, wire.Gone)
                assert "no coordinator has permitted mallory" in refused.reason
            answer = await mallory.request(address, "fetch", wire.GetLog(1, job, 0))
            assert isinstance(answer, str), "the connection stays open"
            assert output_contents(await harness.end(job)) == expected

    uvloop.run(asyncio.wait_for(scenario(), 2 * TIMEOUT_S))
