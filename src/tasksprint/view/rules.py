"""The rules by which the log is applied, and how a new release changes them while a cluster runs.

All coordinators apply the same log, and must come to the same state.  Two releases that place tasks in another way do
not.  So whatever `apply` does differently in a new release is a *rule*, and the replicated state names the version of
the rules in force, `World.rules`.

1.  A release knows the rules of its own version and of all before.  `RULES` is the registry: for each rule, the
    versions in which it changed, and what it has been from each of them on.
2.  Coordinators tell each other the newest version that they know, as the first word on each link.
3.  When every coordinator in the table of members has told that it knows a newer version, the leader logs `NewRules`.
    All apply the log by the new version from that entry on, and by the old one up to there, also when they start again.
4.  A coordinator that meets a version that it does not know ends, says so, and names the way out.  It can be an old
    release that comes back late.  A snapshot names the version under which it was made, so the same is true of it.

**To change what `apply` does**, add the next version to a rule, or a new rule with its old behaviour as version 1:

    "window_per_slot": {1: 2, 2: 3},       # from version 2 on, a client gets more work ahead

and ask for it where it matters: `world.rules.window_per_slot`, or `if world.rules.levels_by_load:`.  The release's own
version follows from the registry.  Old values stay, since a log, a backup or a new cluster begins with version 1.

**What is logged, stored and sent** changes by the same order:

*   A new field stands at the end and has a default.  Older releases ignore it.  What they send has the default.
*   A new operation of the log, and a new kind of piece in a snapshot, is made only where the rules in force know it.
*   A new kind of message goes only to who said in the handshake that he knows it (`wire.handshake`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

FIRST = 1  # of a cluster's log


@dataclass(frozen=True, slots=True)
class Rules:
    """Those of one version."""

    version: int
    window_per_slot: int  # ready attempts at a client: at least this many a slot
    keeps_outputs: int = False  # of ended jobs (kept.py)
    shares: int = False  # between users, and not between jobs (sharing.py)
    names_by_owner: int = False  # each user has names of his own for detached jobs (calls.py)
    keepers_stay: int = False  # no copy of a checkpoint goes to a client that is drained (saving.py)
    copies_end: int = False  # a new checkpoint does not end the copy of the one before (saving.py)
    awaits_all: int = False  # clients that had an earlier checkpoint are waited for, too (checkpoints.py)
    renews_programs: int = False  # one that is put again is kept for the submit that follows (jobs.py)
    hurries_last: int = False  # slow tasks near the end of a phase get a second attempt (second_attempts.py)
    blames_clients: int = False  # one that fails at what others can do is paused for the job (pauses.py)
    in_slices: int = False  # what happens to very many tasks goes on over several entries (world.Backlog)
    keeps_ids: int = False  # a job that has just left the state is not submitted a second time (World.left)
    hurries_few: int = False  # all tasks but one are most of a phase, also of two or three (second_attempts.py)
    early_events: int = False  # a decision may name the event that it has assumed (decisions.py)
    reruns_wait: int = False  # very many lost results are found, and made again, some at a time (placement.py)
    orders_in_slices: int = False  # very many withheld ends are told over several entries (events.py)
    stops_unwanted: int = False  # a finishing job need not walk all that its outputs depend on (jobs.py)
    refuses_overlap: int = False  # a decision that repeats decided answers fails no job (decisions.py)
    suspects_vote: int = False  # a client whose pause is over may give a vote that is missing (placement.py)
    evicts_many: int = False  # a full cache makes room for many results at once (cache.py)
    skips_lanes: int = False  # a job's lanes take turns, and those without room are not looked at (lane_table.py)
    retires: int = False  # released tasks that can never run again leave a few bytes (retiring.py)
    forgets_ids: int = False  # ids of ended jobs go with time, also when no other job ends (World.left)
    fails_over: int = False  # a machine's fault is not a try while some client may run the task (failover.py)
    cache_by_owner: int = False  # a cached result serves only the user who computed it (cache.py)
    withdraws: int = False  # a caller can kill a call on condition that it was never assigned (calls.py)
    relieves_stalls: int = False  # tasks that are queued behind long ones move to quicker clients (stalls.py)
    has_companions: int = False  # a job may serve another one (companions.py)
    relays_output: int = False  # the log may hold what a scheduler printed (coordinator/scheduler_output.py)


class UnknownRules(Exception):
    """The cluster has gone on to rules that this release does not know."""

    def __init__(self, version: int, newest: int) -> None:
        super().__init__(
            f"the cluster works by version {version} of its rules, and this release of TaskSprint knows them up to "
            f"version {newest}: install the release that the other coordinators have, and start this one again"
        )


class Rulebook:
    """What a release knows: rule → {the version in which it changed: what it is from there on}."""

    def __init__(self, changes: Mapping[str, Mapping[int, int]]) -> None:
        self.changes = changes
        self.newest = max(version for values in changes.values() for version in values)

    def at(self, version: int) -> Rules:
        """Raises UnknownRules."""
        if not FIRST <= version <= self.newest:
            raise UnknownRules(version, self.newest)
        values = {
            name: changes[max(begin for begin in changes if begin <= version)]
            for name, changes in self.changes.items()
        }
        return Rules(version, **values)


RULES = Rulebook({
    "window_per_slot": {1: 2},
    "keeps_outputs": {1: False, 2: True},
    "shares": {1: False, 2: True},
    "names_by_owner": {1: False, 2: True},
    "keepers_stay": {1: False, 2: True},
    "copies_end": {1: False, 2: True},
    "awaits_all": {1: False, 2: True},
    "renews_programs": {1: False, 2: True},
    "hurries_last": {1: False, 2: True},
    "blames_clients": {1: False, 2: True},
    "in_slices": {1: False, 2: True},
    "keeps_ids": {1: False, 3: True},
    "hurries_few": {1: False, 3: True},
    "early_events": {1: False, 4: True},
    "reruns_wait": {1: False, 4: True},
    "orders_in_slices": {1: False, 4: True},
    "evicts_many": {1: False, 4: True},
    "stops_unwanted": {1: False, 4: True},
    "refuses_overlap": {1: False, 4: True},
    "suspects_vote": {1: False, 4: True},
    "skips_lanes": {1: False, 5: True},
    "retires": {1: False, 5: True},
    "forgets_ids": {1: False, 5: True},
    "fails_over": {1: False, 6: True},
    "cache_by_owner": {1: False, 6: True},
    "withdraws": {1: False, 6: True},
    "relieves_stalls": {1: False, 6: True},
    "has_companions": {1: False, 6: True},
    "relays_output": {1: False, 6: True},
})  # fmt: skip
