"""Where the results are that attempts of one job need: the rows of the view.  Pure.

A task may need a hundred thousand results, and most of them lie at a few clients.  So the view tells of many at once,
and they are kept as bits: a row is made of them when somebody asks for it.
"""

from __future__ import annotations

from tasksprint.view.numbers import WORD_BITS
from tasksprint.view.part import Supplier, Suppliers

Holder = tuple[str, str]  # (client, address)


class Rows:
    def __init__(self, job: int) -> None:
        self._job = job
        self._single: dict[int, Supplier] = {}  # by task
        self._many: dict[int, dict[Holder, int]] = {}  # word → holder → bits, as in `view.numbers`; of other tasks
        self._later: dict[int, int] = {}  # task → attempt, where it is not the first one

    def get(self, task: int) -> Supplier | None:
        row = self._single.get(task)
        if row is not None:
            return row
        for (client, address), bits in self._many.get(task // WORD_BITS, {}).items():
            if bits >> task % WORD_BITS & 1:
                return Supplier(self._job, task, self._later.get(task, 1), client, address, True, b"")
        return None

    def put(self, row: Supplier) -> None:
        self._single[row.task] = row

    def put_many(self, rows: Suppliers) -> None:
        """They count from now on, whatever was said of these tasks before."""
        holder, held = (rows.client, rows.address), rows.held
        for task in [task for task in self._single if task in held]:
            del self._single[task]
        if self._later and not self._many.keys().isdisjoint(held.words):  # the parts of one message share no word
            for task in [task for task in self._later if task in held]:
                del self._later[task]
        self._later.update(held.later)
        for word, bits in held.words.items():
            holders = self._many.setdefault(word, {})
            for other in list(holders):
                holders[other] &= ~bits
            holders[holder] = holders.get(holder, 0) | bits

    def clear(self) -> None:
        self._single.clear()
        self._many.clear()
        self._later.clear()

