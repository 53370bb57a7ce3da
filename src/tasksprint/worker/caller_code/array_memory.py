"""Keeps the script's values for one array out of the other arrays that share its memory in a worker.

A worker writes those values into the array that it finds in the same place. After `data.TEST = data.ALL[10:20]`, that
array is a view of other rows of `ALL`. So the script says where each array lies in its *root*, the memory's owner.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tasksprint.worker.actors.array_views import address, reduce_view, root_of
from tasksprint.worker.pickling import layout, shared_memory

# A number that stands for the root, whether the array is a view, its order ("C" or "F"), its shape and its `_position`.
Placement = tuple[int, bool, str, tuple[int, ...], tuple[int, ...]]


def placements(objects: Mapping[int, Any]) -> dict[int, Placement]:
    """Describe the arrays among the script's numbered objects."""
    found, roots = {}, dict[int, int]()
    for number, each in (it for it in objects.items() if layout.is_array(it[1])):
        root, order = roots.setdefault(id(root_of(each)), number), "F" if each.flags.fnc else "C"
        found[number] = root, each.base is not None, order, each.shape, _position(each)
    return found


def root_or_self(value: Any) -> Any:
    return root_of(value) if layout.is_array(value) else value


def _position(array: Any) -> tuple[int, ...]:
    root = root_of(array)
    return root.nbytes, address(array) - address(root), *array.strides


class ArrayMemory:
    def __init__(self) -> None:
        # For the `id` of each root here, the memory that stands for each root of the script. The first is its own.
        self._roots: dict[int, dict[int | None, Any]] = {}

    def stand_in(self, own: Any, placement: Placement, *, is_replaced: bool) -> Any:
        """Return the array that gets the script's values. That is a copy if the memory of `own` is another array's."""
        (number, _, order, shape, position), root = placement, root_of(own)
        # The copy of a broadcast array or a sliding window may be huge.
        may_repeat_items = own.nbytes > root.nbytes or not (root.flags.forc or root.base is None)
        if own.shape != shape or may_repeat_items or shared_memory.is_mapped(own):
            return own
        has_moved = _position(own) != position
        is_like_copy = own.nbytes == root.nbytes and own.flags[order] and id(root) not in self._roots
        if is_replaced or (has_moved and not is_like_copy):
            return own.copy(order)
        versions = self._roots.setdefault(id(root), {None if has_moved else number: root})
        if has_moved or versions.get(number) is root:
            return own
        if not own.size or root.dtype.hasobject or not (root.flags.forc and layout.is_array(root)):
            return own.copy(order)
        if number not in versions:
            versions[number] = root.copy(order="K")
        view_of, (_, *arguments) = reduce_view(own, root)
        return view_of(versions[number], *arguments)
