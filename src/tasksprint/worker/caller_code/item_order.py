"""Puts the items of a worker's container into the script's order, so that equal positions hold the same item.

A record identifies an item by its position unless its key is an atom. An import that loops over a set fills its
containers in another order in each process, and a comparison by position would mix the parts of different items.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from types import FunctionType, ModuleType
from typing import Any

from tasksprint.worker.caller_code.object_graph import fingerprint
from tasksprint.worker.pickling import by_value, layout, trial_copies

LABEL_DEPTH, LABEL_FIELDS = 3, 50  # A label leaves out deeper objects, and those with more fields.


def _label(value: Any, depth: int = 0) -> int:
    """Return a hash of a value that is the same in each process. It leaves out the mutable objects in it."""
    kind = type(value)
    if layout.is_atom(value) or issubclass(kind, (*by_value.NAMED, ModuleType)):
        return fingerprint(value)
    if not (issubclass(kind, tuple | frozenset) or layout.has_identity(kind)):
        return fingerprint(trial_copies.digest(value))
    is_mutable = layout.has_identity(kind) and type(kind.__hash__) is not FunctionType
    if depth >= (1 if is_mutable else LABEL_DEPTH) or layout.length(value) > LABEL_FIELDS:
        return 0
    parts = [(0, each) for each in value] if kind is frozenset else layout.fields_of(value).items()
    total = sum(fingerprint((step, _label(each, depth + 1))) for step, each in parts if len(parts) <= LABEL_FIELDS)
    return fingerprint((layout.signature(value), total))


def marks_of(item: Any) -> dict[layout.Step, int]:
    """Return the labels of the fields that identify an item of a list. A number may be a count, or a process id."""
    fields = {} if layout.length(item) > LABEL_FIELDS else layout.fields_of(item)
    return {step: _label(it, 1) for step, it in fields.items() if not issubclass(type(it), int | float | None)}


def labels_of(container: Any, values: Sequence[Any]) -> list[int]:
    """Label a list's items or a dict's keys. `values` has what is at each position, which includes a dict's values."""
    if issubclass(type(container), list):
        return [sum(map(fingerprint, marks_of(each).items()), fingerprint(type(each))) for each in values]
    return list(map(_label, values[::2]))


def arrange(container: Any, labels: Sequence[int]) -> None:
    """Order the items like the script's `labels`. Those without a match fill the other positions in their own order."""
    values = [each for step, each in layout.fields_of(container).items() if type(step) is int]
    if (own := labels_of(container, values)) == labels[: len(own)]:
        return
    positions, size = defaultdict(list), len(values) // len(own)
    for at, label in enumerate(own):
        positions[label].append(at)
    matches = [positions[each].pop(0) if positions[each] else None for each in labels]
    others = iter(sorted(set(range(len(own))).difference(matches)))
    order = [*(next(others, None) if at is None else at for at in matches), *others]
    items = (each for at in order if at is not None for each in values[at * size : (at + 1) * size])
    layout.set_items(container, dict(enumerate(items)))
