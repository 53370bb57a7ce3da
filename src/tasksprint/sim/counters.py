"""How often the rare situations came up: a simulator that never meets them proves nothing about them.

A campaign adds the counters of its seeds; `EXPECTED` are those that must not stay at zero over a
campaign of some size, with a word on what each means.  `OF_AGREEMENT` are those of the agreement world alone.
"""

from __future__ import annotations

from collections import Counter


class Counters(Counter[str]):
    """Situations by name; a name is made by counting it."""

    def hit(self, name: str, times: int = 1) -> None:
        self[name] += times

    def silent(self, expected: dict[str, str]) -> list[str]:
        """The names in `expected` that never came up, in order."""
        return [name for name in expected if not self[name]]


OF_AGREEMENT: dict[str, str] = {  # what only a whole cluster can meet stands in EXPECTED
    "election": "a replica became leader",
    "commit after two elections": "an entry was chosen at least two ballots after it was first accepted",
    "entries overwritten": "a follower cut accepted entries that were never chosen",
    "torn tail": "a crash cut an append in its middle",
    "unsynced lost": "a crash lost whole writes that were not synced",
    "restart": "a replica came back from its disk",
    "disk lost": "a replica came back with an empty disk",
    "old copy put back": "a replica came back with an old copy of its journal",
    "majority of disks lost": "more disks were lost than the cluster promises to tolerate",
    "snapshot taken": "a log was compacted",
    "snapshot installed": "a replica got a snapshot from another",
    "leader crashed": "the leader was killed on purpose",
    "leader paused": "the leader stalled for a while",
    "leader cut off": "the leader lost its links while it led",
    "new leader hit": "a leader was killed or cut off in its first moments",
    "one-way cut": "a link worked in one direction only",
    "message lost": "a datagram was dropped",
    "message duplicated": "a datagram came twice",
    "message reordered": "a message overtook another on its link",
    "disk stalled": "a sync took longer than half an election",
    "leader resigned": "the leader stepped down for its slow disk",
    "read served": "a read-index read was confirmed",
    "member joined": "a new coordinator began with an entry of the log",
    "member left": "a coordinator heard that it had been removed",
    "change of members refused": "a leader found a change unsafe, or too early",
    "two leaders": "two replicas believed to lead at the same moment, in different ballots",
    "rotation torn": "a crash left a new snapshot beside the old journal",
    "entries in a promise": "a candidate got entries that it lacked",
    "first log in parts": "a leader's first log came in several messages",
}

EXPECTED: dict[str, str] = {
    **OF_AGREEMENT,
    # --- the whole cluster
    "coordinator joined": "a new coordinator began while jobs ran",
    "damage found": "a coordinator found a bit of its folder flipped",
    "file cut short": "a journal or a snapshot lost its end",
    "disk full": "a coordinator had no room for what it wrote",
    "sync failed": "a disk did not say what it had kept",
    "disk hung": "a disk did nothing for a while",
    "stopped for wrong memory": "a coordinator whose memory was wrong found out, and stopped",
    "answer in parts": "a scheduler's answer came in parts",
    "event told early": "the leader's scheduler was told of a task's end before the log had it",
    "leader cut off with an early event": "the leader lost its links before the report of such an end was logged",
    "leader change within an answer": "the leader changed between two parts of one answer",
    "scheduler crashed": "a scheduler's copy died",
    "lead handed over": "a leader resigned since it could not run a scheduler",
    "scheduler saved": "a scheduler's state was saved",
    "scheduler restarted": "no copy agreed with the log: a new generation began",
    "report parked": "a result came before one that it was made of",
    "task run again": "a lost result was made again",
    "job nondeterministic": "a result that was made again differed",
    "task slow": "a task ran on a machine that is much slower than the others",
    "third attempt": "a task ran for the third time",
    "result lost": "a client lost a result that it held",
    "result damaged": "a file of a result had another byte than it was given",
    "results kept over restart": "a client came back with what it held",
    "results named in parts": "a client held more results than its registration could name",
    "results gone after restart": "a client came back without",
    "client crashed": "a client was killed",
    "client stalled": "a client's loop stood still while its process ran",
    "client left": "a client handed its work back",
    "client joined late": "a client joined when jobs were running",
    "clients apart": "two clients could not talk to each other",
    "link broken": "a link closed between two messages",
    "node crashed": "a node died within a task",
    "program not started": "a client could not start a job's program, and another one could",
    "result not kept": "a client had no room for a result, and another one had",
    "node killed after grace": "a node did not stop when it was told to",
    "question answered": "somebody asked how the cluster is, or why a task waits",
    "mistake refused": "a request that cannot be right was answered with a sentence",
    "stranger refused": "somebody with another secret or another cluster's name was not let in",
    "nonsense ended a link": "a message that nobody understands closed its link",
    "strangers crowd": "somebody opened many connections, and said nothing on them",
    "operation raises": "a defect of ours ended the job that an entry of the log was about",
    "client's disk full": "a client found no room for a file of its own",
    "jobs removed": "ended jobs were removed, with the outputs that were kept",
    "caller died": "a process that was a job's scheduler was killed",
    "data given": "a caller gave data to the cluster",
    "message sent twice": "somebody sent a message to a job again, though it had been acknowledged",
    "calls taken over": "a later caller went on with the calls of an earlier one",
    "state restored from its snapshot": "the view went through a snapshot and back, and went on",
}
