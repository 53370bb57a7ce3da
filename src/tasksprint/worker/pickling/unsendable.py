"""The placeholder for a part of a global that cannot be pickled. It fails a call only if the call uses it."""

from __future__ import annotations

import sys
from typing import Any, NoReturn

from tasksprint.worker.pickling import notices
from tasksprint.worker.pickling.by_value import UnpicklableType

_OPERATIONS = """call bool len iter next contains getitem setitem delitem enter exit aenter aexit aiter anext await str
    format bytes int float complex index fspath neg pos abs invert lt le gt ge reduce reduce_ex copy deepcopy"""
_ARITHMETIC = "add sub mul matmul truediv floordiv mod pow lshift rshift and or xor"


class Unsendable:
    """Raises PicklingError with the given message when it is used, except by `repr`, `hash`, `==` and `is`."""

    __slots__ = ("__weakref__", "_message")

    def __init__(self, message: str) -> None:
        object.__setattr__(self, "_message", message)

    def __repr__(self) -> str:
        return f"<{message_of(self)}>"

    def __getattribute__(self, name: str) -> Any:
        # The worker itself may inspect the script's globals.
        if name == "__class__" and sys._getframe(1).f_globals.get("__name__", "").startswith("tasksprint."):
            return Unsendable
        if name in ("__isabstractmethod__", "__set_name__"):  # Python asks for these when it builds a class.
            raise AttributeError(name)
        _refuse(self)

    def __setattr__(self, name: str, value: Any) -> NoReturn:
        _refuse(self)


def message_of(placeholder: Unsendable) -> str:
    message: str = object.__getattribute__(placeholder, "_message")
    return message


def _refuse(placeholder: Unsendable, *_: Any, **__: Any) -> NoReturn:
    # The call may catch the exception and return a fallback value.
    notices.warn_unless_raised(f"a call has caught this error: {message_of(placeholder)}")
    raise UnpicklableType(message_of(placeholder))


for _name in [*_OPERATIONS.split(), *(side + name for name in _ARITHMETIC.split() for side in ("", "r"))]:
    setattr(Unsendable, f"__{_name}__", _refuse)
