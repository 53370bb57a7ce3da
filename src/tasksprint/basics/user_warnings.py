"""Makes the warnings that reach a script point at the user's own line.

That is the innermost line on the stack that belongs neither to TaskSprint nor to an installed library. A background
thread has no such line, so it uses the one that started it, such as `with Executor() as ex:`.
"""

import os
import sys
import threading
import warnings
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from logging import LogRecord

NAME = "tasksprint"  # The name of the logger, and the module that a filter of `warnings` can name.
_OURS = os.path.dirname(os.path.dirname(__file__)) + os.sep
_STANDARD = (os.path.dirname(os.__file__) + os.sep, "<frozen ")
_thread = threading.local()
_registries: dict[str, dict[Any, Any]] = {}  # For each text, where `warnings` records that it has shown it.


class MirrorWarning(RuntimeWarning):
    """Checking the script's state for changes is slow. `state="spawn"` checks nothing."""


def warn_user(text: str, category: type[Warning] = RuntimeWarning) -> None:
    """Issue a warning. Under the default filters, a text is shown once, however many lines cause it."""
    (path, number), registry = user_line(), _registries.setdefault(text, {})
    if registry.keys() - {"version"}:  # `warnings` clears the registry if the filters have changed since.
        registry[text, category, number] = True
    warnings.warn_explicit(text, category, path, number, NAME, registry)


def tell_user(text: str) -> None:
    """Tell the user about a routine event. This is logged as information if the script has configured logging."""
    import logging

    if (logger := logging.getLogger(NAME)).hasHandlers():
        logger.info("%s", text)
    elif logger.level <= logging.INFO and logger.manager.disable < logging.INFO:
        print(f"tasksprint: {text}", file=sys.stderr, flush=True)


def for_this_line[**P](target: Callable[P, None]) -> Callable[P, None]:
    """Wrap the target of a background thread, so that its warnings and log records point at the user's present line."""
    import logging

    logging.getLogger(NAME).addFilter(_locate)
    line = user_line()

    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        _thread.line = line
        target(*args, **kwargs)

    return run


def _locate(record: LogRecord) -> bool:
    import logging

    record.pathname, record.lineno = getattr(record, "user_line", None) or user_line()
    record.filename = os.path.basename(record.pathname)
    record.module = os.path.splitext(record.filename)[0]
    if not logging.getLogger(NAME).hasHandlers():  # Python then prints nothing but the message.
        record.msg = f"{record.pathname}:{record.lineno}: {record.levelname.lower()}: {record.getMessage()}"
        record.args = ()
    return True


def user_line() -> tuple[str, int]:
    """Return the file and the number of the user's line, or else those of the library that has called TaskSprint."""
    if hasattr(_thread, "line"):
        line: tuple[str, int] = _thread.line
        return line
    frame: Any = sys._getframe(1)
    caller = None
    while frame is not None:
        path = frame.f_code.co_filename
        if path.startswith(_OURS):
            caller = None
        elif "site-packages" in path or "dist-packages" in path:
            caller = caller or (path, frame.f_lineno)
        elif not path.startswith(_STANDARD):
            return path, frame.f_lineno
        frame = frame.f_back
    return caller or (NAME, 0)
