"""Spares a worker's object that the script has replaced, if something else still uses it.

A worker usually gives the script's state to the object that it finds in the same place. After `config.ACTIVE =
load("b")`, that would also change the cached result of `load("a")`, so the state goes into a copy instead.
"""

from __future__ import annotations

import sys
from typing import Any

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.pickling import layout, trial_copies
from tasksprint.worker.pickling.layout import MISSING, Step


class ReboundObjects:
    def __init__(self, records: graph.Records) -> None:
        self._records = records
        self.spared: set[int] = set()  # The records whose state must not go into the object that was found.
        self._different: set[int] = set()  # Those of them whose objects differ, or have a part that does.

    def stand_in(self, number: int, fields: dict[Step, Any]) -> Any:
        """Return the object that gets a record's state. `fields` are those of its holder."""
        record = self._records[number]
        if number in self._records.hints.rebound and number not in self.spared and _is_shared(fields, record.step):
            self._compare(number, fields[record.step])
        if number not in self._different or not _is_plain(record, fields[record.step]):
            return fields[record.step]
        copy = layout.new_empty(type(fields[record.step]))
        layout.set_fields(copy, layout.fields_of(fields[record.step]))
        return copy

    def _compare(self, start: int, value: Any) -> None:
        records, waiting, different = self._records, [(start, value)], list[int]()
        for number, own in waiting:
            record, fields = records[number], layout.fields_of(own)
            if record.kind == graph.LEAF:
                self.spared.add(number)
                different += [number] * (trial_copies.digest(own) != record.content[0])
            elif record.kind == graph.TUPLE or _is_plain(record, own):
                self.spared.add(number)
                different += [number] * (list(fields) != list(record.fields))
                for step, item in record.fields.items():
                    part, found = records.part(number, step), fields.get(step, MISSING)
                    if part is None:
                        different += [number] * (item != graph.KEEP and not layout.is_same_atom(item, found))
                    elif records[part].signature != layout.signature(found):
                        different.append(number)
                    elif (records[part].parent, records[part].step) == (number, step):
                        waiting.append((part, found))
        for number in different:
            if number in self.spared and number not in self._different:
                self._different.add(number)
                different.append(records[number].parent)


def _is_plain(record: graph.Record, own: Any) -> bool:
    """Return whether a shallow copy can take the place of an object."""
    is_open = record.kind == graph.OBJECT and record.content is not None and layout.is_open(type(own))
    return is_open and not hasattr(type(own), "__del__") and layout.own_dict(own) is not own


def _is_shared(fields: dict[Step, Any], step: Step) -> bool:
    """Return whether an object has a holder other than the one with these fields, or is a view of an array."""
    probe = dict.fromkeys([0, 1], object())
    is_view = layout.is_array(fields[step]) and fields[step].base is not None
    return is_view or sys.getrefcount(fields[step]) > sys.getrefcount(probe[0])
