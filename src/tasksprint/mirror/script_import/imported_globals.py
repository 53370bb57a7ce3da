"""Chooses the globals of a table that a worker takes from an import of the script, and describes that import."""

import sys
from types import FunctionType
from typing import Any

from msgspec.structs import replace

from tasksprint.executor.pickling.pickles import Pickled, plain
from tasksprint.mirror.copies.lenders import value_of
from tasksprint.mirror.copies.sent_globals import Checked
from tasksprint.mirror.script_import import script_source
from tasksprint.mirror.script_import.taken_globals import attributes_of
from tasksprint.pickling import by_value, effects, layout
from tasksprint.worker.caller_code.main import name_in


def source_entry(
    needed: Checked, taken: set[str], hashed: set[str], *, is_wanted: bool, initializes: bool
) -> Pickled | None:
    """Return the entry that a worker reads as a `Source`, or None if it has no reason or no way to import the script.

    It `is_wanted` if a worker may find that a module or a library lacks a setup. An initializer may use an imported
    object before it replaces it, for example to close it. For the `hashed` globals, see `text_hashes`.
    """
    doubtful = (
        taken
        | hashed
        | {name.partition(".")[0] for name, each in needed.items() if each.is_doubtful or each.is_partial}
    )
    if not (doubtful or is_wanted) or (source := script_source.guarded_script()) is None:
        return None
    codes = [it.__code__ for it in map(value_of, needed if initializes else ()) if type(it) is FunctionType]
    changes = source.changes(doubtful, {path for code in codes for path in effects.globals_stored(code)})
    lacking = {name.partition(".")[0] for name, each in needed.items() if each.is_partial or each.flaws.needs_import}
    lacking -= {name for name in lacking if layout.is_of_executor(type(value_of(name)))}
    is_needed = any(changes.get(name, ()) is not None for name in lacking | taken | hashed)
    whole = sorted(taken.union(name for name in needed if is_generated(value_of(name))))
    states = {name: each.flaws.state for name, each in needed.items() if each.flaws.state}
    links = [(name, *it) for name, each in needed.items() for it in each.flaws.connections]
    arrays = ((name, route) for name in sorted(taken) for route in needed[name].flaws.arrays)
    attributes = [(name, route, attributes_of(layout.follow(value_of(name), route))) for name, route in arrays]
    setups = source.setups(doubtful)
    made = plain((source.stored, changes, whole, source.rebound, setups, states, is_needed, links, attributes))
    return replace(made, modules=source.modules)


def taken_whole(used: Checked) -> set[str]:
    """Return the globals whose copies would lack some state that an import of the script gives them."""
    lossy = {name for name, each in used.items() if each.flaws.loss is not None and is_as_imported(name)}
    cached = (name for name, each in used.items() if each.flaws.changed_cache and each.flaws.changed_cache[1])
    return lossy.union(filter(script_source.can_import, cached))


def is_generated(value: Any) -> bool:
    is_class = issubclass(type(value), type) and name_in(sys.modules["__main__"], value)
    return bool(is_class) and by_value.is_generated(value)


def is_as_imported(name: str) -> bool:
    return script_source.methods_called(name.partition(".")[0]) == []
