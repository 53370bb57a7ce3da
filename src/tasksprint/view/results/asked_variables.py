"""Makes a cached call of an Executor depend on the environment variables that it has asked for.

Which those are is known only once the call has run, so they are no part of its identity. With its first cached call, a
script sends a *description*: a digest of each value, under a checksum of the name. A worker reports the checksums that
it has asked for. The entry keeps them with one digest of their values, and serves only scripts that give the same.
"""

from bisect import bisect_right
from collections.abc import Iterable
from operator import itemgetter

from tasksprint.basics import codec
from tasksprint.view.operations import StartTask
from tasksprint.view.state.job_state import JobState

CHECKSUM_BYTES, DIGEST_BYTES = 4, 8


def register(job: JobState, action: StartTask) -> None:
    """Keep the description that a call brings. It applies to that call and to the later ones."""
    known = job.calls.variables
    if action.variables and not (known and known[-1][1] == action.variables):
        known.append((action.task, action.variables))


def description(job: JobState, task: int) -> dict[bytes, bytes]:
    """Return that of the script which has sent a task. The calls of a named Executor outlive their script."""
    position = bisect_right(job.calls.variables, task, key=itemgetter(0))
    return job.calls.variables[position - 1][1] if position else {}


def split(checksums: bytes) -> list[bytes]:
    return [checksums[start : start + CHECKSUM_BYTES] for start in range(0, len(checksums), CHECKSUM_BYTES)]


def joined(checksums: Iterable[bytes]) -> bytes:
    return b"".join(sorted({each for each in checksums if len(each) == CHECKSUM_BYTES}))


def digest(job: JobState, task: int, checksums: bytes) -> bytes:
    """Return a digest of the values that these variables have for a task, or b"" if there are none."""
    values = description(job, task)
    return checksums and codec.digest(*(values.get(each, b"") for each in split(checksums)))[:DIGEST_BYTES]
