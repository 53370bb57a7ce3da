"""Handles a library's object that has weak references to functions, as a signal of blinker or Django has.

Those cannot be sent. A worker keeps the receivers that its own imports connect, and warns if the script has others.
"""

from __future__ import annotations

from collections import Counter
from types import FunctionType, MethodType
from typing import Any
from weakref import ReferenceType

from tasksprint.worker.caller_code.counterparts import Counterparts
from tasksprint.worker.pickling import layout


def receivers_in(signal: Any) -> dict[layout.Step, list[str]]:
    """Return the names of the functions in each list or dict of an object that refers to one of them weakly."""
    fields = layout.fields_of(signal).items()
    return {step: _functions_in(each) for step, each in fields if _functions_in(each, is_weak_only=True)}


def _functions_in(container: Any, *, is_weak_only: bool = False) -> list[str]:
    items = layout.objects_in(container) if type(container) in (list, dict) else []
    parts = (it for each in items for it in (each if type(each) is tuple else [each]))
    found = (it() if issubclass(type(it), ReferenceType) else None if is_weak_only else it for it in parts)
    return [getattr(each, "__name__", "") for each in found if type(each) in (FunctionType, MethodType)]


class MissingReceivers:
    """Compares each signal once, after a call, because the initializer or that call may connect to it."""

    def __init__(self, own: Counterparts) -> None:
        self._own, self._compared = own, set[int]()

    def report(self) -> None:
        records, objects = self._own.records, self._own.objects
        for number in filter(objects.__contains__, records.hints.receivers.keys() - self._compared):
            self._compared.add(number)
            present = Counter(it for each in layout.fields_of(objects[number]).values() for it in _functions_in(each))
            if missing := Counter(records.hints.receivers[number]) - present:
                reason = f"only the script has connected {min(missing)} to it"
                records.report(number, None, reason, "Connect it in an initializer")
