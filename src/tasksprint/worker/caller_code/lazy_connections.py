"""Lets a worker open its own connection, or another object that cannot be sent, where a module does so on first use.

The field may be its own flag, as in `if cls.link is None:`. It then needs no warning. A separate flag, as in
`if not cls.ready:`, must also stay blank. Release 0.4 copies such a flag, so its setup is repeated only if it does
nothing but open connections, which are called *links* here.

`one_time_setups` deals with the flags that are plain globals or attributes of `self`.
"""

from __future__ import annotations

from collections.abc import Callable

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.resolved_paths import is_followed
from tasksprint.worker.caller_code.setup_flags import Block, Flag, SetupFlags
from tasksprint.worker.pickling import layout, transient
from tasksprint.worker.pickling.effects import ASSIGNS, RETURNS
from tasksprint.worker.pickling.layout import Step


def left_blank(setup_flags: SetupFlags, flags: list[Flag], is_sendable: Callable[[int], bool]) -> set[Step]:
    """Return those of one object's flags that a worker can keep blank without a warning."""
    records, left = setup_flags.users.records, set[Step]()
    found = ((each.step, records.part(each.number, each.step)) for each in flags)
    # The hints say nothing about an object that the script has made after the snapshot.
    parts = {step: it for step, it in found if it is not None and it in records.snapshot.records}
    unsent = {step: it for step, it in parts.items() if records[it].kind >= graph.OBJECT and not is_sendable(it)}
    if not (links := [each for each in flags if each.step in unsent]):
        return left
    # A class that holds its own instance. A worker makes another one, whose `__init__` must not be skipped.
    is_singleton = any(
        layout.signature(links[0].holder).endswith(f" {records[it].signature}") for it in unsent.values()
    )
    # For each link that a new object could replace, the blocks that test it or its flag.
    guards = {each.step: list(setup_flags.blocks(each)) for each in links if _is_like_new(records, unsent[each.step])}
    for flag in (each for each in flags if each.step not in unsent):
        blocks = list(setup_flags.blocks(flag))
        setups = [each for each in blocks if each.fills(flag)]
        only_open = setups and all(_only_opens(each, flag, links, is_singleton=is_singleton) for each in setups)
        if only_open and not (setup_flags.is_chosen(flag, setups) or setup_flags.is_seen_early(flag, blocks)):
            left.add(flag.step)
            for link in (it for it in links if it.step in guards and any(each.fills(it) for each in setups)):
                guards[link.step] += blocks
        elif is_singleton and any(map(_new_instance, setups)):
            guards.clear()  # The new instance would skip its setup, so the user needs the warning.
    return left | {it.step for it in links if it.step in guards and _is_reopened(setup_flags, it, guards[it.step])}


def _is_like_new(records: graph.Records, number: int) -> bool:
    is_changed_by_reading = records[number].signature.startswith((layout.STARTED_GENERATOR, "builtins.", "_io."))
    return not is_changed_by_reading and number not in records.hints.changed_results


def _is_reopened(setup_flags: SetupFlags, link: Flag, blocks: list[Block]) -> bool:
    """Return whether the module's code fills a field before it reads it, and the script has not chosen it."""
    getters = [each.function for each in blocks if each.fills(link)]
    is_filled = bool(getters) and all(map(is_followed, getters)) and not setup_flags.is_seen_early(link, blocks)
    return (is_filled or transient.has_cached_property(link.holder, link.step)) and not setup_flags.is_chosen(link, [])


def _only_opens(setup: Block, flag: Flag, links: list[Flag], *, is_singleton: bool) -> bool:
    """Return whether a setup changes nothing but its flag, some of the links, and the new instance of a singleton."""
    function, others = setup.function, setup.other_changes(flag)
    # A link's method may act outside the process, and release 0.4 does not repeat it. That is allowed here only if the
    # function returns the link, because 0.4 had no link to return, so working programs do not depend on that function.
    results = [each.path for each in function.effects if each.action == RETURNS]
    returned = [link for link in links if any(link.is_on(function, path) for path in results)]
    instance = _new_instance(setup) if is_singleton else None
    return bool(others) and all(
        (code is function and each.path[0] == instance)
        or any(link.is_on(code, each.path) for link in (links if each.action == ASSIGNS else returned))
        for code, each in others
    )


def _new_instance(setup: Block) -> str | None:
    """Return the name of `self` if a setup is in an `__init__`."""
    return next(iter(setup.function.code.co_varnames), None) if setup.function.code.co_name == "__init__" else None
