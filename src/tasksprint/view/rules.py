"""Versioned rules for applying the log, which let a new release change behaviour while a cluster is running.

All coordinators apply the same log and must reach the same state. Two releases that place tasks differently would not.
So the replicated state records which version of the rules is in force (`ClusterState.rules`). Each release has one
version.

1. A release supports its own version and those of all earlier releases. `RULES` lists, for each rule, the versions in
   which it changed and its value from then on. `legacy.view` holds the algorithms that were replaced.
2. Coordinators exchange the newest version that they support in the first message on each connection.
3. When every member and every client supports a newer version, the leader logs `NewRules` (`coordinator.core.upgrade`).
   All coordinators apply the log under the old version up to that entry and under the new one after it.
4. A coordinator that finds an unknown version in the log or in a snapshot exits with a message that says what to do.

**To change what `apply` does**, use the version of the next release; the first change after a release adds it. Give a
number a new value from that version on:

    "window_per_slot": {1: 2, 8: 3},

or add a field to `Rules` that is named for the new behaviour, and keep the old behaviour where that field is false.
Never remove old values, because every log begins with version 1.

**To change what is logged, stored or sent**:

* Add a new field at the end, with a default. Older releases ignore it, and their records get the default.
* Produce a new log operation or a new kind of snapshot piece only if the rules in force support it.
* Send a new kind of message only to a peer that announced support for it in the handshake (`wire.handshake`).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import Any

FIRST = 1  # The version of the rules with which every log begins.
UNLIMITED = 1 << 62


def _since(version: int) -> bool:
    """Declare a rule that is false before `version`, and true from then on."""
    return field(default=False, metadata={"since": version})


@dataclass(frozen=True, slots=True)
class Rules:
    """The values of all rules in one version. Only the version is stored, so a rule can be renamed or split."""

    version: int
    # The number of runnable tasks per slot that a client may always have assigned at once. A client with short tasks
    # may get more.
    window_per_slot: int

    # --- Version 5 (release 0.2) ---
    defers_work: bool = _since(5)  # An entry does a bounded amount of work, and leaves the rest to later entries.
    shares_fairly: bool = _since(5)  # Placement gives users fair shares, and visits only the queues that have tasks.
    speculates: bool = _since(5)  # Slow tasks get speculative attempts, and queued tasks yield to other users.
    pauses_failing_clients: bool = _since(5)  # A client is paused for a job whose tasks fail only there.
    places_beside_votes: bool = _since(5)  # An attempt that has voted does not make its task wait for a client.
    rechecks_lost_results: bool = _since(5)  # A lost result counts again if a client has brought a copy.
    retires_tasks: bool = _since(5)  # A released task that can never run again becomes a tombstone.
    keeps_ended_jobs: bool = _since(5)  # The outputs and ids of ended jobs are kept.
    keeps_uploaded_programs: bool = _since(5)  # A program that is uploaded again stays until its job is submitted.
    names_have_owners: bool = _since(5)  # Each user has their own names for detached jobs.
    # A checkpoint stays until its successor is copied, to a client that is not draining.
    keeps_earlier_checkpoints: bool = _since(5)
    evicts_in_batches: bool = _since(5)  # A full result cache frees one percent more than it must.
    # A scheduler may get an event before it is logged, and may repeat applied answers.
    sends_events_early: bool = _since(5)

    # --- Version 6 (release 0.3) ---
    blames_machines: bool = _since(6)  # A machine's fault moves a task without using up a try.
    marks_results: bool = _since(6)  # A node can mark a result as uncacheable, or as computed on an unfit machine.
    cache_entries_have_owners: bool = _since(6)  # Each user has their own entries in the result cache.
    cache_covers_quorum: bool = _since(6)  # A task's identity in the result cache includes its quorum.
    rebalances: bool = _since(6)  # Tasks that are queued behind long ones move to other clients.
    paces_heartbeats: bool = _since(6)  # Heartbeats and client timeouts grow with the number of clients.
    has_companions: bool = _since(6)  # Jobs can have a grace time, privileges and companions.
    has_actors: bool = _since(6)  # Callers can start actors and withdraw calls.
    has_limits: bool = _since(6)  # The `limit` of a task is enforced.
    logs_scheduler_output: bool = _since(6)  # The log holds what the scheduler of an ending job has printed.
    # A job waits for two copies of its outputs, and only current checks of them count.
    copies_outputs_twice: bool = _since(6)
    marks_recomputations: bool = _since(6)  # A client is told when an attempt recomputes a lost result.
    moves_uploads: bool = _since(6)  # If one of two attempts of an upload ends, the caller uploads to the other.

    # --- Version 7 (release 0.4) ---
    retries_repaired_clients: bool = _since(7)  # A task may return to a client on which it met a machine's fault.
    # A disk's fault does not use up the try of a task with side effects.
    moves_side_effects_off_bad_disks: bool = _since(7)
    actors_wait_for_hosts: bool = _since(7)  # An actor waits for its saved state as long as no client could host it.
    hurries_mail: bool = _since(7)  # The tasks that carry calls to actors bypass the clients' limits.
    resumes_actors: bool = _since(7)  # A failed actor keeps its saved states, and can continue from one.
    recalls_calls: bool = _since(7)  # A call can be withdrawn while it waits on a client.
    finds_former_cache_keys: bool = _since(7)  # A cached call is also looked up under its key of release 0.2.
    follows_offers: bool = _since(7)  # An upload is placed on the client to which its caller has sent the data.
    caches_on_clients: bool = _since(7)  # Clients keep the results of cached calls that the log cannot hold.
    counts_raised_calls: bool = _since(7)  # A call that has raised an exception is recorded as such.
    knows_time_limits: bool = _since(7)  # Clients have a time limit, and a task that outlasts it repeatedly fails.

    # --- Version 8 (release 0.5) ---
    awaits_holders: bool = _since(8)  # An actor waits for the absent holders of its state for its job's grace time.
    returns_follow_timeout: bool = _since(8)  # A longer client timeout also lengthens the wait for a dead client.
    awaits_collection: bool = _since(8)  # Outputs that are not retained stay until their submitter has fetched them.
    mails_draining_clients: bool = _since(8)  # The calls that finish on a draining client can still reach actors.
    classifies_failed_fetches: bool = _since(8)  # Only a failed connection marks a client as unreachable.
    names_raised_calls: bool = _since(8)  # The latest exception of a job names the call by the script's number.

    # --- Version 9 (release 0.6) ---
    finds_own_former_keys: bool = _since(9)  # A call's former cache key also finds the entries of the job's owner.
    # A client that returns as the same process does not count against its tasks, which wait for that before they fail.
    acquits_stalled_clients: bool = _since(9)
    paces_upload_parts: bool = _since(9)  # A job has only a few of the cached parts of its uploads assigned at a time.
    follows_pending_inputs: bool = _since(9)  # An input that is still being computed attracts the tasks that need it.

    # --- Version 10 (release 0.7) ---
    feeds_idle_slots: bool = _since(10)  # Each tick moves queued tasks to all clients that have room for them.
    remembers_blamed_clients: bool = _since(10)  # A dead client is not forgotten while it counts against a task.
    sandboxes_guests: bool = _since(10)  # A guest's job runs only where the sandbox works, or is turned off.
    lists_removals: bool = _since(10)  # Removed jobs are listed, so that clients delete their data.
    compares_cached_code: bool = _since(10)  # A call does not use a cached result that other code has computed.
    keeps_failed_steps: bool = _since(10)  # A named actor lists its failed steps, so that no later call is lost.
    limits_stalls: bool = _since(10)  # A task fails if its clients keep stalling, and it has to start again each time.
    refuses_replays: bool = _since(10)  # An actor that cannot be saved fails instead of repeating its calls.
    copies_detached_results: bool = _since(10)  # A named Executor's uploads and results are kept on two machines.
    hosts_on_repaired_clients: bool = _since(10)  # An actor may return to a faulty client once that has restarted.
    forgets_dropped_copies: bool = _since(10)  # A drain does not wait for the copy of a result that has been dropped.

    # --- Version 11 (release 0.8) ---
    keeps_declined_tasks: bool = _since(11)  # A named Executor's task waits if every client has declined it.
    confines_guests: bool = _since(11)  # A client is told which jobs are those of guests.
    ends_errands: bool = _since(11)  # A named Executor's internal task for one client fails once that is gone.
    migrates_cache_entries: bool = _since(11)  # A cached call takes over the entry of one of its earlier keys.
    forgets_variables: bool = _since(11)  # An ended job keeps only the names of its variables.
    counts_gpu_instances: bool = _since(11)  # A client has as many GPUs as its inventory says, with MIG instances.
    stores_accounts: bool = _since(11)  # What a script says about its calls is logged, and stays with its job.

    # --- Version 12 (release 0.9) ---
    compares_variables: bool = _since(12)  # A cached call depends on the variables that it has asked for.
    numbers_machines: bool = _since(12)  # A job numbers the sessions of its clients, and so its nodes.

    def per_entry(self, limit: int) -> int:
        """Return `limit`, a maximum amount of work per log entry, or UNLIMITED if no work is deferred."""
        return limit if self.defers_work else UNLIMITED


class UnknownRules(Exception):
    """The cluster uses a version of the rules that this release does not support."""

    def __init__(self, version: int, newest: int) -> None:
        if version < newest:
            super().__init__(
                f"the cluster uses version {version} of its rules, which belongs to no release of TaskSprint: "
                "finish its jobs with the development build that wrote this log, then start with an empty "
                "data directory"
            )
            return
        super().__init__(
            f"the cluster uses version {version} of its rules, but this release of TaskSprint supports only up "
            f"to version {newest}: install the release that the other coordinators have, and restart this "
            "coordinator"
        )


class Rulebook:
    """All versions of the rules that a release supports, given as {rule: {first version: value}}."""

    def __init__(self, changes: Mapping[str, Mapping[int, int]]) -> None:
        self.changes = changes
        self.versions = sorted({version for values in changes.values() for version in values})
        self.newest = self.versions[-1]

    def at(self, version: int) -> Rules:
        """Return the rules of a version. Raises UnknownRules if the version is not supported."""
        if version not in self.versions:
            raise UnknownRules(version, self.newest)
        values: dict[str, Any] = {
            name: changes[max(begin for begin in changes if begin <= version)] for name, changes in self.changes.items()
        }
        return Rules(version, **values)


RULES = Rulebook({
    "window_per_slot": {1: 2},
    **{rule.name: {FIRST: False, rule.metadata["since"]: True} for rule in fields(Rules) if rule.metadata},
})  # fmt: skip
