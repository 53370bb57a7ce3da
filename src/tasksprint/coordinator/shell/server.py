"""The coordinator's shell, which connects `Coordinator` to sockets, the journal, scheduler processes and the clock.

Every event is passed to the core immediately, and the core's effects are performed once per event loop iteration
(`transport.effect_loop`). Effects keep their order: a snapshot is stored before the records that refer to it, and no
message is sent before the core releases it. The event loop never waits for a disk, because the journal and the job
files (`job_files`) have their own threads.
"""

import asyncio
import contextlib
import hmac
import logging
import os
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tasksprint import limits
from tasksprint.basics import exit_codes
from tasksprint.basics.members import Members, first_table
from tasksprint.coordinator.core import effects
from tasksprint.coordinator.core.coordinator import Coordinator
from tasksprint.coordinator.requests import authorization
from tasksprint.coordinator.requests.validation import Refused
from tasksprint.coordinator.shell import abandoned_jobs
from tasksprint.coordinator.shell.backups import Backups
from tasksprint.coordinator.shell.disk_space import DiskSpace, FolderGone
from tasksprint.coordinator.shell.effect_errors import contain
from tasksprint.coordinator.shell.ended_job_queries import EndedJobQueries
from tasksprint.coordinator.shell.event_log import EventLog
from tasksprint.coordinator.shell.job_files import JobFiles
from tasksprint.coordinator.shell.peer_links import PeerLinks
from tasksprint.coordinator.shell.recent_activity import CoordinatorActivity
from tasksprint.coordinator.shell.relays import Relays
from tasksprint.coordinator.shell.scheduler_start_queue import SchedulerStartQueue
from tasksprint.coordinator.shell.token_join import TokenJoin
from tasksprint.paxos import AnyRecord
from tasksprint.paxos.messages import Appended, Resigned, Snapshotted
from tasksprint.programs.processes import Processes, SystemProcesses
from tasksprint.programs.scheduler_process import SchedulerProcess
from tasksprint.sdk import inheritance
from tasksprint.storage import Disk, ForeignData, Journal, check_place
from tasksprint.storage.errors import is_out_of_space
from tasksprint.transport import EffectLoop, Handlers, Identity, Link, Server, parse_address
from tasksprint.view.jobs import erasure
from tasksprint.view.rules import RULES, Rulebook, UnknownRules
from tasksprint.wire import messages as wire
from tasksprint.wire import queries, scheduler_protocol

_logger = logging.getLogger(__name__)
CHECK_INTERVAL_S = 1  # The interval of the periodic check of disk space and of the coordinators' addresses.
COMPACTION_POLL_S = 0.02
ERASURE_WAIT_S = 1.5  # A daemon has two seconds to close.
NEWS_MS = 2 * limits.HEARTBEAT_MS + limits.FOLLOW_WAIT_MS  # Followers apply a decided entry within this time.
MANY_DECISIONS = 100  # Reading a scheduler's message with this many decisions takes a millisecond or two.
_records = msgspec.msgpack.Decoder(AnyRecord)


class Config(Struct, frozen=True):
    """The configuration of one coordinator process."""

    cluster: str
    secret: bytes
    id: int
    members: Members  # The members as known at startup. The log takes precedence.
    folder: Path
    tick_ms: int = limits.TICK_MS
    client_timeout_ms: int = 0  # 0 keeps the cluster's current client timeout.
    listen: tuple[str, int] | None = None  # The host and port to listen on. None means the advertised address.
    told: str = ""  # The address to advertise. If it is empty, the address in `members` is used.
    decided: Members | None = None  # The last membership table known to be decided. If None, that table is `members`.
    # A callback that stores the latest membership table and the last decided one, for use after a restart.
    keep: Callable[[Members, Members], None] = lambda members, decided: None
    owner: int = -1  # The replica id recorded in the journal's files. -1 means `id`.
    rulebook: Rulebook = RULES
    # The current addresses of other coordinators, which override those in the log.
    moved: Mapping[int, str] = {}
    # The maximum number of one user's schedulers that may be starting at the same time.
    starting: int = limits.SCHEDULERS_STARTING
    takes_guests: bool = True  # False if the default sandbox does not work (see `view.guests`).

    @property
    def address(self) -> str:
        if self.told:
            return self.told
        member = self.members.get(self.id)
        assert member is not None, "the coordinator is missing from its own membership table"
        return member.address


def open_journal(config: Config, disk: Disk | None) -> Journal:
    check_place(config.folder, disk)
    owner = config.id if config.owner < 0 else config.owner
    has_peers = len(config.members.table) > 1
    return Journal.open(config.folder, cluster=config.cluster, replica=owner, disk=disk, has_peers=has_peers)


def _precede_a_snapshot(records: list[AnyRecord]) -> bool:
    """Return whether a journal has entries from before its snapshot, as it has after one from the leader."""
    kinds = list(map(type, records))
    return Appended in kinds and Snapshotted in kinds[kinds.index(Appended) :]


class CoordinatorServer:
    """A running coordinator: it feeds events to the core and performs the core's effects."""

    makes_cycles = False
    is_idle = False
    lacks_room = False  # True if the server ended because its disk is full. It can restart once there is space.
    starts_over = False  # True if the server ended to set its journal aside. It must be restarted with `config`.
    make_core = Coordinator  # The simulator substitutes a core that observes each applied entry.

    def __init__(
        self,
        config: Config,
        *,
        disk: Disk | None = None,
        processes: Processes | None = None,
        clock: Callable[[], float] = time.monotonic,
        calendar: Callable[[], float] = time.time,
    ) -> None:
        self.config = config
        self._calendar = calendar
        self.loop = asyncio.get_running_loop()
        self.ready: asyncio.Future[None] = self.loop.create_future()
        self.ended: asyncio.Future[str] = self.loop.create_future()
        self.exit_code = exit_codes.STOPPED
        self.processes: Processes = SystemProcesses() if processes is None else processes
        self.journal = open_journal(config, disk)
        self.name = f"coordinator {config.id}"
        self.logger = logging.LoggerAdapter(_logger, {"who": self.name})
        if self.journal.damage:
            what = {"damage": self.journal.damage}
            self.logger.error("%(damage)s; the lost data will be fetched from the other coordinators", what)
        identity = Identity(config.secret, config.cluster, self.name)
        self._timeouts = identity.timeouts
        self._timeouts.learn(config.members.election_ms, config.client_timeout_ms)
        handlers = Handlers(on_up=self._link_up, on_messages=self._requests, on_closed=self._link_closed)
        table: Callable[[], Members] = lambda: self.core.membership.members  # noqa: E731
        joining = TokenJoin(config.cluster, config.secret, table, self.logger, calendar).handlers
        own = wire.Introduction(config.members, config.address, config.rulebook.newest, config.takes_guests)
        self.peers = PeerLinks(config.id, own, identity, self.logger, self._on_peer_messages, self._peer_gone)
        self.peers.addresses.update(config.moved)
        kinds = {"peer": self.peers.handlers, "join": joining, "client": handlers, "submit": handlers}
        self._links: dict[int, Link] = {}
        self._relays = Relays(identity, self._links, lambda: self.core, lambda: self.server)
        self.server: Server = Server(identity, {**kinds, "relay": self._relays.handlers})
        self._next_link = 0
        self._lineage = "" if config.owner < 0 else hmac.new(config.secret, b"lineage", "sha256").hexdigest()[:16]
        self._coordinators_message = (
            b""  # The encoded list of coordinator addresses that clients and commands are sent.
        )
        self._schedulers: dict[int, SchedulerProcess] = {}  # The scheduler processes, by instance number.
        self._instances: dict[
            SchedulerProcess, tuple[int, int]
        ] = {}  # The job and the instance number of each process.
        self._starting: set[int] = set()  # The instances whose program files are being unpacked.
        self._starts = SchedulerStartQueue(self.loop, config.starting)
        self._job_ids: dict[int, str] = {}
        self._backups = Backups(config.cluster, calendar)
        self._files = JobFiles(config.folder / "jobs", calendar=calendar)
        self._ended_jobs = EndedJobQueries(self._files, self._links, lambda: self.core)
        self._writes: list[effects.Write] = []  # The journal writes of the current round of effects.
        self.core: Coordinator
        failed: Callable[..., bool] = lambda *what: contain(self.core, self._links, *what)  # noqa: E731
        self.turns = EffectLoop(self._performers(), self._after_round, contain=failed, clock=clock)
        self.now_ms, self._soon = self.turns.now_ms, self.turns.soon
        self._event_log = EventLog(self.now_ms())
        self._disk_space = DiskSpace(disk or Disk(), config.folder, self.logger)
        self._recent = CoordinatorActivity(clock, calendar)

    def _performers(self) -> dict[type, Callable[..., None]]:
        """Return the function that performs each type of effect."""
        return {
            effects.Write: self._do_write,
            effects.Await: self._do_await,
            effects.Rotate: self._do_rotate,
            effects.SendPeer: self._do_send_peer,
            effects.MeetMembers: self._do_set_members,
            effects.Leave: self._do_leave,
            effects.StartOver: self._do_start_over,
            effects.Send: self._do_send,
            effects.StartScheduler: self._do_start_scheduler,
            effects.FeedScheduler: self._do_feed,
            effects.ResumeScheduler: self._do_resume,
            effects.SaveScheduler: self._do_save,
            effects.LogScheduler: lambda effect: self._log(effect.job, effect.text),
            effects.LogRelayed: lambda effect: self._files.log_relayed(effect.job_id, effect.text),
            effects.StopScheduler: self._do_stop_scheduler,
            **self._ended_jobs.performers,
            effects.Pause: lambda effect: self.turns.break_off(),
            effects.Defect: self._do_tell_defect,
            effects.Halt: self._do_halt,
        }

    async def start(self) -> None:
        """Start listening, recover from the journal, and join the cluster.

        Raises:
            LinkError: If the address cannot be listened on.
            StorageError: If the journal cannot be used. Both errors have a one-line message that says what to do.
        """
        await self.server.listen(*(self.config.listen or parse_address(self.config.address)))
        records = [_records.decode(record) for record in self.journal.records]
        config, journal = self.config, self.journal
        is_original = journal.is_original and bool(records)
        members = first_table(config.members, config.decided or config.members, is_original=is_original)
        try:
            self.core = self.make_core(
                config.id, members, secrets.randbits(32), self.now_ms(), records=records,
                snapshot=journal.snapshot, tick_ms=config.tick_ms, client_timeout_ms=config.client_timeout_ms,
                disk=journal.number, trusted=journal.is_original, rulebook=config.rulebook,
                takes_guests=config.takes_guests,
            )  # fmt: skip
        except UnknownRules as error:
            raise ForeignData(str(error)) from None
        if _precede_a_snapshot(records):
            self.core.compaction.erase_all()
        self.journal.records = []
        self.journal.start(self.loop, self._durable, self._disk_failed)
        where = {"address": self.config.address, "entries": self.core.replica.length}
        self.logger.info("listening at %(address)s; the log has %(entries)s entries", where)
        self.turns.begin(self.core)
        self.loop.call_later(limits.WAIT_WARNING_MS / 1_000, self._log_rejoin_status)
        self.loop.call_later(CHECK_INTERVAL_S, self._periodic_check)
        self._files.upgrade_archive()
        self.turns.every(limits.ENDED_EXPIRY_INTERVAL_S, self._ended_jobs.expire)
        self.ready.set_result(None)

    async def close(self) -> None:
        if self.ready.done() and self.exit_code == exit_codes.STOPPED:
            await self._finish_erasure()
        self.turns.close()
        for scheduler in list(self._schedulers.values()):
            scheduler.kill()
        self.peers.close()
        self._relays.close()
        await self.server.close()
        self._files.close()
        self.journal.close()
        self.processes.close()

    async def _finish_erasure(self) -> None:
        """Wait briefly for a snapshot that erases something, since a local cluster stops as soon as its job ends."""
        end_s = self.loop.time() + ERASURE_WAIT_S
        if len(self.core.replica.voters) > 1 and erasure.may_be_ending(self.core.machine.world, NEWS_MS):
            await asyncio.sleep(NEWS_MS / 1_000)
        while (self.core.compaction.must_erase or self.journal.rotating) and self.loop.time() < end_s:
            self._hurry_erasure()
            await asyncio.sleep(COMPACTION_POLL_S)

    def _hurry_erasure(self) -> None:
        self.core.compaction.hurry()
        self.core.advance(self.now_ms())
        self._soon()

    def _end(self, reason: str, exit_code: int = exit_codes.FAILED) -> None:
        if not self.ended.done():
            self.exit_code = exit_code
            self.ended.set_result(reason)

    # --- Disk ---

    def _do_write(self, effect: effects.Write) -> None:
        self._writes.append(effect)

    def _do_await(self, effect: effects.Await) -> None:
        self._append_writes()  # Submit the pending writes first, or the journal would never report their completion.
        self.journal.request_notification()

    def _after_round(self) -> None:
        self.core.ticks.utc_s = int(self._calendar())
        self._append_writes()
        replica = self.core.replica
        if not self.server.is_upgraded and self.core.machine.rules >= RULES.newest:
            self.server.upgrade()
        if replica.is_leader:
            self._watch_disk()
        counter, _ = replica.promised
        self._recent.led(replica.leader, counter)
        for level, template, fields in self._event_log.poll(self.core):
            self.logger.log(level, template, fields)

    def _append_writes(self) -> None:
        """Submit the pending writes to the journal as one batch.

        If they were submitted one by one, the first write would be synced alone and would delay the others.
        """
        if not self._writes:
            return
        writes, self._writes = self._writes, []
        records = [record for write in writes for record in write.records]
        self.journal.append(writes[-1].write, records, quiet=all(write.quiet for write in writes))

    def _do_rotate(self, effect: effects.Rotate) -> None:
        """Store a snapshot.

        A snapshot from the leader is appended to the journal together with its records. A snapshot that this
        coordinator took itself replaces the journal's old segments (a *rotation*).
        """
        self._append_writes()
        if effect.write:
            self.journal.append(effect.write, effect.records, snapshot=(effect.index, effect.snapshot))
        elif self.journal.rotating:  # The journal keeps growing until the next snapshot.
            self.core.compaction.skipped(effect)
        else:
            self.journal.rotate(effect.index, effect.snapshot, effect.records, is_whole=effect.is_whole)

    def _durable(self, write: int) -> None:
        self.core.written(write, self.now_ms())
        if not self.journal.is_original and self.core.replica.rejoining.is_durable:
            self.journal.adopt()
        self.turns.now()

    def _disk_failed(self, error: Exception) -> None:
        self.lacks_room = is_out_of_space(error.__cause__)
        self._end(f"the journal in {self.config.folder} cannot be written: {error}")

    def _watch_disk(self) -> None:
        """Resign if the leader's disk is too slow. Heartbeats never wait for the disk, so followers cannot notice it.

        This is not urgent, since the followers decide entries without the leader's disk. On a busy machine every disk
        is slow at times, and leaders that resigned immediately would replace each other endlessly. A sole voter keeps
        leading, because no other coordinator could.
        """
        waited_ms = self.journal.oldest_unsynced_ms()
        if waited_ms > limits.DISK_SLOW_MS and len(self.core.replica.voters) > 1:
            self._event_log.resign_reason = f"its disk is slow: a write has taken {waited_ms} ms so far"
            self.core.slow_disk(self.now_ms())

    def _log_rejoin_status(self, previous: str = "") -> None:
        """Log why this coordinator does not vote yet, whenever the reason changes."""
        why = self.core.replica.rejoining.why()
        if why and previous:  # By the second check, the peers have had time to connect.
            why += self.peers.unreachable_hint()
        if why and why != previous:
            self.logger.warning("%(why)s", {"why": why})
        elif previous and not why:
            self.logger.warning("votes")
        if why and not self.ended.done():
            self.loop.call_later(limits.WAIT_WARNING_MS / 1_000, self._log_rejoin_status, why)

    # --- Other coordinators ---

    def _on_peer_messages(self, source: int, messages: Sequence[wire.AnyPeerMessage | wire.Introduction]) -> None:
        self.core.peer(source, messages, self.now_ms())
        self.turns.now()

    def _peer_gone(self, peer: int) -> None:
        """Treat a leader whose process has exited as resigned, instead of waiting for the election timeout."""
        replica = self.core.replica
        if replica.leader == peer:
            self.core.peer(peer, [Resigned(replica.config, replica.promised)], self.now_ms())
            self._soon()

    def _do_send_peer(self, effect: effects.SendPeer) -> None:
        self.peers.send(effect.to, effect.message, self.turns)

    def _do_set_members(self, effect: effects.MeetMembers) -> None:
        if effect.decided.get(self.config.id) is not None:
            # A membership table that omits this coordinator is not stored until it is decided, because the removal may
            # never take effect.
            is_listed = effect.members.get(self.config.id) is not None
            self._keep(effect.members if is_listed else effect.decided, effect.decided)
        self.peers.set_members(effect.members)
        self.server.revoke(effect.members.revocations)
        self._announce(effect.members)

    def _announce(self, members: Members) -> None:
        """Adopt the cluster's timing options, and send them and the members to all connections if they have changed."""
        options = members.election_ms, self.core.machine.world.sessions.client_timeout_ms
        self._timeouts.learn(*options)
        addresses, progress = [one.address for one in members.table], self.core.replica.membership.decided.progress
        message = wire.encode(wire.Coordinators(addresses, members.revocations, *options, self._lineage, progress))
        if message != self._coordinators_message:
            self._coordinators_message = message
            for link in self._links.values():
                link.send(message)

    def _keep(self, members: Members, decided: Members) -> None:
        """Store the tables for the next start, whether it is in a new process or in this one."""
        self.config.keep(members, decided)
        self.config = replace(self.config, members=members, decided=decided)

    def _periodic_check(self) -> None:
        """Check the disk space and the coordinators' addresses."""
        try:
            self._disk_space.check(self.core, self._event_log, self.now_ms())
        except FolderGone as error:
            self._end(str(error))
            return
        if self._coordinators_message:
            self._announce(self.core.membership.members)
        self._record_addresses()
        if not self.ended.done():
            self.loop.call_later(CHECK_INTERVAL_S, self._periodic_check)

    def _record_addresses(self) -> None:
        """On the leader, add the coordinators' new addresses to the replicated log."""
        if self.core.leading:
            now_ms = self.now_ms()
            for member in self.core.membership.members.table:
                address = self.peers.addresses.get(member.id, member.address)
                if address != member.address:
                    self.core.message(0, wire.ChangeMembers(0, 0, member.changed(address=address)), now_ms)
            self._soon()

    def _do_leave(self, effect: effects.Leave) -> None:
        self._end("this coordinator is no longer a member of the cluster: it was removed", exit_codes.REMOVED)

    def _do_start_over(self, effect: effects.StartOver) -> None:
        rows = self.core.machine.status_jobs()
        self._files.ended_rows(
            0,
            abandoned_jobs.ARCHIVED_NAMED,
            lambda archived: self._start_over(effect.members, abandoned_jobs.job_names(rows, archived)),
        )

    def _start_over(self, members: Members, jobs: list[str]) -> None:
        self.logger.error(
            "this coordinator started from an old copy of its data directory, in which it is the only voter, but other "
            "coordinators have continued the cluster; its journal is set aside; %(jobs)s",
            {"jobs": abandoned_jobs.summary(jobs)},
        )
        try:
            # The marker comes first. With the new table, the old journal would pass for that of a lagging voter.
            self.journal.mark_diverged(jobs)
        except OSError as error:
            self._end(f"the journal in {self.config.folder} cannot be set aside: {error}")
            return
        if members.get(self.config.id) is None:
            self._do_leave(effects.Leave())
            return
        self._keep(members, members)
        self.starts_over = True
        self._files.move_archive(lambda _: self._end("its journal was set aside", exit_codes.DIVERGED))

    # --- Clients and commands ---

    def _link_up(self, link: Link) -> None:
        self._next_link += 1
        link.data = self._next_link
        self._links[self._next_link] = link
        client = link.sender.removeprefix("client ") if link.kind == "client" else ""
        self.core.upgrade.link_opened(link.data, link.release, client)
        if not client:
            self._record_addresses()  # The command may list the members.
        if self._coordinators_message:
            link.send(self._coordinators_message)

    def _link_closed(self, link: Link, reason: str) -> None:
        if self._links.pop(link.data, None) is not None:
            self._backups.drop_link(link.data)
            # A peer whose credential is revoked or has expired cannot reconnect, so treat it like a peer that has
            # closed the connection itself.
            was_reset = link.hung_up and not link.closed_normally
            self.core.link_closed(link.data, hung_up=link.hung_up or link.access_ended, was_reset=was_reset)
            level = logging.DEBUG if link.closed_normally else logging.WARNING
            self.logger.log(
                level, "the connection to %(sender)s closed: %(reason)s", {"sender": link.sender, "reason": reason}
            )

    def _requests(self, link: Link, payloads: list[bytes]) -> None:
        now_ms = self.now_ms()
        for payload in payloads:
            message = wire.decode_to_coordinator(payload)
            try:
                message = authorization.admitted(link.bearer, message, self.core.machine, leads=self.core.leading)
            except Refused as refused:
                link.send(wire.encode(wire.Answer(getattr(message, "request", 0), str(refused), b"")))
                continue
            if isinstance(message, wire.ChangeMembers) and message.issued is not None:
                self._record_addresses()  # The command may have connected before this coordinator was elected.
            if isinstance(message, wire.SchedulerLog):
                self._ended_jobs.read_log(link, message)
            elif isinstance(message, wire.GetBackup):
                self._send_backup(link, message, self.core.compaction.erase_index)
            elif isinstance(message, wire.StatusRequest) and isinstance(query := message.query, queries.RecentActivity):
                data = self._recent.to_json(query.job_id)
                link.send(wire.encode(wire.Answer(message.request, "", data)))
            elif link.kind == "submit" and isinstance(message, wire.ClientMessage):
                link.abort(f"a submitter sent {type(message).__name__}, which only clients may send")
            else:
                self.core.message(link.data, message, now_ms)
        self.turns.now()

    def _send_backup(self, link: Link, message: wire.GetBackup, erased: int) -> None:
        """Send a chunk of a backup. A new one waits until what the entries up to `erased` dropped has left the log."""
        if link.data not in self._links:
            return
        if not message.offset and self.core.compaction.covered < erased:
            self._hurry_erasure()
            self.loop.call_later(COMPACTION_POLL_S, self._send_backup, link, message, erased)
        else:
            link.send(wire.encode(self._backups.answer(self.core, link.data, message)))

    def _do_send(self, effect: effects.Send) -> None:
        link = self._links.get(effect.link)
        if link is not None:
            for warrant in authorization.warrants(self.config.secret, link.bearer, effect.message):
                self.turns.send(link, wire.encode(warrant))
            self.turns.send(link, wire.encode(effect.message))

    # --- Schedulers ---

    def _do_start_scheduler(self, effect: effects.StartScheduler) -> None:
        self._job_ids[effect.job] = effect.job_id
        self._starting.add(effect.instance)
        self._files.unpack(effect.job_id, effect.program, lambda error: self._start_scheduler(effect, error))

    def _start_scheduler(self, effect: effects.StartScheduler, error: str) -> None:
        if effect.instance not in self._starting:
            return  # The instance was stopped while its files were being unpacked.
        self._starting.discard(effect.instance)
        if error:
            self._log_scheduler_failure(effect.job, "start", error)
            self.core.scheduler_failed(effect.job, effect.instance, error, permanent=True, now_ms=self.now_ms())
            self._soon()
            return
        self._starts.add(effect.instance, effect.spec.owner, lambda: self._run_scheduler(effect))

    def _run_scheduler(self, effect: effects.StartScheduler) -> None:
        saved = (effect.saved, effect.state) if effect.state is not None else None
        scheduler = SchedulerProcess(
            effect.spec.scheduler,
            job=effect.job_id,
            seed=effect.spec.seed,
            folder=self._files.program_folder(effect.job_id),
            owner=self,
            processes=self.processes,
            saved=saved,
            environment=inheritance.of_user(effect.spec.owner, is_guest=effect.spec.is_guest),
            answer_ms=self._timeouts.to_coordinator(limits.SCHEDULER_ANSWER_MS),
        )
        scheduler.start_ms = self._timeouts.to_coordinator(scheduler.start_ms)
        self._schedulers[effect.instance] = scheduler
        self._instances[scheduler] = (effect.job, effect.instance)
        scheduler.start()

    def _do_feed(self, effect: effects.FeedScheduler) -> None:
        scheduler = self._schedulers.get(effect.instance)
        if scheduler is not None and scheduler.is_ready:
            self._recent.fed(effect.instance)
            scheduler.feed(effect.events)

    def _do_resume(self, effect: effects.ResumeScheduler) -> None:
        scheduler = self._schedulers.get(effect.instance)
        if scheduler is not None:
            scheduler.resume()

    def _do_save(self, effect: effects.SaveScheduler) -> None:
        scheduler = self._schedulers.get(effect.instance)
        if scheduler is not None and scheduler.is_ready:
            scheduler.save()

    def _do_stop_scheduler(self, effect: effects.StopScheduler) -> None:
        self._starting.discard(effect.instance)
        self._starts.finish(effect.instance)
        self._recent.stopped(effect.instance)
        scheduler = self._schedulers.pop(effect.instance, None)
        if scheduler is not None:
            scheduler.close()
        if effect.ended:
            job_id = self._job_ids.pop(effect.job, None)
            if job_id is not None:
                self._files.remove_program(job_id)

    def scheduler_ready(self, scheduler: SchedulerProcess, ready: scheduler_protocol.Ready) -> None:
        job, instance = self._instances[scheduler]
        self._starts.finish(instance)
        self.core.scheduler_ready(job, instance, ordered=ready.ordered, can_save=ready.save, now_ms=self.now_ms())
        self._soon()

    def scheduler_part(self, scheduler: SchedulerProcess, part: scheduler_protocol.Part) -> None:
        job, instance = self._instances[scheduler]
        decisions, job_id = sum(len(actions) for _, actions in part.answers), self._job_ids.get(job, "")
        self._recent.answered(job_id, instance, decisions, leading=self.core.leading)
        if part.more:
            scheduler.pause()
        self.core.scheduler_answered(job, instance, part.answers, part.seq, part.more, self.now_ms())
        if decisions < MANY_DECISIONS and not self.core.output.ending:
            self.turns.now()
        else:
            # Let the event loop run before performing the effects. Either reading this many decisions took a while, or
            # a job is ending and the last text that its scheduler printed must still be read from another pipe.
            self.turns.soon()

    def scheduler_saved(self, scheduler: SchedulerProcess, saved: scheduler_protocol.Saved) -> None:
        job, instance = self._instances[scheduler]
        self.core.scheduler_saved(job, instance, saved.state, self.now_ms())
        if saved.error:
            self.scheduler_log(scheduler, f"tasksprint: {saved.error}\n")
        self._soon()

    def scheduler_failed(self, scheduler: SchedulerProcess, kind: str, error: str) -> None:
        job, instance = self._instances.pop(scheduler)
        self._schedulers.pop(instance, None)
        self._starts.finish(instance)
        self._log_scheduler_failure(job, kind, error)
        permanent = kind in ("protocol", "start") and not scheduler.was_start_disturbed
        self.core.scheduler_failed(job, instance, error, permanent=permanent, now_ms=self.now_ms())
        self._soon()

    def _log_scheduler_failure(self, job: int, kind: str, error: str) -> None:
        fields = {"job": self._job_ids.get(job, ""), "kind": kind, "error": error}
        self.logger.warning("the scheduler of job %(job)s has ended (%(kind)s): %(error)s", fields)

    def scheduler_closed(self, scheduler: SchedulerProcess) -> None:
        self._instances.pop(scheduler, None)

    def scheduler_log(self, scheduler: SchedulerProcess, text: str) -> None:
        job, _ = self._instances.get(scheduler, (0, 0))
        self.core.output.printed(self.core.machine, job, text)
        self._log(job, text)

    def _log(self, job: int, text: str) -> None:
        job_id = self._job_ids.get(job)
        if job_id is not None:
            self._files.log(job_id, text)

    # --- Errors ---

    def _do_tell_defect(self, effect: effects.Defect) -> None:
        self.logger.error("internal error: %(what)s", {"what": effect.text}, exc_info=effect.error)

    def _do_halt(self, effect: effects.Halt) -> None:
        self.logger.critical("%(reason)s", {"reason": effect.reason})
        if effect.condemns:
            jobs = abandoned_jobs.job_names(self.core.machine.status_jobs())
            self.logger.error("the journal will be set aside; %(jobs)s", {"jobs": abandoned_jobs.summary(jobs)})
            with contextlib.suppress(OSError):
                self.journal.mark_diverged(jobs)
        os._exit(exit_codes.DIVERGED)  # Exit without cleanup, because this process must not send anything more.
