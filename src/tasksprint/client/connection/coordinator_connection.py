"""Exchanges messages with the coordinator that the client is connected to, including the heartbeats."""

import asyncio
from collections.abc import Callable

from tasksprint.client.connection.coordinator_dialer import CoordinatorDialer
from tasksprint.client.connection.heartbeat_thread import HeartbeatThread
from tasksprint.client.connection.members_seen import why_outdated
from tasksprint.client.core import effects
from tasksprint.client.data.warrants import Warrants
from tasksprint.client.data_dir import save_coordinators
from tasksprint.client.program_cache import ProgramCache
from tasksprint.client.runtime import Runtime
from tasksprint.transport import Link, Server
from tasksprint.transport.dialer import call_back
from tasksprint.wire import messages as wire


class CoordinatorConnection:
    """Passes a coordinator's messages to the core, or to the part that they are for. `end` makes the client exit."""

    def __init__(
        self, runtime: Runtime, programs: ProgramCache, warrants: Warrants, server: Server, end: Callable[..., None]
    ) -> None:
        self._runtime, self._programs, self._warrants, self._server, self._end = (
            runtime,
            programs,
            warrants,
            server,
            end,
        )
        self.dialer = CoordinatorDialer(runtime, programs, self._receive, end)
        # The code that starts the agent must also run `heartbeat_thread.watch` in a separate thread.
        self.heartbeat_thread = HeartbeatThread(runtime.identity)
        # Resolved when the client has registered for the first time.
        self.ready: asyncio.Future[None] = runtime.loop.create_future()

    # --- Receiving ---

    def _receive(self, link: Link, payloads: list[bytes]) -> None:
        runtime = self._runtime
        for payload in payloads:
            message = wire.decode_from_coordinator(payload)
            # This message comes first, perhaps even before the dialer has adopted the link.
            if isinstance(message, wire.Coordinators) and (
                reason := why_outdated(runtime.config.folder, message.lineage, message.progress)
            ):
                self.dialer.reject(link, reason)
                return
            if link is not self.dialer.link:
                continue
            if isinstance(message, wire.ProgramPart):
                self._programs.part(message)
            elif isinstance(message, wire.Warrant):
                self._warrants.store(message)
            elif isinstance(message, wire.CallBack):
                runtime.spawn(call_back(self.dialer.address, message, runtime.identity, self._server))
            elif isinstance(message, wire.Coordinators):
                self._learn(message)
            else:
                runtime.core.message(message, runtime.now_ms())
                self._note_response(message)
        if not self.ready.done() and runtime.core.session.incarnation:
            self.ready.set_result(None)
        runtime.turns.now()

    def _learn(self, message: wire.Coordinators) -> None:
        runtime = self._runtime
        self._server.revoke(message.revoked)
        runtime.identity.timeouts.learn(message.election_ms, message.client_timeout_ms)
        self.dialer.adopt_timeouts()
        if runtime.config.learns_coordinators:
            save_coordinators(runtime.config.folder, runtime.core.session.search.learn(message.addresses))

    def _note_response(self, message: object) -> None:
        """Log what a message says about the client's session, and exit if the cluster has never accepted it."""
        runtime, dialer = self._runtime, self.dialer
        if isinstance(message, wire.View | wire.Registered | wire.Answer):
            dialer.wait_warnings.leader_responded(runtime.now_ms())
        if isinstance(message, wire.Registered):
            runtime.logger.info("registered with the coordinator at %(address)s", {"address": dialer.address})
        elif isinstance(message, wire.Unregistered) and not runtime.core.leaving:
            runtime.logger.warning(
                "the coordinator at %(address)s has declared this client dead; registering again",
                {"address": dialer.address},
            )
        elif isinstance(message, wire.Answer) and not self.ready.done():
            self._end(f"the coordinator at {dialer.address} rejected this client: {message.error}")
        elif isinstance(message, wire.Answer) and dialer.wait_warnings.is_new_refusal(message.error):
            runtime.logger.warning("%(news)s", {"news": message.error})

    # --- Sending ---

    def send(self, effect: effects.SendCoordinator) -> None:
        if self.dialer.link is not None:
            self._runtime.turns.send(self.dialer.link, wire.encode(effect.message))
            if type(effect.message) is wire.Alive:
                self.heartbeat_thread.sent(effect.message, self._runtime.core.session)

    def send_heartbeat(self) -> None:
        """Send a heartbeat if one is due.

        The effect loop calls this between short batches of effects, so a heartbeat never waits behind a long backlog.
        """
        session, now_ms = self._runtime.core.session, self._runtime.now_ms
        if self.dialer.link is None or not session.incarnation:
            self.heartbeat_thread.suspend()
        elif (heartbeat := session.due_heartbeat(now_ms())) is not None:
            self.dialer.link.send(wire.encode(heartbeat))
            self.heartbeat_thread.sent(heartbeat, session)
        # The session or connection is new. Activate the heartbeat thread now, because the event loop may stall before
        # the first heartbeat is due.
        elif self.heartbeat_thread.is_suspended:
            self.heartbeat_thread.sent(wire.Alive(session.client, session.incarnation, [], now_ms()), session)

    def request_program(self, hash: str, offset: int) -> None:
        if self.dialer.link is not None:
            self.dialer.link.send(wire.encode(wire.GetProgram(hash, offset)))
