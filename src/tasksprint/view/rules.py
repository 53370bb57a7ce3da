"""Versioned rules for applying the log, which let a new release change behaviour while a cluster is running.

All coordinators apply the same log and must reach the same state. Two releases that place tasks differently would not.
So the replicated state records which version of the rules is in force (`ClusterState.rules`). Each release has one
version.

1. A release supports its own version and those of all earlier releases. `RULES` lists, for each rule, the versions in
   which it changed and its value from then on. `legacy` describes the old versions and holds their algorithms.
2. Coordinators exchange the newest version that they support in the first message on each connection.
3. When every member supports a newer version, the leader logs `NewRules`. All coordinators apply the log under the old
   version up to that entry and under the new one after it, also after a restart.
4. A coordinator that finds an unknown version in the log or in a snapshot exits with a message that says what to do.

**To change what `apply` does**, use the version of the next release; the first change after a release adds it. Give a
number a new value from that version on:

    "window_per_slot": {1: 2, 8: 3},

or add a rule such as `"since_8": {1: False, 8: True}`, move the old behaviour to `legacy`, and call it under `if not
state.rules.since_8:`. Never remove old values, because every log begins with version 1.

**To change what is logged, stored or sent**:

* Add a new field at the end, with a default. Older releases ignore it, and their records get the default.
* Produce a new log operation or a new kind of snapshot piece only if the rules in force support it.
* Send a new kind of message only to a peer that announced support for it in the handshake (`wire.handshake`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

FIRST = 1  # The version of the rules with which every log begins.
UNLIMITED = 1 << 62


@dataclass(frozen=True, slots=True)
class Rules:
    """The values of all rules in one version."""

    version: int
    # The number of runnable tasks per slot that a client may always have assigned at once. A client with short tasks
    # may get more.
    window_per_slot: int
    since_5: bool = False  # The docstring of `legacy` lists what each of these changes.
    since_6: bool = False
    since_7: bool = False

    def per_entry(self, limit: int) -> int:
        """Return `limit`, a maximum amount of work per log entry, or UNLIMITED under rules before version 5."""
        return limit if self.since_5 else UNLIMITED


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
    "since_5": {1: False, 5: True},
    "since_6": {1: False, 6: True},
    "since_7": {1: False, 7: True},
})  # fmt: skip
