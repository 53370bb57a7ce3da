"""Writes the replicated state to a snapshot, and restores the state from a snapshot.

A snapshot is the state after one log entry, encoded as a sequence of chunks (`SnapshotChunk`, named `piece` in the
code). `Writer` builds the snapshot in short steps while further entries are applied: small records are encoded
immediately, and large ones are set aside and encoded later. Data that has not changed since the last snapshot reuses
the same chunk object (see `tasksprint.basics.snapshot_chunks`). This reuse applies to tasks (`task_pages`), events,
arguments, programs and saved scheduler states.

A snapshot holds only what cannot be derived. When it is read, the task queues, the capacity heaps and the timer heap
are rebuilt, and the lists of changes queued for clients start empty. That is safe because no decision of the state
machine depends on what these structures contained before.
"""

from collections.abc import Iterable, Iterator
from heapq import heapify
from itertools import islice
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tasksprint.basics.members import Members
from tasksprint.basics.snapshot_chunks import SnapshotChunk, SnapshotChunks
from tasksprint.limits import MIB, SNAPSHOT_VERSION
from tasksprint.view.client_changes import Removal
from tasksprint.view.jobs import jobs, removals
from tasksprint.view.jobs import retained_outputs as kept
from tasksprint.view.operations import Ballot, JobSpec
from tasksprint.view.placement import backoff, fair_share
from tasksprint.view.placement.task_queues import attempt_kind, need_of
from tasksprint.view.results.result_cache import CacheEntry, size_of
from tasksprint.view.rules import FIRST, RULES, Rulebook, UnknownRules
from tasksprint.view.script_account import FailedCall, ScriptAccount
from tasksprint.view.state import permit_records, task_pages
from tasksprint.view.state.bitsets import HeldResults, TaskSet
from tasksprint.view.state.cluster_state import ClusterState, Corrupt
from tasksprint.view.state.job_state import JobState
from tasksprint.view.state.records import (
    Checkpoint,
    Client,
    Event,
    KeptOutputs,
    Need,
    Pacing,
    PartialSave,
    Program,
    QueueKey,
    RetentionLimits,
    SavedState,
    Supply,
)
from tasksprint.view.state.stored_job import StoredJob, flattened, restored
from tasksprint.view.state.task_pages import TaskTable

CLIENTS_SLICE = 100
# The maximum number of events, cache entries or records of retained outputs in one snapshot chunk.
EVENTS_SLICE = 256
# The maximum number of checkpoints in one snapshot chunk. Each holds at most CHECKPOINT_BYTES.
CHECKPOINTS_SLICE = 64
# A snapshot chunk of events ends once its events reach this total size, even if it has fewer than EVENTS_SLICE.
EVENTS_BYTES = MIB
# The set of results that a client holds is a bitset with 64 results per word. This is the maximum number of words in
# one snapshot chunk. The writer also pauses each time it has encoded this many words.
HOLDS_SLICE = 4_000
# The fixed cost of encoding one snapshot chunk of a client's stored results equals that of encoding this many words of
# the bitset.
HOLDS_PIECE = 40

# Describes a snapshot chunk as (kind, job number, index within that kind). `read_piece` lists the kinds.
Row = tuple[str, int, int]


class Contents(Struct, array_like=True):
    """The first chunk of a snapshot: a table of contents for the other chunks."""

    version: int
    rows: list[Row]
    rules: int = FIRST  # The version of the rules under which the snapshot was made.


class Head(Struct, array_like=True):
    """The second chunk of a snapshot: the small, cluster-wide fields of `ClusterState`."""

    index: int
    digest: bytes
    time_ms: int
    ballot: Ballot
    amnesty_ms: int
    live_clients: list[str]
    dead: list[str]
    ended: list[int]
    ended_count: int
    next_job: int
    order: int
    served: list[QueueKey]
    refused: int
    urgent: list[tuple[int, int]]
    urgent_due: bool
    working: list[str]
    client_timeout_ms: int
    # For each job's packed program files: (hash, expected number of chunks, whether the upload is complete, value of
    # `ended_count` when the last job that used them ended). See `Program`. The files' data is stored in separate
    # snapshot chunks.
    programs: list[tuple[str, int, bool, int]]
    members: Members | None = None
    keep_rule: RetentionLimits = RetentionLimits()
    last_owner: str = ""
    utc_s: int = 0
    linking: list[tuple[int, int]] = []
    lost: dict[int, TaskSet] = {}
    notifying: list[tuple[tuple[int, int], list[tuple[int, Supply]]]] = []
    failing: list[tuple[tuple[int, int], int]] = []
    releasing: dict[int, list[int]] = {}
    left: dict[str, int] = {}
    ordering: list[int] = []
    reruns: list[tuple[tuple[int, Need], TaskSet]] = []
    # The (job, task) of each result for which held-back reports of dependent tasks must be checked again
    # (`EntryWork.parked_to_check`). Deferred work may add items that only the next log entry handles, so they must
    # be saved.
    judged: list[tuple[int, int]] = []
    retiring: dict[int, list[int]] = {}
    suspects: list[tuple[int, int]] = []


class Clients(Struct, array_like=True):
    clients: list[Client]
    # For each client in `clients`, the numbers of the tasks that are assigned to it, by job and in order of assignment.
    attempts: list[dict[int, list[int]]]


class Holds(Struct, array_like=True):
    client: str
    # The bitset of the tasks whose results the client holds in one job. This field and `later` are copied from
    # `HeldResults`.
    words: dict[int, int]
    later: dict[int, int]


_encode = msgspec.msgpack.Encoder().encode
_contents = msgspec.msgpack.Decoder(Contents)
_head = msgspec.msgpack.Decoder(Head)
_pacing = msgspec.msgpack.Decoder(Pacing)
_job = msgspec.msgpack.Decoder(StoredJob)
_spec = msgspec.msgpack.Decoder(JobSpec)
_events = msgspec.msgpack.Decoder(list[Event])
_checkpoints = msgspec.msgpack.Decoder(list[tuple[int, Checkpoint]])
_failures = msgspec.msgpack.Decoder(list[FailedCall])
_clients = msgspec.msgpack.Decoder(Clients)
_known = msgspec.msgpack.Decoder(list[tuple[bytes, CacheEntry]])
_kept = msgspec.msgpack.Decoder(list[KeptOutputs])
_removals = msgspec.msgpack.Decoder(list[Removal])
_holds = msgspec.msgpack.Decoder(Holds)
NO_SPEC = JobSpec("", [], [], b"", 0)

# The chunks that the next snapshot may reuse. Each is stored with a marker, which `Writer._same` compares to find out
# whether the encoded data has changed.
Kept = dict[Any, tuple[object, SnapshotChunk]]


# --- writing ----------------------------------------------------------------------------------------


class Writer:
    """Builds a snapshot of the state as it was when the writer was created.

    Further log entries may be applied to the state between the writer's steps.
    """

    def __init__(self, state: ClusterState, kept: Kept) -> None:
        """Start the snapshot. `kept` has the reusable chunks of the previous snapshot, if there was one."""
        self.index = state.index
        self.kept: Kept = {}
        self._old = kept
        self._rows: list[Row] = []
        self._rules = state.rules.version
        self._pieces: list[SnapshotChunk] = []
        self._add(("head", 0, 0), SnapshotChunk(_encode(head(state))))
        if state.sessions.pacing != Pacing():
            self._add(("pacing", 0, 0), SnapshotChunk(_encode(state.sessions.pacing)))
        if state.permits.limits:
            self._add(("permits", 0, 0), SnapshotChunk(permit_records.encode(state.permits)))
        if state.registry.removals:
            mark = removals.last(state), len(state.registry.removals)
            self._add(("removals", 0, 0), self._same("removals", mark, list(state.registry.removals.values())))
        for place, program in enumerate(state.registry.programs.values()):
            for part, data in enumerate(program.parts):
                self._add(("program", place, part), self._same(("program", place, part), data, data))
        work = [self._job(state, job) for job in state.jobs.values()]
        cache = self._cache(list(state.cached.entries), list(state.cached.entries.values()), state.cached.changes)
        work += [self._clients(state), cache, self._outputs(list(state.retention.kept.values()))]
        self._work = (slice for each in work for slice in each)

    def advance(self, slices: int) -> SnapshotChunks | None:
        """Do at most `slices` steps of up to about 1 ms each. Return the snapshot if it is complete, or None."""
        for _ in islice(self._work, slices):
            slices -= 1
        if slices:
            contents = SnapshotChunk(_encode(Contents(SNAPSHOT_VERSION, self._rows, self._rules)))
            return (contents, *self._pieces)
        return None

    def _add(self, row: Row, piece: SnapshotChunk) -> None:
        self._rows.append(row)
        self._pieces.append(piece)

    def _same(self, key: Any, mark: object, value: Any) -> SnapshotChunk:
        """Return `value` encoded as a chunk, reusing the previous snapshot's chunk if the data has not changed.

        The data counts as unchanged if the chunk stored under `key` has the same marker, `mark`.
        """
        known = self._old.get(key)
        if known is None or not (known[0] is mark or (isinstance(mark, tuple) and known[0] == mark)):
            known = (mark, SnapshotChunk(value if isinstance(value, bytes) else _encode(value)))
        self.kept[key] = known
        return known[1]

    def _job(self, state: ClusterState, job: JobState) -> Iterator[None]:
        """Encode the job's small fields now, and return an iterator that encodes its tasks and events in steps."""
        number, spec = job.number, job.spec
        saved, saving = job.scheduler.saved, list(job.scheduler.saving.parts)
        bare = replace(flattened(job), tasks={}, events=[], withheld={}, open=TaskSet(), spec=NO_SPEC, checkpoints={})
        bare.saved, bare.saving = SavedState(saved.event, b""), PartialSave(job.scheduler.saving.event, [])
        bare.account = ScriptAccount(job.calls.account.counts)
        if number in state.registry.ended:
            piece = self._same(("job", number), (job.state, job.changed, job.counts.refused), bare)
        else:
            piece = SnapshotChunk(_encode(bare))
            job.tasks = TaskTable(job.tasks)
        self._add(("job", number, 0), piece)
        self._add(("spec", number, 0), self._same(("spec", number), spec, spec))
        if failures := job.calls.account.failures:
            self._add(("failures", number, 0), self._same(("failures", number), failures, failures))
        for kind, parts in (("saved", [saved.data] if saved.data else []), ("saving", saving)):
            for part, data in enumerate(parts):
                self._add((kind, number, part), self._same((kind, number, part), data, data))
        for place, some in enumerate(slices(job.task_data.checkpoints.items(), CHECKPOINTS_SLICE)):
            self._add(("checkpoints", number, place), SnapshotChunk(_encode(some)))
        return self._long(number, job.tasks, list(job.feed.events), list(job.feed.withheld.values()))

    def _long(self, job: int, tasks: dict[int, Any], events: list[Event], withheld: list[Event]) -> Iterator[None]:
        if isinstance(tasks, TaskTable):
            for page in tasks.touched():
                tasks.pack_page(page)
                yield
            for page, piece in sorted(tasks.pages.items()):
                self._add(("page", job, page), piece)
            for task, piece in sorted(tasks.large.items()):
                self._add(("args", job, task), piece)
        for some in groups(events):
            row = ("events", job, some[0].seq)
            self._add(row, self._same(row, (some[0].seq, some[-1].seq, len(some)), some))
            yield
        for place, some in enumerate(groups(withheld)):
            self._add(("withheld", job, place), SnapshotChunk(_encode(some)))
            yield

    def _cache(self, names: list[bytes], known: list[CacheEntry], changes: int) -> Iterator[None]:
        for place, some in enumerate(slices(zip(names, known, strict=True), EVENTS_SLICE)):
            self._add(("known", 0, place), self._same(("known", place), (changes,), some))
            yield

    def _outputs(self, kept: list[KeptOutputs]) -> Iterator[None]:
        for place, some in enumerate(slices(kept, EVENTS_SLICE)):
            self._add(("kept", 0, place), SnapshotChunk(_encode(some)))
            yield

    def _clients(self, state: ClusterState) -> Iterator[None]:
        """Encode the clients immediately, and return an iterator that adds them and their result sets to the snapshot.

        The clients' chunks must come after the tasks' chunks, because clients refer to the tasks' attempts.
        """
        made: list[SnapshotChunk] = []
        for some in slices(state.clients.values(), CLIENTS_SLICE):
            bare = [replace(client, attempts={}, holds={}, floor=0, log=None, keeps={}) for client in some]
            attempts = [{job: list(assigned) for job, assigned in client.attempts.items()} for client in some]
            made.append(SnapshotChunk(_encode(Clients(bare, attempts))))
        # Copying each client's set of stored results here would be slow: with a thousand clients the bitsets are
        # sparse, and each result may take a whole word. A set is instead copied just before it is modified (see
        # `result_locations.writable_holds`).
        clients = state.clients.values()
        state.sessions.unsaved = {
            (client.id, job): client.holds[job] for client in clients for job in sorted(client.holds)
        }
        return self._known(made, state.sessions.unsaved)

    def _known(self, clients: list[SnapshotChunk], unsaved: dict[tuple[str, int], HeldResults]) -> Iterator[None]:
        for place, piece in enumerate(clients):
            self._add(("clients", 0, place), piece)
        words = 0  # The number of bitset words encoded since the last yield.
        for client, job in list(unsaved):
            held = unsaved.pop((client, job))
            parts = [held.words] if len(held.words) <= HOLDS_SLICE else slices(held.words.copy().items(), HOLDS_SLICE)
            for place, some in enumerate(parts if held else ()):
                part = Holds(client, dict(some), {} if place else held.later)
                self._add(("holds", job, place), SnapshotChunk(_encode(part)))
                words += len(some) + HOLDS_PIECE
                if words >= HOLDS_SLICE:
                    words = 0
                    yield


def slices(items: Iterable[Any], size: int) -> Iterator[list[Any]]:
    rest = iter(items)
    while piece := list(islice(rest, size)):
        yield piece


def groups(events: list[Event]) -> Iterator[list[Event]]:
    """Split events into groups, one for each snapshot chunk.

    Where a group ends does not depend on later events, so later snapshots can reuse the chunks of full groups.
    """
    start = size = 0
    for place, event in enumerate(events):
        size += event.size
        if place - start + 1 == EVENTS_SLICE or size >= EVENTS_BYTES:
            yield events[start : place + 1]
            start, size = place + 1, 0
    if start < len(events):
        yield events[start:]


def head(state: ClusterState) -> Head:
    leadership, sessions, registry = state.leadership, state.sessions, state.registry
    placement, backlog = state.placement, state.backlog
    programs = [(name, one.expected, one.complete, one.ended) for name, one in registry.programs.items()]
    return Head(
        state.index, state.history.digest, state.time_ms, leadership.ballot, leadership.amnesty_ms,
        list(state.live_clients), list(sessions.dead), list(registry.ended), registry.ended_count, registry.next_job,
        registry.order, placement.served, state.history.refused, sorted(placement.urgent), placement.urgent_due,
        list(placement.working), sessions.client_timeout_ms, programs, leadership.members, state.retention.rule,
        placement.last_owner, leadership.utc_s, list(backlog.linking), backlog.lost, list(backlog.notifying.items()),
        list(backlog.failing.items()), backlog.releasing, registry.left, sorted(backlog.ordering),
        list(placement.reruns.items()), list(state.entry.parked_to_check), backlog.retiring, sorted(sessions.suspects),
    )  # fmt: skip


# --- reading ----------------------------------------------------------------------------------------


def read(pieces: SnapshotChunks, rulebook: Rulebook = RULES) -> ClusterState:
    """Return the state in a snapshot.

    Raises:
        Corrupt: If the chunks are damaged or have an unsupported format version.
        UnknownRules: If the snapshot was made under the rules of a later release.
    """
    try:
        if not pieces:
            raise Corrupt("the snapshot is empty")
        contents = _contents.decode(pieces[0].data)
        # Check the version of the rules first, because a later version may change the meaning of everything else.
        rules = rulebook.at(contents.rules)
        if contents.version != SNAPSHOT_VERSION:
            problem = f"has format version {contents.version}, but this release reads version {SNAPSHOT_VERSION}"
            raise Corrupt(f"the snapshot {problem}")
        if len(contents.rows) != len(pieces) - 1 or contents.rows[0] != ("head", 0, 0):
            raise Corrupt("the snapshot's chunks do not match its table of contents")
        state = ClusterState(rulebook)
        state.rules = rules
        read_head(state, _head.decode(pieces[1].data))
        for row, piece in zip(contents.rows[1:], pieces[2:], strict=True):
            read_piece(state, row, piece)
        rebuild(state)
        return state
    except Corrupt, UnknownRules, MemoryError:
        raise
    except Exception as error:  # An inconsistent snapshot can cause any kind of exception.
        raise Corrupt(f"the snapshot cannot be read: {error!r}") from error


def read_head(state: ClusterState, head: Head) -> None:
    history, leadership, sessions = state.history, state.leadership, state.sessions
    registry, placement, backlog = state.registry, state.placement, state.backlog
    state.index, state.time_ms, state.live_clients = head.index, head.time_ms, dict.fromkeys(head.live_clients)
    state.retention.rule, state.entry.parked_to_check = head.keep_rule, dict.fromkeys(head.judged)

    history.digest, history.refused = head.digest, head.refused
    history.digests.append((head.index, head.digest))

    leadership.ballot, leadership.amnesty_ms = head.ballot, head.amnesty_ms
    leadership.members, leadership.utc_s = head.members, head.utc_s

    sessions.dead, sessions.suspects = dict.fromkeys(head.dead), dict.fromkeys(head.suspects)
    sessions.client_timeout_ms = head.client_timeout_ms

    registry.ended, registry.ended_count, registry.left = dict.fromkeys(head.ended), head.ended_count, head.left
    registry.next_job, registry.order = head.next_job, head.order
    for name, expected, complete, ended in head.programs:
        registry.programs[name] = Program([], expected, complete, ended)

    placement.served, placement.last_owner, placement.reruns = head.served, head.last_owner, dict(head.reruns)
    placement.urgent, placement.urgent_due = dict.fromkeys(head.urgent), head.urgent_due
    placement.working = dict.fromkeys(head.working)

    backlog.linking, backlog.ordering = dict.fromkeys(head.linking), dict.fromkeys(head.ordering)
    backlog.notifying, backlog.failing = dict(head.notifying), dict(head.failing)
    backlog.lost, backlog.releasing, backlog.retiring = head.lost, head.releasing, head.retiring


def read_piece(state: ClusterState, row: Row, piece: SnapshotChunk) -> None:
    kind, number, which = row
    data = piece.data
    if kind == "program":
        list(state.registry.programs.values())[number].parts.append(data)
    elif kind == "pacing":
        state.sessions.pacing = _pacing.decode(data)
    elif kind == "permits":
        state.permits = permit_records.decode(data)
    elif kind == "removals":
        state.registry.removals = {(each.job_id, each.user): each for each in _removals.decode(data)}
    elif kind == "clients":
        read_clients(state, _clients.decode(data))
    elif kind == "known":
        for identity, known in _known.decode(data):
            state.cached.entries[identity] = known
            state.cached.size += size_of(known)
    elif kind == "kept":
        state.retention.kept.update({row.job: row for row in _kept.decode(data)})
    elif kind == "job":
        job = restored(_job.decode(data))
        job.tasks = TaskTable() if job.number not in state.registry.ended else {}
        state.jobs[job.number] = job
        state.registry.numbers[job.job_id] = job.number
    elif kind == "holds":
        holds = _holds.decode(data)
        results = state.clients[holds.client].holds.setdefault(number, HeldResults())
        results.words.update(holds.words)
        results.later.update(holds.later)
    else:
        read_of_job(state.jobs[number], kind, which, piece)


def read_of_job(job: JobState, kind: str, which: int, piece: SnapshotChunk) -> None:
    data, tasks = piece.data, job.tasks
    if kind == "page" and isinstance(tasks, TaskTable):
        tasks.pages[which] = piece
    elif kind == "args" and isinstance(tasks, TaskTable):
        tasks.large[which] = piece
    elif kind == "events":
        job.feed.events += _events.decode(data)
    elif kind == "withheld":
        job.feed.withheld.update({event.task: event for event in _events.decode(data)})
    elif kind == "checkpoints":
        job.task_data.checkpoints.update(_checkpoints.decode(data))
    elif kind == "failures":
        job.calls.account.failures = _failures.decode(data)
    elif kind == "spec":
        job.spec = _spec.decode(data)
    elif kind == "saved":
        job.scheduler.saved = SavedState(job.scheduler.saved.event, data)
    elif kind == "saving":
        job.scheduler.saving.parts.append(data)
    else:
        raise Corrupt(f"the snapshot has a chunk of the unknown kind {kind!r}")


def read_clients(state: ClusterState, chunk: Clients) -> None:
    for client, lists in zip(chunk.clients, chunk.attempts, strict=True):
        state.clients[client.id] = client
        client.floor = client.number
        for number, task_numbers in lists.items():
            client.attempts[number] = {
                task_number: live(state, client, number, task_number) for task_number in task_numbers
            }


def live(state: ClusterState, client: Client, job: int, task: int) -> Any:
    """Return the task's `Attempt` object for this client, so that the task and the client refer to the same object."""
    for attempt in state.jobs[job].tasks[task].attempts:
        if attempt.client == client.id:
            return attempt
    raise Corrupt(f"the snapshot lists an attempt on a client that is missing from the record of task {task}")


def rebuild(state: ClusterState) -> None:
    """Rebuild the indexes, heaps and totals that a snapshot omits."""
    state.placement.stale_capacity = dict.fromkeys(state.live_clients)
    state.placement.stale_load = dict.fromkeys(state.live_clients)
    for client_id in state.live_clients:
        state.placement.capacity.join(state.clients[client_id])
    state.sessions.draining = {
        client_id: None for client_id in sorted(state.live_clients) if state.clients[client_id].draining is not None
    }
    state.sessions.copy_sources = {
        client_id: None for client_id in sorted(state.live_clients) if state.clients[client_id].copies
    }
    for job in state.jobs.values():
        state.registry.timers += [(due, order, job.number, name) for name, (due, order) in job.scheduler.timers.items()]
        if job.state == "finishing" and job.result.pinned < len(job.result.outputs):
            state.backlog.pinning[job.number] = None
        if job.result.ending is not None:
            state.backlog.ending[job.number] = None
        if job.actors:
            state.registry.actor_jobs[job.number] = None
        if job.calls.declined:
            state.registry.declined_jobs[job.number] = None
        if job.result.stopping:
            state.backlog.stopping[job.number] = None
        if isinstance(job.tasks, TaskTable):
            for page, piece in job.tasks.pages.items():
                enqueue_page(state, job, page * task_pages.PAGE_TASKS, piece)
    heapify(state.registry.timers)
    known = (state.clients[client_id] for client_id in (*state.live_clients, *state.sessions.dead))
    state.sessions.pauses = [
        (end, client.id) for client in known for end in backoff.deadlines(client) if state.time_ms < end
    ]
    heapify(state.sessions.pauses)
    state.registry.ended_bytes = sum(jobs.size_of_ended(state.jobs[number]) for number in state.registry.ended)
    kept.rebuild(state)
    fair_share.rebuild(state)


def enqueue_page(state: ClusterState, job: JobState, first: int, page: SnapshotChunk) -> None:
    """Add the unfinished tasks in one chunk of task records to `job.open`, and queue those that can be placed."""
    codes = task_pages.codes(page)
    for code in task_pages.PLAIN.keys() & set(codes):
        kind, need = task_pages.PLAIN[code]
        waiting = TaskSet()
        waiting.add_bits(first, bits_of(codes, {code}))
        state.placement.queues.open(QueueKey(kind, job.number, need)).update(waiting)
    for group in task_pages.special(page) if task_pages.SPECIAL in codes else ():
        task = job.tasks[group[0]]
        found = attempt_kind(task, job.counting(task))
        if found is not None:
            state.placement.queues.open(QueueKey(found, job.number, need_of(task))).update(TaskSet.of(group))
    job.open.add_bits(first, bits_of(codes, set(codes) - {task_pages.ENDED}))


def bits_of(codes: bytes, wanted: set[int]) -> int:
    """Return a bitmask in which bit i is set if `codes[i]` is in `wanted`."""
    digits = bytearray(b"0" * 256)
    for code in wanted:
        digits[code] = ord("1")
    return int(codes.translate(digits)[::-1], 2)
