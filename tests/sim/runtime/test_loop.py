"""Tests that the virtual event loop runs ordinary asyncio code and real connections in virtual time."""

import asyncio

import pytest

from tasksprint.limits import DIAL_AGAIN_MS
from tasksprint.sim.runtime.loop import LoopClock, VirtualLoop
from tasksprint.sim.runtime.network import Network
from tasksprint.sim.runtime.sockets import Sockets
from tasksprint.sim.runtime.world import MS_US, SECOND_US, World
from tasksprint.transport import Dialer, Handlers, Identity, Link, Server

IDENTITY = Identity(b"a secret of the cluster", "test", "somebody")


class Machines:
    """Two simulated processes on a network, and the messages that the server has received."""

    def __init__(self, seed: int = 1) -> None:
        self.world = World(seed)
        self.network = Network(self.world)
        self.received: list[list[bytes]] = []
        self.downs: list[str] = []
        self.loops = [self.process(name) for name in ("left", "right")]

    def process(self, name: str) -> VirtualLoop:
        return VirtualLoop(self.world, LoopClock(), Sockets(self.network, name))

    def serve(self) -> None:
        handlers = Handlers(on_messages=lambda link, payloads: self.received.append(payloads))
        self.server = Server(IDENTITY, {"peer": handlers})
        self.loops[1].create_task(self.server.listen("right", 7000))

    def dial(self) -> None:
        handlers = Handlers(on_messages=lambda link, payloads: None)
        self.dialer = Dialer("right:7000", "peer", IDENTITY, handlers, lambda reason, final: self.downs.append(reason))
        self.dialer.start()

    def connect(self) -> Link:
        self.loops[1].run(self.serve)
        self.world.run(self.world.now_us + 10 * MS_US)
        self.loops[0].run(self.dial)
        self.world.run(self.world.now_us + 50 * MS_US)
        assert self.dialer.link is not None, self.downs
        return self.dialer.link

    def transmit(self, *payloads: bytes) -> None:
        for payload in payloads:
            self.loops[0].run(self.dialer.link.send, payload)

    def later(self, ms: int) -> None:
        self.world.run(self.world.now_us + ms * MS_US)


@pytest.fixture(autouse=True)
def _no_loop_of_pytest():
    yield
    asyncio._set_running_loop(None)


def test_sleeping_takes_no_real_time():
    world = World(1)
    loop = VirtualLoop(world, LoopClock(5_000_000))
    woken = []

    async def sleeper():
        await asyncio.sleep(3_600)
        try:
            async with asyncio.timeout(2):
                await loop.create_future()
        except TimeoutError:
            woken.append(loop.time())

    loop.run(loop.create_task, sleeper())
    world.run(4_000 * SECOND_US)
    assert woken == [pytest.approx(3_607, abs=0.001)]


@pytest.mark.parametrize("is_killed", [True, False])
def test_an_uncaught_error_fails_the_run_only_if_its_process_is_alive(is_killed):
    world = World(1)
    loop = VirtualLoop(world, LoopClock())
    future = loop.create_future()
    future.set_exception(ConnectionRefusedError)
    if is_killed:
        loop.kill()
    del future  # asyncio reports the unretrieved exception to the loop.
    assert isinstance(world.error, ConnectionRefusedError) is not is_killed


def test_real_connections_work_over_virtual_sockets():
    machines = Machines()
    machines.connect()
    machines.transmit(b"one", b"two")
    machines.later(5)
    assert [payload for read in machines.received for payload in read] == [b"one", b"two"]


def test_messages_sent_during_a_pause_are_delivered_together_on_resume():
    machines = Machines()
    machines.connect()
    machines.loops[1].pause()
    machines.transmit(b"one")
    machines.later(20)
    machines.transmit(b"two")
    machines.later(20)
    assert machines.received == []
    machines.loops[1].resume()
    machines.later(5)
    assert machines.received == [[b"one", b"two"]]


def test_a_restored_link_stays_silent_until_the_next_retransmission():
    machines = Machines()
    machines.connect()
    machines.network.cut("left", "right")
    machines.transmit(b"one")
    machines.later(3_500)  # Retransmissions occur after 0.2, 0.6, 1.4, 3.0 and 6.2 s.
    machines.network.restore("left", "right")
    machines.later(2_000)
    assert machines.received == []
    machines.later(1_000)
    assert machines.received == [[b"one"]]


def test_a_killed_process_closes_its_connections_and_its_peer_reconnects():
    machines = Machines()
    machines.connect()
    loop = machines.loops[1]
    loop.kill()
    loop.sockets.die()
    machines.later(100)
    assert any("broke" in reason for reason in machines.downs)
    assert any("connection refused" in reason for reason in machines.downs)
    machines.loops[1] = machines.process("right")
    machines.loops[1].run(machines.serve)
    machines.later(1_000)
    assert machines.dialer.link is not None


def test_a_power_failure_is_noticed_only_when_the_machine_is_back():
    machines = Machines()
    link = machines.connect()
    machines.loops[1].kill()
    machines.loops[1].sockets.vanish()
    machines.network.down.add("right")
    machines.transmit(b"one")
    machines.later(5_000)
    assert link.up
    machines.network.down.clear()
    machines.later(5_000)
    assert not link.up


def test_a_reader_that_stops_reading_causes_backpressure():
    machines = Machines()
    link = machines.connect()
    machines.loops[1].pause()
    for _ in range(9):
        machines.transmit(bytes(1 << 20))
    machines.later(100)
    assert link.paused
    machines.loops[1].resume()
    machines.later(1_000)
    assert not link.paused
    assert sum(len(payload) for read in machines.received for payload in read) == 9 << 20


def test_a_dialer_reconnects_soon_after_the_network_is_restored():
    """TCP retries a lost SYN ever more slowly, so the dialer must start new attempts to connect quickly."""
    machines = Machines()
    machines.connect()
    for away_ms in range(30_000, 32_500, 500):
        machines.network.cut("left", "right")
        machines.loops[0].run(machines.dialer.link.abort, "silent")
        machines.later(away_ms)
        assert machines.dialer.link is None
        machines.network.restore("left", "right")
        machines.later(DIAL_AGAIN_MS + 50)
        assert machines.dialer.link is not None, away_ms
    machines.transmit(b"one")
    machines.later(5)
    assert machines.received == [[b"one"]]


def all_received(machines: Machines) -> list[bytes]:
    return [payload for read in machines.received for payload in read]


def test_a_connection_keeps_order_over_a_link_that_loses_and_delays():
    machines = Machines()
    machines.connect()
    link = machines.network.link("left", "right")
    link.loss, link.jitter_us = 300, 20_000
    sent = [b"%d" % number for number in range(100)]
    for payload in sent:
        machines.transmit(payload)
        machines.world.run(machines.world.now_us + 100)
    machines.later(5_000)
    assert all_received(machines) == sent


@pytest.mark.integration
def test_a_reset_connection_loses_a_suffix_and_both_ends_notice():
    cut_short = 0
    for seed in range(20):
        machines = Machines(seed)
        link = machines.connect()
        machines.network.link("left", "right").jitter_us = 20_000
        sent = [b"%d" % number for number in range(50)]
        for payload in sent:
            machines.transmit(payload)
            machines.world.run(machines.world.now_us + 100)
        assert machines.network.break_connection(10 * MS_US)
        machines.later(5_000)
        received = all_received(machines)
        assert received == sent[: len(received)]
        cut_short += len(received) < 50
        assert not link.up
        assert len(machines.server.links) == 1, (
            "the dialer should have reconnected, and the old connection should be gone"
        )
    assert cut_short > 5
