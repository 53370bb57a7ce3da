"""The exceptions of failed calls, and how they are built from what the cluster reports."""

import errno
import linecache
import re
from collections.abc import Sequence
from concurrent.futures import CancelledError
from concurrent.futures.process import BrokenProcessPool, _RemoteTraceback
from contextlib import suppress
from typing import Any

from tasksprint.pickling import blobs, failed_items, unpickling
from tasksprint.pickling.exceptions import FAILS_ONE_CALL, set_cause
from tasksprint.submitter.input_failures import cause_in
from tasksprint.view.vocabulary import split_failure

RemoteTraceback: Any = _RemoteTraceback  # Typed as Any because the type stub is stricter than the class.
_OWN_KINDS = ("crash", "error", "timeout", "prerequisite_failed", "prerequisite_killed")


class CallFailed(BrokenProcessPool):
    """The call neither returned nor raised: its process crashed or was terminated, or it could not start.

    Other calls are not affected.
    """

    is_own = False  # Whether the call or one of its arguments is to blame, and not TaskSprint or a machine.


class CallKilled(CancelledError):
    """The call was stopped by `Executor.kill`."""


class ActorFailed(CallFailed):
    """The actor or stream cannot continue: it was stopped, its constructor raised, or it could not be rebuilt.

    Other actors and calls are not affected.
    """


class CallTimeout(CallFailed, TimeoutError):
    """The call took longer than its `timeout_s`."""


class RecordFailed(OSError):
    """The directory of `resume=` is in use, damaged or full. The message says what to do."""


class DiskFailed(CallFailed, OSError):
    """No client that can run the call has a working disk with enough space, or the script has none for its files."""

    def __str__(self) -> str:
        return str(self.args[0])


def exception(raised: tuple[bytes, str, str]) -> BaseException:
    """Rebuild the exception that a function raised, with the remote traceback at the end of its chain of causes."""
    (pickled, item), what, trace = failed_items.split(raised[0]), raised[1], raised[2]
    try:
        error: Any = unpickling.loads(pickled)
    except Exception as fault:
        reason = f" ({type(fault).__name__}: {fault})" if pickled else ""
        error = CallFailed(f"the function raised an exception that cannot be rebuilt here{reason}: {what}")
    if isinstance(error, CallFailed):
        error.is_own = True
    if type(error) is BrokenProcessPool and vars(error).pop(FAILS_ONE_CALL, False):
        error.__class__ = CallFailed
    if isinstance(error, ModuleNotFoundError) and (error.name or "").startswith("tasksprint."):
        error = CallFailed(f"the worker lacks {error.name}: install this script's release of TaskSprint on its machine")
    assert isinstance(error, BaseException)
    chain = [error]
    while (cause := chain[-1].__cause__) is not None and not any(cause is each for each in chain):
        chain.append(cause)
    remote = RemoteTraceback(f'\n"""\n{with_sources(trace) or what}"""')
    if item is not None:
        remote.item = item  # The position in its chunk of the item that has raised.
    set_cause(chain[-1], remote)
    return error


def add_cause(error: Exception, kind: str, pickled: bytes | memoryview, buffers: Sequence[Any]) -> None:
    """Keep the traceback of a call that has raised, and that gets `error` instead because of its files."""
    if kind == blobs.ERROR:
        with suppress(Exception):
            error.__cause__ = exception(unpickling.loads(pickled, buffers))


def unloadable(call: Any, fault: BaseException) -> CallFailed:
    """Return the exception for a call whose result could not be unpickled. `fault` is the unpickling error."""
    reason = f"{type(fault).__name__}: {fault}"
    return CallFailed(f"{call} has ended, but its result cannot be loaded in this process: {reason}")


def with_sources(trace: str) -> str:
    """Add missing source lines to a traceback from a worker.

    Some source code, such as that of notebook cells, is available only in this process.
    """

    def completed(found: re.Match[str]) -> str:
        line = linecache.getline(found["file"], int(found["line"])).strip()
        return f"{found[0]}    {line}\n" if line else found[0]

    return re.sub(r'^  File "(?P<file>[^"\n]+)", line (?P<line>\d+), in .*\n(?!    )', completed, trace, flags=re.M)


def failure(call: Any, error: str) -> Exception:
    """Return the exception for a call whose task failed with `error`, so that it neither returned nor raised."""
    kind, description = split_failure(error := cause_in(error))
    failed = _failure_of_kind(call, kind, description, error)
    failed.is_own = kind in _OWN_KINDS
    return failed


def _failure_of_kind(call: Any, kind: str, description: str, error: str) -> CallFailed:
    if kind == "timeout":
        return CallTimeout(f"{call}: {description}")
    if kind == "disk":
        failed = DiskFailed(f"{call} failed: disk: {description}")
        failed.errno = int(found[1]) if (found := re.search(r"\[Errno (\d+)\]", description)) else errno.ENOSPC
        return failed
    # For these kinds of failure, the description is clear without the name of the kind.
    if kind in ("crash", "error", "protocol"):
        return CallFailed(f"{call} failed: {description}")
    return CallFailed(f"{call} failed: {kind}: {description}" if description else f"{call} failed: {error}")
