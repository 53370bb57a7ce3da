"""Finds the fields in which the script has replaced an object (see `worker.caller_code.rebound_objects`)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from tasksprint.worker.caller_code.resolved_paths import Code, is_output
from tasksprint.worker.pickling import bytecode
from tasksprint.worker.pickling.effects import ASSIGNS, CALLS, DROPS, RESULT, TESTS, Effect

Field = tuple[int, Any]  # The `id` of an object, and one of its attributes or keys.


def find(past: Iterable[tuple[Code, Effect]]) -> set[Field]:
    """Return the fields that some effects assign, unless they may also change the object there in place.

    An assignment alone is no proof, because it may not have run, or may have stored the same object again.
    """
    found, tested, changed, last_inputs = dict[Field, int](), set[Field](), set[int](), set[int]()
    for code, each in (it for it in past if it[1].action in (ASSIGNS, CALLS, DROPS, TESTS)):
        *holders, value = map(id, code.objects_on(each.path))
        field = holders[-1], each.path[-1]
        if each.action == TESTS:  # The import may already have run `if model is None: model = load()`.
            tested.add(field)
        elif each.action != ASSIGNS:
            last_inputs = {*holders, *(id(code.value_of(it)) for it in each.arguments)}
            changed.update(last_inputs if each.action == DROPS and not is_output(code, each.path) else ())
        else:
            changed.update(holders)
            is_returned = value in last_inputs and any(it[-1] == RESULT for it in each.arguments)  # `a = a.fit(rows)`
            if is_returned or each.lines.start in bytecode.augmented_lines(code.code):
                changed.add(value)
            elif field not in tested:
                found[field] = value
    return {field for field, value in found.items() if value not in changed}
