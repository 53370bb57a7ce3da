"""The known differences between this worker's state and the script's. No call runs while there is one.

Each text names the variable or the line, and the remedy. `receiver` decides what follows: an import of the script, or
an error.
"""

from collections.abc import Callable

from tasksprint.basics import refusals

IN_INITIALIZER = 'in an initializer, or pass state="spawn"'

_known: dict[str, tuple[str, Callable[[], bool]]] = {}  # By text: the module concerned, and whether it has ended.


def note(text: str, module: str = "", is_settled: Callable[[], bool] = bool) -> None:
    _known.setdefault(text, (module, is_settled))


def of_object(name: str, reason: str) -> str:
    return (
        f"{name} is not the same in the workers as in the script: {reason.removesuffix('.')}. Set it {IN_INITIALIZER}"
    )


def remaining() -> dict[str, str]:
    """Return the module that each difference concerns, by its text."""
    for text in [text for text, (_, is_settled) in list(_known.items()) if is_settled()]:
        _known.pop(text, None)
    return {text: module for text, (module, _) in _known.items()}


def error() -> RuntimeError | None:
    """Return the exception for a call, with a note for each further difference, or None if there is none."""
    if not _known or not (texts := list(remaining())):
        return None
    made = refusals.refusal(texts[0])
    for text in texts[1:10]:
        made.add_note(text)
    return made


def clear() -> None:
    _known.clear()
