"""Checks a result against what the scheduler requested, and builds its `Done` report."""

from tasksprint import limits
from tasksprint.client.core.records import AttemptRecord
from tasksprint.client.results.fetch_requests import NAMES_SHOWN
from tasksprint.view.client_changes import JobInfo
from tasksprint.view.operations import Done, pack
from tasksprint.wire.call_output import PRINTED
from tasksprint.wire.ranges import TOOK
from tasksprint.wire.results import Piece, Result

# The `Done` report of a task with fewer inputs than this always fits in `REPORT_BYTES`, so its size is not checked.
MANY_INPUTS = 10_000
REPORT_BYTES = limits.OPERATION_BYTES - limits.KIB


class InvalidResult(Exception):
    """The node succeeded, but its result cannot be reported. `kind` is the kind of the `Failed` report to send."""

    def __init__(self, kind: str, error: str) -> None:
        super().__init__(error)
        self.kind = kind


def _stays_here(piece: Piece) -> bool:
    return piece.is_file or piece.size > limits.VALUES_BYTES


def needs_caching(attempt: AttemptRecord, result: Result) -> bool:
    """Return whether the result belongs in the cache, and the `Done` report will not be enough for that."""
    if not attempt.assign.cache_key or attempt.unfit or not attempt.cacheable:
        return False
    wanted = [result.pieces.get(key) for key in attempt.assign.keys]
    return not wanted or any(piece is None or _stays_here(piece) for piece in wanted)


def build_done_report(attempt: AttemptRecord, result: Result, info: JobInfo) -> Done:
    """Return the `Done` report for an attempt's result.

    Raises:
        InvalidResult: A requested value is missing, is a file or is too large, or the report itself is too large.
    """
    values: dict[str, bytes] = {}
    for key in attempt.assign.keys:
        piece = result.pieces.get(key)
        if piece is None and info.called:
            # This job is driven by a caller (such as an Executor) instead of a scheduler. A missing piece is then not
            # an error here, because the caller deals with it.
            if key == PRINTED and attempt.has_printed:  # These are no pieces, and so leave the digest as it is.
                values[key] = b"true"
            elif key == TOOK and attempt.took_us:
                values[key] = b"%d" % attempt.took_us
            continue
        if piece is None:
            known = ", ".join(sorted(result.pieces)[:NAMES_SHOWN]) or "nothing"
            raise InvalidResult(
                "missing_key", f"the scheduler requested the piece {key!r}, but the node returned {known}"
            )
        if info.called and _stays_here(piece):
            # The job's caller (such as an Executor) fetches files and large values directly from this client.
            continue
        if piece.is_file:
            raise InvalidResult(
                "protocol", f"the scheduler requested the piece {key!r}, so it must be a JSON value, not a file"
            )
        values[key] = piece.read()
    size = sum(map(len, values.values()))
    allowed = info.values_bytes or limits.VALUES_BYTES
    if size > allowed:
        error = f"the values for the scheduler take {size} bytes, more than {allowed}: pass a file to a task instead"
        raise InvalidResult("protocol", error)
    inputs = sorted(attempt.made_of)
    marks = (attempt.unfit, attempt.cacheable, attempt.is_cached)
    sizes, raised = (result.size, result.read, result.run_us), attempt.raised if info.called else ""
    report = Done(*attempt.id, result.digest, *sizes, values, inputs, *marks, raised, attempt.variables)
    if len(inputs) > MANY_INPUTS and len(pack(report)) > REPORT_BYTES:
        raise InvalidResult(
            "protocol", f"the task has too many prerequisites ({len(inputs)}) to be reported: gather them in stages"
        )
    return report
