"""Who the coordinators of a cluster are: a table that the log carries.

Each change of it is an entry of its own, a list with this table as its only operation.  So the view applies it like
everything else, and agreement, which reads no other entry, knows it by its first bytes (`read_entry`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec
from msgspec import Struct

from tasksprint.codec import pack
from tasksprint.limits import TOKENS_REVOKED


class Member(Struct, array_like=True, frozen=True, gc=False):
    id: int  # never used again for another one
    name: str = ""  # for people
    address: str = ""
    votes: bool = True  # else it gets the log, and counts for nothing
    disk: int = 0  # the number of the journal with which it began
    replaces: int = 0  # this one goes when the new one votes

    def changed(self, **fields: Any) -> Member:
        return msgspec.structs.replace(self, **fields)


class Members(Struct, array_like=True, frozen=True, gc=False, tag="members"):
    number: int  # grows by one with each change
    next_id: int
    table: tuple[Member, ...]
    revoked: tuple[str, ...] = ()  # ids of tokens with which nobody may join any more
    election_ms: int = 0  # a leader that is silent for so long is replaced; 0: ELECTION_MS

    @property
    def voters(self) -> tuple[int, ...]:
        return tuple(member.id for member in self.table if member.votes)

    def get(self, id: int) -> Member | None:
        return next((member for member in self.table if member.id == id), None)

    def has_lost(self, id: int) -> bool:
        """It was a member once, and is none any more."""
        return id < self.next_id and self.get(id) is None

    def changed(self, table: Iterable[Member]) -> Members:
        """The next table."""
        ordered = tuple(sorted(table, key=lambda member: member.id))
        next_id = max([self.next_id, *[member.id + 1 for member in ordered]])
        return self._next(next_id=next_id, table=ordered)

    def _next(self, **fields: Any) -> Members:
        return msgspec.structs.replace(self, number=self.number + 1, **fields)

    def with_member(self, member: Member) -> Members:
        """With that one, new or in the place of what was known of it."""
        return self.changed([*[other for other in self.table if other.id != member.id], member])

    def revoking(self, token: str) -> Members:
        return self._next(revoked=(*self.revoked, token)[-TOKENS_REVOKED:])

    def with_election(self, election_ms: int) -> Members:
        return self._next(election_ms=election_ms)

    def without(self, id: int) -> Members:
        return self.changed(member for member in self.table if member.id != id)


def founders(voters: Iterable[int], addresses: dict[int, str] | None = None) -> Members:
    """The table with which a cluster begins; it is not in the log."""
    known = addresses or {}
    table = tuple(Member(id, f"coordinator-{id}", known.get(id, "")) for id in sorted(voters))
    return Members(1, table[-1].id + 1, table)


NOBODY = Members(0, 1, ())
MARK = pack([NOBODY])[2:10]  # the tag; before it stand a list of one, and how many fields this release knows
_entry = msgspec.msgpack.Decoder(tuple[Members])


def make_entry(members: Members) -> bytes:
    return pack([members])


def read_entry(data: bytes) -> Members | None:
    """The table that this entry of the log names; None: it is any other entry."""
    return _entry.decode(data)[0] if data[2:10] == MARK else None


def first_table(last: Members, decided: Members, *, is_original: bool) -> Members:
    """The table from which a coordinator's log goes on, of the two that it has written down beside its journal.

    One that was not decided may never be: it counts where the log has it.  Where the journal is lost or a copy, its
    newcomers count, too, or we might believe to be alone and begin another cluster.  A removal never counts so: we
    would tell a member that it was removed, and would not ask it what we have forgotten.
    """
    return decided if is_original or any(last.has_lost(member.id) for member in decided.table) else last
