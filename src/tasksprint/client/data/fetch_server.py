"""Handles incoming connections: authorizes requests for pieces and logs, and sends the responses."""

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from tasksprint.basics.codec import digest
from tasksprint.basics.names import is_id
from tasksprint.client.core import effects
from tasksprint.client.core.records import AttemptRecord
from tasksprint.client.data.caller_uploads import CallerUploads
from tasksprint.client.data.channels import Channels
from tasksprint.client.data.direct_calls import ActorCall
from tasksprint.client.data.integrity import IntegrityChecker
from tasksprint.client.data.output_store import KEPT, OutputStore
from tasksprint.client.data.ranges import Ranges
from tasksprint.client.data.stores import Stores
from tasksprint.client.data.subscribers import Subscriber
from tasksprint.client.data.warrants import PresentedWarrants
from tasksprint.client.logs import recent_activity
from tasksprint.client.nodes.table import NodeTable
from tasksprint.client.runtime import Runtime
from tasksprint.transfer.serve import Outgoing
from tasksprint.transport import Handlers, Link
from tasksprint.wire import messages as wire
from tasksprint.wire.credentials import CLIENT, COORDINATOR, SUBMITTER, VIEWER
from tasksprint.wire.results import Piece, Result, piece_digest

TIMES = ("recent", "times")  # The values of `wire.GetLog.what` that request only task timings.
CALLS = (wire.RangeCalls, wire.EndRange, wire.DirectCall)
OF_SUBMITTERS = (wire.GetLog, wire.Offer, wire.Follow, wire.WriteMail, *CALLS)


class FetchServer:
    """Serves results, retained outputs and logs to clients, submitters and viewers."""

    def __init__(
        self,
        runtime: Runtime,
        stores: Stores,
        nodes: NodeTable,
        integrity: IntegrityChecker,
        uploads: CallerUploads,
        ranges: Ranges,
        outputs: OutputStore,
    ) -> None:
        self._runtime, self._stores, self._nodes, self._integrity = runtime, stores, nodes, integrity
        self._uploads, self._ranges, self._outputs = uploads, ranges, outputs
        self._outgoing: dict[int, Outgoing] = {}
        # The warrants (proofs that a client may read a job's results) that each peer presented, by connection number.
        self._warrants: dict[int, PresentedWarrants] = {}
        self._subscribers: dict[Link, Subscriber] = {}
        self.channels = Channels(runtime, stores.logs, self._may_read)
        self._next_link = 0
        self.handlers = Handlers(
            on_up=self._up, on_messages=self._messages, on_closed=self._closed, on_drain=self._drained,
            on_pause=Link.pause_reading,  # Stop reading requests from a peer that does not read its responses.
        )  # fmt: skip

    def _up(self, link: Link) -> None:
        self._next_link += 1
        link.data = self._next_link
        self._outgoing[self._next_link] = Outgoing(link)
        self._warrants[self._next_link] = PresentedWarrants(link, self._runtime.identity.secret)

    def _closed(self, link: Link, reason: str) -> None:
        self._outgoing.pop(link.data).close()
        del self._warrants[link.data]
        self._subscribers.pop(link, None)
        self.channels.closed(link)
        self._uploads.closed(link, reason)
        self._runtime.core.fetch_stopped(link.data, None)

    def _drained(self, link: Link) -> None:
        link.resume_reading()
        self._outgoing[link.data].pump()
        self.channels.drained(link)

    def _messages(self, link: Link, payloads: list[bytes]) -> None:
        now_ms, is_news = self._runtime.now_ms(), False
        user = link.bearer.user if link.bearer.role == SUBMITTER else ""
        is_limited = link.bearer.role != COORDINATOR
        for payload in payloads:
            message = wire.decode_to_supplier(payload)
            if is_limited and not self._is_allowed(link, message):
                continue
            is_news = is_news or not isinstance(message, (wire.Follow, wire.WriteMail, *CALLS))
            match message:
                case wire.RangeCalls() | wire.EndRange():
                    self._ranges.requested(message)
                case wire.DirectCall():
                    ActorCall(self._runtime, self._stores.logs, self._nodes, link, message).start()
                case wire.Follow():
                    self.channels.followed(link, message)
                case wire.WriteMail():
                    self.channels.write_mail(link, message)
                case wire.Warrant():
                    self._warrants[link.data].add(message)
                case wire.Fetch(drops=True) if link.bearer.role != CLIENT:
                    self._drop(message)
                    self._send_log(link.data, message.request, b"")
                case wire.Fetch() | wire.Fetches():
                    self._fetches(link, message, now_ms)
                case wire.StopFetch():
                    self._outgoing[link.data].stop(message.request)
                    self._runtime.core.fetch_stopped(link.data, message.request)
                case wire.ShareFiles():
                    self._outgoing[link.data].shares_files = message.wanted and link.near
                case wire.Ping():
                    link.send(wire.encode(wire.Pong()))
                case wire.GetLog():
                    self._log(link, message)
                case wire.Offer():
                    # Only a local holder of the secret may make this client read a file. A submitter's program is
                    # local too, and could otherwise name a file that its sandbox hides.
                    if is_limited or not link.near:
                        message = replace(message, path="")
                    self._uploads.offered(link, message, user)
                case _:
                    self._uploads.handle_message(link, message)
        if is_news:
            self._runtime.soon()

    def _drop(self, message: wire.Fetch) -> None:
        core = self._runtime.core
        job = core.numbers.get(message.job_id)
        result = None if job is None else core.results.get(job, message.task, message.attempt)
        piece = None if result is None else result.pieces.get(message.key)
        if result is not None and piece is not None and piece.is_file and piece.path:
            piece.hashed_ms = 0
            self._stores.remover.remove([piece.path])

    def _is_allowed(self, link: Link, message: wire.ToSupplier) -> bool:
        """Return whether a submitter, viewer or client may send this message.

        If it may not, this method sends a refusal or closes the connection. A submitter may access only its own jobs,
        and a client only the jobs for which it has shown a warrant from a coordinator.
        """
        if link.bearer.role == VIEWER:
            return self._is_allowed_for_viewer(link, message)
        if isinstance(message, wire.Fetches):
            refusals = [self._refusal(link, each.job_id) for each in message.fetches]
            if not any(refusals):
                return True
            for fetch, refusal in zip(message.fetches, refusals, strict=True):
                self._outgoing[link.data].gone(
                    fetch.request,
                    *(
                        refusal
                        or ("unknown", "another request in the batch was refused; request this piece separately")
                    ),
                )
            self._outgoing[link.data].send_together(wire.PieceBatch([], answers=True))
        elif link.bearer.role == CLIENT and isinstance(message, OF_SUBMITTERS):
            link.abort(f"a client sent {type(message).__name__}, which only submitters may send")
        elif isinstance(message, CALLS):
            return not self._refusal(link, message.job_id)  # The script treats it as a lost request.
        elif isinstance(message, wire.GetLog) and message.what == "recent":
            return True  # Any submitter may ask this, because the response hides the task names of other users' jobs.
        elif isinstance(message, wire.Fetch | wire.GetLog) and (refusal := self._refusal(link, message.job_id)):
            self._outgoing[link.data].gone(message.request, *refusal)
        else:
            return True
        return False

    def _is_allowed_for_viewer(self, link: Link, message: wire.ToSupplier) -> bool:
        """Return whether a viewer may send this message. Viewers see task timings, but no results or logs."""
        if isinstance(message, wire.GetLog) and message.what not in TIMES:
            reason = f"{link.bearer.user} is a viewer here, and may not read the logs or results of jobs"
            self._outgoing[link.data].gone(message.request, "ended", reason)
            return False
        if isinstance(message, wire.GetLog | wire.StopFetch | wire.ShareFiles | wire.Ping):
            return True
        link.abort(f"a viewer sent {type(message).__name__}, which only submitters may send")
        return False

    def _may_read(self, link: Link, job_id: str) -> bool:
        return is_id(job_id) and (link.bearer.role == COORDINATOR or not self._refusal(link, job_id))

    def _refusal(self, link: Link, job_id: str) -> tuple[str, str] | None:
        """Return the kind and reason for a `wire.Gone` if the peer may not read this job, or None if it may."""
        if link.bearer.role == CLIENT:
            shown = self._warrants[link.data].covers(job_id)
            return None if shown else ("unknown", f"no coordinator has permitted {link.sender} to read job {job_id}")
        owner = self.owner_of(job_id)
        if owner is None:  # This client may learn of the job with the next update from the coordinators.
            return "unknown", f"job {job_id} is not known on this client"
        return None if owner == link.bearer.user else ("ended", f"job {job_id} belongs to {owner or 'another user'}")

    def owner_of(self, job_id: str) -> str | None:
        """Return the user who owns the job, or None if this client does not know the job."""
        core = self._runtime.core
        number = core.numbers.get(job_id)
        if number is not None:
            return core.jobs[number].info.owner
        if job_id in core.kept.owners:
            return core.kept.owners[job_id]
        return self._stores.logs.owner(job_id) if is_id(job_id) else None

    def _fetches(self, link: Link, message: wire.Fetch | wire.Fetches, now_ms: int) -> None:
        """Serve the requests for retained outputs of ended jobs, and pass all other requests to `ClientCore`.

        A request for a retained output has the attempt number 0.
        """
        asked = message.fetches if isinstance(message, wire.Fetches) else [message]
        outgoing = self._outgoing[link.data]
        for each in asked:
            if each.attempt:
                continue
            piece = self._outputs.piece(each)
            if piece is None:
                outgoing.gone(each.request, "lost", f"this client does not hold the outputs of job {each.job_id}")
            # Verify the file first if the peer reports that it received a corrupt copy, or if the peer will hard-link
            # the file without hashing it.
            elif each.damaged or outgoing.shares_files:
                self._integrity.check([piece], partial(self._serve_kept, link.data, each, piece))
            else:
                self._serve_kept(link.data, each, piece, [])
        rest = [each for each in asked if each.attempt and not self._is_under_way(link, each)]
        if isinstance(message, wire.Fetches):
            self._runtime.core.fetches_requested(link.data, wire.Fetches(rest), now_ms)
        elif rest:
            self._runtime.core.fetches_requested(link.data, message, now_ms)

    def _is_under_way(self, link: Link, fetch: wire.Fetch) -> bool:
        """Let the peer follow the job if it asks to. Return whether the piece has been sent to it unasked."""
        if fetch.announcements < 0:
            return False
        if link not in self._subscribers:
            self._subscribers[link] = Subscriber(fetch.job_id, fetch.key)
        return self._subscribers[link].has_crossed(fetch)

    def made(self, attempt: AttemptRecord, result: Result) -> None:
        """Send a new result to the caller that follows its job."""
        core = self._runtime.core
        for link, subscriber in list(self._subscribers.items()):
            if link.paused or core.numbers.get(subscriber.job_id) != attempt.assign.job:
                continue
            if core.results.has(*attempt.id) and (message := subscriber.announce(attempt.assign, result)):
                link.send(wire.encode(message))
                piece = result.pieces[message.key]
                self._serve(effects.Serve(link.data, message.request, attempt.id, result.digest, piece), [])

    def _serve_kept(self, link: int, message: wire.Fetch, piece: Piece, damaged: list[str]) -> None:
        if damaged:
            reason = f"the copy on {self._runtime.identity.sender} is damaged"
            self.gone(effects.ServeGone(link, message.request, "damaged", reason))
            self._outputs.damaged(message)
        elif link in self._outgoing:
            self._outgoing[link].send(message.request, KEPT, piece, offset=message.offset)

    def _visibility(self, link: Link) -> Callable[[int], bool]:
        """Return a predicate that tells, for a job number, whether the peer may see that job's details."""
        jobs, bearer = self._runtime.core.jobs, link.bearer
        if bearer.role != SUBMITTER or not bearer.user:
            return lambda number: True
        return lambda number: number in jobs and jobs[number].info.owner == bearer.user

    def _log(self, link: Link, message: wire.GetLog) -> None:
        logs, data = self._stores.logs, b""
        if message.what == "recent":
            answer = logs.recent(message.offset, self._visibility(link))
            damaged = self._outputs.damaged_outputs
            is_restricted = link.bearer.role == SUBMITTER
            answer.damaged = {
                job_id: sorted(outputs)
                for job_id, outputs in damaged.items()
                if not (is_restricted and self._refusal(link, job_id))
            }
            data = recent_activity.encode(answer)
        elif is_id(message.job_id):
            data = logs.read(message.job_id, message.what, message.offset)
        self._send_log(link.data, message.request, data)

    def _send_log(self, link: int, request: int, data: bytes) -> None:
        if link in self._outgoing:
            self._outgoing[link].send(request, digest(b"log"), Piece(len(data), piece_digest(data), False, data))

    def serve(self, effect: effects.Serve) -> None:
        outgoing, integrity = self._outgoing.get(effect.link), self._integrity
        if outgoing is None:
            return
        # A peer on this machine hard-links the file without hashing it, so the file must be verified here.
        is_linked = outgoing.shares_files and effect.piece.is_file
        if effect.piece.path is not None and (effect.damaged or (is_linked and integrity.is_suspect(effect.piece))):
            integrity.check([effect.piece], partial(self._serve, effect))
        else:
            self._serve(effect, [])

    def _serve(self, effect: effects.Serve, damaged: list[str]) -> None:
        outgoing = self._outgoing.get(effect.link)
        if damaged:
            self.gone(
                effects.ServeGone(
                    effect.link, effect.request, "lost", "the file is missing or has changed since it was created"
                )
            )
            self._lost(effect.attempt)
        elif outgoing is not None:
            lost = partial(self._lost, effect.attempt)
            outgoing.send(effect.request, effect.result_digest, effect.piece, lost, effect.offset)

    def serve_together(self, effect: effects.ServeTogether) -> None:
        outgoing = self._outgoing.get(effect.link)
        if outgoing is not None:
            outgoing.send_together(wire.PieceBatch(effect.pieces, effect.answers))

    def _lost(self, attempt: tuple[int, int, int]) -> None:
        self._runtime.core.result_lost(*attempt, self._runtime.now_ms())
        self._runtime.soon()

    def gone(self, effect: effects.ServeGone) -> None:
        outgoing = self._outgoing.get(effect.link)
        if outgoing is not None:
            outgoing.gone(effect.request, effect.kind, effect.reason)
