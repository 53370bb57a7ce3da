"""Gives a worker the script's logging levels, on a cluster that the script has started."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any


def configure(
    loggers: Mapping[str, tuple[int, bool, bool]],
    custom: Sequence[str],
    disabled: int,
    make_handler: Callable[[Any], Any] | None,
) -> None:
    """Apply the fields of `Setup` that describe the loggers.

    Each logger that has handlers in the script gets one from `make_handler`. Without that function, records go to
    standard error unless the worker configures handlers of its own.
    """
    if not loggers and not disabled:
        return
    import logging

    manager, waiting = logging.Logger.manager, dict(loggers)
    get_logger = manager.getLogger

    def configured(name: str) -> logging.Logger:
        logger = logging.root if name == logging.root.name else get_logger(name)
        if name in waiting:
            level, propagates, has_handlers = waiting.pop(name)
            logger.setLevel(level)
            if make_handler is not None:
                logger.propagate = propagates
                if has_handlers:
                    logger.addHandler(make_handler(logger))
        return logger

    logging.disable(disabled)
    # A handler on the root logger would make an initializer's `basicConfig` do nothing.
    if make_handler is None and logging.lastResort and any(has_handlers for *_, has_handlers in loggers.values()):
        logging.lastResort.setLevel(logging.NOTSET)
    for name in loggers.keys() - set(custom):
        configured(name)
    if waiting:  # Only its own module can create a logger that has a class of its own.
        manager.getLogger = configured  # type: ignore[method-assign]
