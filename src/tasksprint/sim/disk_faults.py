"""Disks that are not what they were: lost, emptied, damaged, or replaced by an old copy.

Such a fault is a function over the platter of a coordinator that is down.  `DiskFaults` chooses when, so that what was
chosen is still there: at any time a majority of the disks holds all that its coordinators ever said.  A disk counts
among those again when its coordinator has caught up.
"""

from __future__ import annotations

import copy
from collections.abc import Sequence
from typing import Any

from tasksprint.sim.checkers.base import Watch
from tasksprint.sim.disk import Platter
from tasksprint.sim.faults import Faults, Target
from tasksprint.sim.truth import Truth
from tasksprint.sim.world import MS_US, World


def lose(platter: Platter, disk: int) -> None:
    """An empty disk.  A damaged one is no other case: what cannot be read is put aside."""
    platter.records, platter.snapshot, platter.disk, platter.trusted = [], None, disk, True


def put_back(platter: Platter, old: Platter) -> None:
    """An old copy of the folder takes its place.  The files are not those that the coordinator has written."""
    platter.records, platter.snapshot, platter.disk = list(old.records), old.snapshot, old.disk
    platter.trusted = False


WHILE_US = 200 * MS_US  # less than half an election: the leader leads on


class DiskFaults:
    """Faults of the disks of `seats`.  What differs from world to world is in the methods that raise here."""

    per_mille = 500  # of the runs have such faults ...
    mean_ms = (500, 6_000)  # ... this far apart, from and to

    def __init__(self, world: World, faults: Faults, truth: Truth, watch: Watch, seats: Sequence[Any]):
        self.world, self.faults, self.truth, self.watch, self.seats = world, faults, truth, watch, list(seats)
        self.dice = world  # where chance comes from
        self._copied: set[int] = set()

    def add(self, seat: Any) -> None:
        """Another coordinator has come."""
        self.seats.append(seat)

    def begin(self) -> None:
        if self.world.has("disks forget", self.dice.chance(self.per_mille)):
            self._repeat(self.dice.between(*self.mean_ms) * MS_US)

    def _repeat(self, mean_us: int) -> None:
        self.world.after(self.dice.exponential(mean_us), self._fire, mean_us)

    def _fire(self, mean_us: int) -> None:
        if self.faults.over:
            return
        seat = self.seats[self.dice.between(0, len(self.seats) - 1)]
        if seat.voter not in self._copied or self.dice.chance(300):
            self._copied.add(seat.voter)
            self.keep_copy(seat)
        elif self.is_harmless(seat):
            if seat.running:
                self.faults.crash(seat)
            self.hit(seat)
        self._repeat(mean_us)

    def is_behind(self, seat: Any) -> bool:
        """Its disk does not hold yet what its last one may have held; or it has never begun."""
        return self.is_empty(seat) or self.truth.is_replaced(seat.voter) or self.truth.journals[seat.voter].owes

    def is_harmless(self, seat: Any) -> bool:
        """Whether a majority of the others' disks is whole."""
        whole = [other.voter for other in self.seats if other is not seat and not self.is_behind(other)]
        if seat.voter not in self.truth.voters and any(
            other.voter not in (*whole, *self.truth.voters) for other in self.seats if other is not seat
        ):
            return False  # two that were removed may be all of an earlier table: nobody could tell them that it is old
        return self.truth.has_majority(whole)

    def replaced(self, seat: Any, what: str, records: list[bytes]) -> None:
        """Its disk holds these records now."""
        self.world.note(f"{what} {seat.name}")
        self.world.counters.hit(what)
        self.truth.replace(seat.voter, records)
        self.watch.tell("replaced", seat)

    def heal(self, *, everybody: bool = False) -> list[Target]:
        """As `Faults.heal`, for a majority of those whose disks are whole, and for all that are behind."""
        behind = [seat for seat in self.seats if self.is_behind(seat)]
        return self.faults.heal(behind, everybody=everybody, suffice=self._suffice)

    def _suffice(self, targets: list[Any]) -> bool:
        return self.truth.has_majority([target.voter for target in targets])

    def is_empty(self, seat: Any) -> bool:
        raise NotImplementedError

    def keep_copy(self, seat: Any) -> None:
        raise NotImplementedError

    def hit(self, seat: Any) -> None:
        """Change the disk of a seat that is down, and tell of it (`replaced`)."""
        raise NotImplementedError


class PlatterFaults(DiskFaults):
    """Those of the agreement world."""

    def __init__(self, world: World, faults: Faults, truth: Truth, watch: Watch, seats: Sequence[Any]):
        super().__init__(world, faults, truth, watch, seats)
        self._copies: dict[int, Platter] = {}
        for seat in self.seats:
            seat.disk.platter.disk = world.between(1, 1 << 40)

    def begin(self) -> None:
        super().begin()
        if self.world.has("disk replaced at once", self.world.seed % 13 == 5):
            self._repeat_replacement(self.world.between(300, 3_000) * MS_US)

    def _repeat_replacement(self, mean_us: int) -> None:
        self.world.after(self.world.exponential(mean_us), self._replace, mean_us)

    def _replace(self, mean_us: int) -> None:
        """Who alone has accepted what the leader proposes gets a new disk before the leader has written that itself.

        The others are cut off from the leader meanwhile.  All takes less time than an election.
        """
        if self.faults.over:
            return
        leaders = [seat for seat in self.seats if seat.leads and not seat.paused]
        others = [seat for seat in self.seats if seat.running and not seat.leads]
        if leaders and others:
            leader, hit = leaders[0], others[self.world.between(0, len(others) - 1)]
            away = [seat.name for seat in self.seats if seat not in (leader, hit)]
            pairs = [pair for name in away for pair in ((leader.name, name), (name, leader.name))]
            self.faults.cut_for(pairs, WHILE_US)
            leader.disk.stall(WHILE_US // 2)
            self.world.after(WHILE_US // 4, self._lose_now, hit)
        self._repeat_replacement(mean_us)

    def _lose_now(self, seat: Any) -> None:
        if not self.faults.over and seat.running and self.is_harmless(seat):
            self.faults.crash(seat, away_us=MS_US)
            lose(seat.disk.platter, self.world.between(1, 1 << 40))
            self.replaced(seat, "disk lost", [])

    def is_empty(self, seat: Any) -> bool:
        return not seat.disk.platter.records

    def keep_copy(self, seat: Any) -> None:
        self._copies[seat.voter] = copy.deepcopy(seat.disk.platter)

    def hit(self, seat: Any) -> None:
        platter = seat.disk.platter
        if self.world.chance(500):
            lose(platter, self.world.between(1, 1 << 40))
            self.replaced(seat, "disk lost", [])
        else:
            put_back(platter, self._copies[seat.voter])
            self.replaced(seat, "old copy put back", list(platter.records))
