"""Gives a worker's loggers the script's configuration, and keeps later imports from undoing that.

With the mirror, records go to the script's filters and handlers, which run in the script. They see its globals, and the
call's context variables if those hold plain values. A handler that the initializer adds does not replace them.
Arguments and `extra` values other than numbers and strings arrive as text.
"""

import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from tasksprint.worker.settings import named_loggers

DISABLED = 1 << 30  # This is added to the level of a disabled logger.


class ScriptLoggers:
    """The loggers that the script has configured."""

    def __init__(self) -> None:
        self.is_protecting = False  # Whether there are such loggers, and no import is already inside `kept`.
        self._forwards = False
        self._of_imports: list[Any] = []  # The handlers that the script's modules have added.
        # The attributes that each logger has got, and the handler that forwards its records, or None.
        self._configured: dict[Any, tuple[dict[str, Any], Any]] = {}

    def apply(
        self,
        states: Mapping[str, tuple[int, bool, bool]],
        custom: Collection[str],
        disabled_level: int,
        make_handler: Callable[[Any], Any] | None,
    ) -> None:
        """Give the loggers the script's levels. The first three arguments are the fields of `Setup` about logging.

        Each logger that has handlers in the script gets one from `make_handler`. Legacy: calls of release 0.6 on a
        cluster have no such function, and their records go to standard error unless the worker has handlers.
        """
        if not states and not disabled_level:
            return
        import logging

        manager, waiting, self.is_protecting = logging.Logger.manager, dict(states), True
        get_logger, self._forwards = manager.getLogger, make_handler is not None

        def configured(name: str) -> logging.Logger:
            logger = logging.root if name == logging.root.name else get_logger(name)
            if name in waiting:
                level, propagates, has_handlers = waiting.pop(name)
                fields = {"level": level - DISABLED * (level >= DISABLED), "disabled": level >= DISABLED}
                fields |= {"propagate": propagates} if make_handler else {}
                forwarder = make_handler(logger) if make_handler and has_handlers else None
                self._configured[logger] = fields, forwarder
                vars(logger).update(fields, handlers=[*logger.handlers, *filter(None, [forwarder])])
                logger.setLevel(logger.level)  # This clears the loggers' caches of their levels.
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
        logging, before = sys.modules["logging"], {}
        for logger, (fields, forwarder) in self._configured.copy().items():
            # These values count instead of the script's, because the initializer or a call may have changed them.
            before[logger] = {name: getattr(logger, name) for name in fields}, logger.handlers[:]
            if self._forwards:  # Hide this worker's own handlers, which `basicConfig(force=True)` would close.
                logger.handlers = [each for each in logger.handlers if each is forwarder or each in self._of_imports]
        disabled_level, disabled = logging.root.manager.disable, {each for each in named_loggers() if each.disabled}
        self.is_protecting = False
        try:
            yield
        finally:
            for logger in named_loggers():  # `dictConfig` disables all that exist, which depends on the order.
                logger.disabled = logger in disabled
            for logger, (fields, forwarder) in self._configured.copy().items():
                fields, handlers = before.get(logger, (fields, [forwarder] if forwarder else []))
                vars(logger).update(fields)
                if self._forwards:
                    logger.handlers = self._merged(handlers, logger.handlers, forwarder)
            logging.disable(disabled_level)  # This also clears the caches.
            self.is_protecting = True

    def _merged(self, before: list[Any], after: list[Any], forwarder: Any) -> list[Any]:
        """Return a logger's handlers after an import, which can remove only those of other imports."""
        added = [each for each in after if each not in before]
        if forwarder not in before:  # The script has no handlers there, or this worker has replaced them.
            added = [each for each in added if isinstance(each, sys.modules["logging"].NullHandler)]
        self._of_imports += added
        return [each for each in before if each in after or each not in self._of_imports] + added
