"""Gives a worker's loggers the script's configuration, and keeps later imports from undoing that."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Any


class ScriptLoggers:
    """The loggers that the script has configured."""

    def __init__(self) -> None:
        self.is_active = False
        # The attributes that each logger has got, and its handler for the script or None.
        self._configured: dict[Any, tuple[dict[str, Any], Any]] = {}

    def apply(
        self,
        states: Mapping[str, tuple[int, bool, bool]],
        custom: Collection[str],
        disabled_level: int,
        make_handler: Callable[[Any], Any] | None,
    ) -> None:
        """Give the loggers the script's levels. The first three arguments are the fields of `Setup` about logging.

        Each logger that has handlers in the script gets one from `make_handler`. Without that function, records go to
        standard error unless the worker configures handlers of its own.
        """
        if not states and not disabled_level:
            return
        import logging

        manager, waiting, self.is_active = logging.Logger.manager, dict(states), True
        get_logger = manager.getLogger

        def configured(name: str) -> logging.Logger:
            logger = logging.root if name == logging.root.name else get_logger(name)
            if name in waiting:
                level, propagates, has_handlers = waiting.pop(name)
                fields = {"level": level, "disabled": False} | ({"propagate": propagates} if make_handler else {})
                self._configured[logger] = fields, make_handler(logger) if make_handler and has_handlers else None
                _configure(logger, *self._configured[logger])
            return logger

        logging.disable(disabled_level)
        # A handler on the root logger would make an initializer's `basicConfig` do nothing.
        if make_handler is None and logging.lastResort and any(has_handlers for *_, has_handlers in states.values()):
            logging.lastResort.setLevel(logging.NOTSET)
        for name in states.keys() - set(custom):
            configured(name)
        if waiting:  # Only its own module can create a logger that has a class of its own.
            manager.getLogger = configured  # type: ignore[method-assign]

    @contextmanager
    def kept(self) -> Iterator[None]:
        """Undo what an import does to these loggers. The script has made it too, and may have changed them since."""
        before = {  # The initializer or a call may have changed them too.
            logger: ({name: getattr(logger, name) for name in fields}, handler if handler in logger.handlers else None)
            for logger, (fields, handler) in self._configured.copy().items()
        }
        disabled_level = sys.modules["logging"].root.manager.disable
        yield
        for logger, state in (self._configured | before).items():
            _configure(logger, *state)
        sys.modules["logging"].disable(disabled_level)


def _configure(logger: Any, fields: dict[str, Any], handler: Any) -> None:
    vars(logger).update(fields)
    logger.setLevel(logger.level)  # This clears the caches of all levels.
    if handler is not None:
        logger.addHandler(handler)  # This does nothing if the logger has it.
