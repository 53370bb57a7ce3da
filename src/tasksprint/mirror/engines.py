"""What a SQLAlchemy engine gets by being used, so that a worker's unused engine may lack it.

The pool opens connections on demand, and the first one tells the dialect about the server. See
https://docs.sqlalchemy.org/en/latest/core/pooling.html#using-connection-pools-with-multiprocessing-or-os-fork.
"""

from typing import Any

from tasksprint.pickling import layout


@layout.once_per_class
def is_engine(kind: type) -> bool:
    return layout.global_at("sqlalchemy.engine.base", "Engine") in kind.__mro__


def listeners_of(engine: Any) -> list[str]:
    """Describe the listeners that set up an engine's connections, which the pickle of its pool leaves out."""
    events = ((name, getattr(engine.pool.dispatch, name)) for name in ("first_connect", "connect", "checkout"))
    return [f"listener {number + 1} for {name!r}" for name, each in events for number in range(len(each))]


def lost_apart_from_use(original: Any, copy: Any) -> list[str]:
    """Like `copy_check.lost_state`, but skip those parts. A pool that holds a database in memory counts."""
    from tasksprint.pickling.copy_check import compare

    skipped: set[int] = set()

    def visit(old: Any, new: Any, _: object) -> None:
        if is_engine(type(new)) and not _is_in_memory(new.url):
            skipped.update(map(id, (new.dialect, new.pool)))

    return compare(original, copy, visit=visit, is_skipped=lambda part: id(part) in skipped).lost


def _is_in_memory(url: Any) -> bool:
    return not url.host and (not url.database or ":memory:" in url.database or url.query.get("mode") == "memory")
