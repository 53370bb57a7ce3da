"""The event loop of an Executor in a puppet. Its connections lead into the simulated network through `script_host`."""

import asyncio
import itertools
import os
from collections.abc import Callable
from typing import Any

from tasksprint.sim.lockstep.puppet import simulator
from tasksprint.sim.lockstep.standard_library import seeded_hash

_numbers = itertools.count(1)
_transports: dict[int, RelayedTransport] = {}


class _Task(asyncio.Task[Any]):
    __hash__ = seeded_hash


class RelayedLoop(asyncio.SelectorEventLoop):
    """An ordinary event loop, except that it cannot reach the real network."""

    def __init__(self) -> None:
        super().__init__()
        self.set_task_factory(lambda loop, coroutine, **options: _Task(coroutine, loop=loop, **options))
        self.set_exception_handler(_report)
        simulator.handlers["connection"] = _on_event

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> list[Any]:
        return [(0, 0, 0, "", (host, port))]

    async def create_connection(  # type: ignore[override]
        self, protocol_factory: Callable[[], asyncio.Protocol], host: str = "", port: int = 0, **options: Any
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        transport = RelayedTransport(self)
        simulator.send("connect", transport.number, host, port)
        try:
            await transport.connected
        except asyncio.CancelledError:
            transport.abort()
            raise
        protocol = protocol_factory()
        transport.begin(protocol)
        return transport, protocol

    def _run_once(self) -> None:
        simulator.collect_garbage()
        super()._run_once()  # type: ignore[misc]


def _report(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Fail the run on an exception that nothing in the Executor has handled."""
    loop.default_exception_handler(context)
    simulator.send("violation", "executor", f"{context['message']}: {context.get('exception')!r}")


def _on_event(number: int, name: str, *arguments: Any) -> None:
    transport = _transports.get(number)
    if transport is not None and not transport.loop.is_closed():
        transport.loop.call_soon_threadsafe(getattr(transport, f"_on_{name}"), *arguments)


class RelayedTransport(asyncio.Transport):
    """The puppet's end of a simulated connection."""

    def __init__(self, loop: RelayedLoop) -> None:
        super().__init__()
        self.loop, self.number = loop, next(_numbers)
        self.connected: asyncio.Future[None] = loop.create_future()
        self._protocol: Any = None
        self._names: dict[str, Any] = {}
        self._inbox = bytearray()
        self._end: tuple[OSError | None] | None = None  # The reason why the connection has ended, once it has.
        self._is_reading = True
        self._is_closing = False
        self._high = 64 << 10
        self._unconfirmed = 0  # The bytes written since the simulator last confirmed that its buffer has room.
        _transports[self.number] = self

    def begin(self, protocol: asyncio.Protocol) -> None:
        self._protocol = protocol
        protocol.connection_made(self)
        self.loop.call_soon(self._deliver)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._names.get(name, default)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high = self._high if high is None else high

    def get_write_buffer_size(self) -> int:
        return self._unconfirmed if self._unconfirmed > self._high else 0

    def is_closing(self) -> bool:
        return self._is_closing

    def write(self, data: Any) -> None:
        if self._is_closing:
            return
        data, was_full = bytes(data), self._unconfirmed > self._high
        self._relay("write", data)
        self._unconfirmed += len(data)
        if self._unconfirmed > self._high and not was_full:
            self._relay("confirm_room")
            self._protocol.pause_writing()

    def pause_reading(self) -> None:
        self._is_reading = False
        self._relay("pause_reading")

    def resume_reading(self) -> None:
        self._is_reading = True
        self._relay("resume_reading")
        self.loop.call_soon(self._deliver)

    def close(self) -> None:
        self._close("close", None)

    def abort(self) -> None:
        self._close("abort", None)

    def _close(self, how: str, error: OSError | None) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._relay(how)
            del _transports[self.number]
            if self._protocol is not None and not self.loop.is_closed():
                self.loop.call_soon(self._protocol.connection_lost, error)

    def _relay(self, name: str, *arguments: Any) -> None:
        simulator.send("connection", self.number, name, *arguments)

    def _deliver(self) -> None:
        while self._protocol is not None and self._is_reading and not self._is_closing:
            if not self._inbox:
                if self._end is not None:
                    self._close("close", *self._end)
                return
            if isinstance(self._protocol, asyncio.BufferedProtocol):
                buffer = memoryview(self._protocol.get_buffer(-1))
                size = min(len(buffer), len(self._inbox))
                buffer[:size] = self._inbox[:size]
                del self._inbox[:size], buffer
                self._protocol.buffer_updated(size)
            else:
                data, self._inbox = bytes(self._inbox), bytearray()
                self._protocol.data_received(data)

    # --- events from the simulator --------------------------------------------------------------------------

    def _on_connected(self, names: dict[str, Any]) -> None:
        self._names = names
        if not self.connected.done():
            self.connected.set_result(None)

    def _on_data(self, data: bytes) -> None:
        self._inbox += data
        self._deliver()

    def _on_room(self) -> None:
        self._unconfirmed = 0
        if not self._is_closing:
            self._protocol.resume_writing()

    def _on_ended(self, code: int) -> None:
        error = OSError(code, os.strerror(code)) if code else None
        if self.connected.done():
            self._end = (error,)
            self._deliver()
        else:
            self.connected.set_exception(error or ConnectionResetError())
            self._close("close", None)
