"""Collects the hints with which a worker tells whether the object in some place is the one that the script has there.

The worker's `item_order` and `rebound_objects` use them.
"""

from collections.abc import Collection, Mapping
from enum import Enum
from typing import Any

from tasksprint.mirror.engines import is_engine
from tasksprint.mirror.modules import object_graph as graph
from tasksprint.mirror.modules.array_memory import root_or_self
from tasksprint.mirror.modules.item_order import Items
from tasksprint.mirror.modules.module_objects import NumberedObject
from tasksprint.mirror.modules.rebound_objects import cached_keys
from tasksprint.mirror.reading.script_code import ScriptCode
from tasksprint.pickling.effects import ASSIGNS
from tasksprint.pickling.layout import Route, is_atom

Nodes = Mapping[int, NumberedObject]


def orders(records: Mapping[int, graph.Record], nodes: Nodes) -> dict[int, list[int]]:
    """Label the items that have positions. Mutable ones need that only if they hold what cannot be sent."""
    found, holders = {}, set[int]()
    parts = {number for number, each in records.items() if each.kind == graph.OPAQUE}
    while parts := {records[each].parent for each in parts if each in records} - holders:
        holders |= parts
    for number, record in (it for it in records.items() if it[1].kind == graph.OBJECT and 1 in it[1].fields):
        if not (is_list := issubclass(type(nodes[number].value), list)) or number in holders:
            fields = (each for step, each in record.fields.items() if type(step) is int)
            items = Items([nodes[each[0]].value if type(each) is list else each for each in fields], is_list)
            if number in holders or items.have_fixed_labels():
                found[number] = items.labels()
    return found


def rebound(numbers: Collection[int], nodes: Nodes, script: ScriptCode) -> dict[int, tuple[Route, Any] | None]:
    """Return `Hints.rebound` for those of the objects that lie in the user's modules."""
    past = script.past_effects() if numbers else ()
    fields = {(id(code.objects_on(it.path)[-2]), it.path[-1]) for code, it in past if it.action == ASSIGNS}
    held = (it for it in numbers if nodes[it].parent in nodes and nodes[nodes[it].root].place is None)
    assigned = [it for it in held if (id(nodes[nodes[it].parent].value), nodes[it].step) in fields]
    found: dict[int, tuple[Route, Any] | None] = {it: None for it in assigned if nodes[it].is_unshared}
    roots = {it: id(root_or_self(nodes[it].value)) for it in assigned}
    for function in (it.value for it in nodes.values() if it.kind == graph.NAMED) if assigned else ():
        keys = cached_keys(function)  # A function may return one object for all arguments.
        for number in (it for it in assigned if len(keys.get(roots[it], ())) == 1) if keys else ():
            found[number] = (function.__module__, *function.__qualname__.split(".")), keys[roots[number]][0]
    return found


def unshared_in(tops: Collection[int], nodes: Nodes) -> set[int]:
    """Return some objects, and the parts that only they hold."""
    found = set(tops)
    for number, node in nodes.items() if tops else ():  # Parents come first.
        if node.is_unshared and node.parent in found:
            found.add(number)
    return found


def enum_values(records: Mapping[int, graph.Record], nodes: Mapping[int, NumberedObject]) -> dict[int, int]:
    members = ((it, nodes[it].value) for it, each in records.items() if each.kind == graph.OBJECT and it in nodes)
    values = ((it, each._value_) for it, each in members if issubclass(type(each), Enum))
    return {it: graph.fingerprint(each) for it, each in values if is_atom(each)}


def possible_databases(records: Mapping[int, graph.Record], nodes: Nodes) -> dict[int, Any]:
    """Return the objects that may hold a database in memory. A library's object stands for all of its inside."""
    found = {}
    for number, record in records.items():
        if record.kind == graph.OPAQUE or (record.kind == graph.LEAF and is_engine(type(nodes[number].value))):
            outer = number
            while records[outer].is_internal and records[outer].parent in records:
                outer = records[outer].parent
            if records[outer].kind >= graph.OBJECT and (outer == number or nodes[nodes[number].root].place is None):
                found[outer] = nodes[outer].value
    return found
