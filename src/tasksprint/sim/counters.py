"""Counts rare events, because a simulation proves nothing about situations that it never reaches.

A campaign sums the counters of its seeds. `EXPECTED` lists and describes the counters that must not stay at zero in a
large campaign. `PAXOS_EVENTS` is the subset that the Paxos-only simulation can reach.
"""

from __future__ import annotations

from collections import Counter


class Counters(Counter[str]):
    """Counts of events by name. A name needs no declaration."""

    def hit(self, name: str, times: int = 1) -> None:
        self[name] += times

    def silent(self, expected: dict[str, str]) -> list[str]:
        """Return the names in `expected` whose count is zero, in their original order."""
        return [name for name in expected if not self[name]]


# The events that the Paxos-only simulation can reach, with their descriptions. EXPECTED adds the events that need a
# whole cluster.
PAXOS_EVENTS: dict[str, str] = {
    "election": "a replica became leader",
    "entry chosen after two elections": "an entry was chosen at least two ballots after it was first accepted",
    "entries overwritten": "a follower truncated accepted entries that were never chosen",
    "torn tail": "a crash interrupted an append partway",
    "unsynced writes lost": "a crash lost whole writes that were not synced",
    "restart": "a replica restarted from its disk",
    "disk lost": "a replica restarted with an empty disk",
    "old disk copy restored": "a replica restarted with an old copy of its journal",
    "disk rolled back": "a replica restarted with an old disk that looks intact",
    "journal set aside": "a replica that had started as the only voter from an old disk met the real cluster",
    "majority of disks lost": "more disks were lost than the cluster promises to tolerate",
    "snapshot taken": "a log was compacted",
    "snapshot installed": "a replica received a snapshot from another replica",
    "leader crashed": "the leader was killed on purpose",
    "leader paused": "the leader stalled for a while",
    "leader isolated": "the leader was isolated from the network",
    "new leader attacked": "a leader was killed or isolated right after its election",
    "one-way cut": "a link worked in one direction only",
    "message lost": "a datagram was dropped",
    "message duplicated": "a datagram was delivered twice",
    "message reordered": "a message overtook another on its link",
    "disk stalled": "a sync took longer than half an election timeout",
    "leader resigned": "the leader stepped down because its disk was slow",
    "read served": "a quorum confirmed a linearizable read",
    "member joined": "a new coordinator was added through a log entry",
    "member left": "a coordinator learned that it had been removed",
    "membership change refused": "a leader rejected a membership change as unsafe or too early",
    "two leaders": "two replicas acted as leader at the same time, in different ballots",
    "journal rotation interrupted": "a crash left a new snapshot beside the old journal",
    "entries in a promise": "a candidate received entries that it lacked",
    "new leader's log sent in several chunks": "a new leader needed several messages to send its log to a follower",
}

EXPECTED: dict[str, str] = {
    **PAXOS_EVENTS,
    # Events that need a whole cluster.
    "coordinator joined": "a new coordinator started while jobs were running",
    "corruption detected": "a coordinator detected corruption in its data directory",
    "journal truncated": "a journal file was truncated",
    "disk full": "a coordinator's write failed because its disk was full",
    "sync failed": "a sync failed with an I/O error",
    "disk hung": "a disk stopped responding for a while",
    "halted for corrupted memory": "a coordinator detected that its memory was corrupted, and stopped",
    "answer in parts": "a scheduler's answer to an event was split into several chunks",
    "event sent early": "the leader's scheduler received a task's completion event before it was logged",
    "leader isolated after an early event": "the leader was isolated before logging an event its scheduler had seen",
    "leader change within an answer": "the leader changed between two chunks of a scheduler's answer",
    "scheduler crashed": "a scheduler instance crashed",
    "leadership handed over": "a leader resigned because it could not run a scheduler",
    "scheduler saved": "a scheduler's state was saved",
    "scheduler restarted": "no scheduler instance matched the log, so a new generation started",
    "report parked": "a task's result was reported before the result of one of its inputs",
    "task run again": "a lost result was recomputed",
    "job nondeterministic": "a recomputed result differed from the original",
    "task slow": "a task ran on a machine that is much slower than the others",
    "third attempt": "a task ran for the third time",
    "result lost": "a client lost a stored result",
    "result damaged": "a byte of a result file was corrupted",
    "results survived a restart": "a client restarted with its stored results",
    "stored results reported in parts": "a client had more results than fit into its registration message",
    "results lost in a restart": "a client restarted without its stored results",
    "client crashed": "a client was killed",
    "client stalled": "a client's event loop stalled while its other threads kept running",
    "client left": "a client shut down cleanly and returned its tasks",
    "client joined late": "a client joined when jobs were running",
    "clients partitioned": "two clients could not reach each other",
    "connection reset": "a connection was reset",
    "node crashed": "a node crashed during a task",
    "program not started": "a client could not start a job's program, while another client could",
    "result not kept": "one client had no disk space for a result, but another client did",
    "node killed after grace period": "a node was killed because it did not stop a cancelled task in time",
    "query answered": "a status query was answered",
    "invalid request refused": "an invalid request was rejected with an error message",
    "unauthorized peer refused": "a peer with a wrong secret, cluster name or credential was rejected",
    "malformed message closed a connection": "a malformed message caused its connection to be closed",
    "idle connections opened": "an unauthenticated peer opened many idle connections",
    "operation raises": "an exception while handling a log entry failed the job that the entry belonged to",
    "client's disk full": "a client could not create a file because its disk was full",
    "jobs removed": "ended jobs were removed together with their retained outputs",
    "caller died": "a caller process, which acts as its job's scheduler, was killed",
    "data uploaded": "a caller uploaded data to the cluster",
    "message sent twice": "an already acknowledged message was sent to a job again",
    "calls resumed": "a restarted caller resumed the calls of its predecessor",
    "script disconnected": "the connections of an Executor's script were reset",
    "script killed": "the script of a named Executor was killed",
    "node restarted itself": "an Executor's node replaced its own process",
    "call cancelled": "a call was cancelled before it started",
    "actor's call interrupted": "a call of an actor was killed, or crashed its process",
    "actor lost with its saved state": "every copy of an actor's saved state was lost",
    "named actor resumed": "a later script continued the calls of a named actor",
    "stream read": "a stream was read to its end, or closed",
    "state restored from its snapshot": "the replicated state was replaced by a copy restored from its snapshot",
}
