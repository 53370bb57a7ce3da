"""Decides whether a failure is the fault of the user's code or of the machine. No other module makes this decision.

The user's failure is the task's outcome, and uses up a retry. After a machine's fault the task runs again without using
up a retry, on another client if possible (`view.tasks.failover`). It fails only if no client can run it. After
`UnfitForNow`, the task of a named Executor waits even then (`view.tasks.declines`).

These are the ways in which a machine can fail at each step of a call or task. The words in quotes are the kinds of
`view.operations.Failed`.

1. *The script writes the arguments.* Its disk is full: the partial file is removed, and the error names the directory
   (`naming_directory`). This is the one machine that a call cannot leave.
2. *The coordinators log the call.* They are down or cut off: the script waits for its grace time
   (`submitter.caller_job`). A daemon of a local cluster is killed, even as it starts: it is restarted (`is_killed`).
3. *The client gathers the inputs.* Their holder is dead or unreachable: they are fetched elsewhere or recomputed. They
   cannot be written, or the disk is too full to start a task: "disk" (`of_client_error`).
4. *The client starts a node.* The program cannot be unpacked or started: "start". The node is killed before it is ready
   (`is_killed`): it is started again, and so is a job's scheduler.
5. *The node loads the code and the arguments.* A module or the right Python is missing: "unfit" (`is_unfit`). The
   code cannot be unpacked: "disk". A file is damaged: it counts as lost, and every node that was given it is replaced
   (`client.data.integrity`).
6. *The function runs.* The machine dies or is cut off: the task is reassigned. The client stalls, and the watchdog
   kills a task with side effects: it runs again (`programs.node_process`). A write to the client's disk fails: "disk"
   for a task (`of_task_error`, `of_failed_run`), and "unfit" for a call, so that the function's own exception is the
   outcome if no other machine can run it. An error about any other path is the user's, and so are crashes and timeouts.
7. *The node saves a checkpoint, or the journal of a range.* The write fails: the call continues without that
   checkpoint, and the range stops after its current item. A damaged checkpoint or journal is not used.
8. *The node writes the result, or an actor's state.* The write fails: "disk", and the task's directory is removed.
9. *The client stores the result.* It cannot be read: "disk". It is lost or damaged later: it is recomputed.
10. *The script fetches the result.* The holder or the coordinators are away: the script waits. Its own disk is full:
    as in step 1.
"""

import errno
import os
import sys
from contextlib import contextmanager

from tasksprint.limits import DISK_FULL_BYTES

TYPE_CHECKING = False  # Importing `typing` would take longer than importing this module.
if TYPE_CHECKING:
    from collections.abc import Iterator

_SPACE_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
_DISK_ERRNOS = (*_SPACE_ERRNOS, errno.EIO, errno.EROFS)
_EXHAUSTED_ERRNOS = (errno.ENOMEM, errno.EMFILE, errno.ENFILE)
_OUTSIDE_SIGNALS = (1, 2, 9, 15)  # SIGHUP, SIGINT, SIGKILL and SIGTERM, which no bug in a program raises.
CLIENT_SETTING = (
    "the client's --data-dir or --scratch (on a local cluster: TMPDIR, `run --data-dir` or `Executor(folder=...)`)"
)
SCRIPT_SETTING = "TMPDIR (or `Executor(folder=...)`, if it is given)"


class Unfit(Exception):
    """This machine lacks software that the call needs."""


class UnfitForNow(Unfit):
    """This machine cannot run the call, which must not be lost for that.

    A call or an actor of a named Executor waits for another machine, a restart or another script, and `tasksprint why`
    shows the text. For any other Executor, this is an ordinary `Unfit`.
    """


# --- Evidence ---


def is_disk_error(error: BaseException | None) -> bool:
    """Return whether `error` means that a disk is full, broken or read-only.

    A missing file or a denied permission does not count, because a user's program may have caused it for its own job.
    """
    return isinstance(error, OSError) and error.errno in _DISK_ERRNOS


def is_out_of_space(error: BaseException | None) -> bool:
    """Return whether `error` means that a disk is full or a quota is exceeded."""
    return isinstance(error, OSError) and error.errno in _SPACE_ERRNOS


def may_pass(error: BaseException) -> bool:
    """Return whether the error is about the state of the machine, so that it says nothing about the input at hand."""
    is_exhausted = isinstance(error, OSError) and error.errno in _EXHAUSTED_ERRNOS
    return is_exhausted or is_disk_error(error) or isinstance(error, MemoryError)


def is_full(folder: str | os.PathLike[str]) -> bool:
    """Return whether the directory's disk has no space or no inode left for another file."""
    try:
        disk = os.statvfs(folder)
    except OSError:
        return False
    return disk.f_bavail * disk.f_frsize < DISK_FULL_BYTES or (disk.f_files > 0 and disk.f_favail == 0)


def is_killed(exit_code: int) -> bool:
    """Return whether a process was ended from outside, which says nothing about whether its program can start."""
    return -exit_code in _OUTSIDE_SIGNALS


def _disk_errors(error: BaseException | None) -> Iterator[OSError]:
    """Yield the disk errors among an exception and its causes."""
    seen = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        if isinstance(error, OSError) and is_disk_error(error):
            yield error
        error = error.__cause__


def _is_about(error: OSError, folder: str) -> bool:
    """Return whether a disk error concerns `folder`. A failed write names no file, so the disk must then be full."""
    names = [name for name in (error.filename, error.filename2) if isinstance(name, str | bytes | os.PathLike)]
    if not names:
        return is_out_of_space(error) and is_full(folder)
    return os.path.realpath(os.fsdecode(names[-1])).startswith(os.path.join(os.path.realpath(folder), ""))


def _is_raised_by_tasksprint(error: BaseException) -> bool:
    """Return whether the innermost frame outside the standard library belongs to TaskSprint."""
    package, entry = "", error.__traceback__
    while entry is not None:
        top = str(entry.tb_frame.f_globals.get("__name__")).partition(".")[0]
        package, entry = package if top in sys.stdlib_module_names else top, entry.tb_next
    return package == "tasksprint"


# --- Verdicts ---


def is_unfit(error: BaseException, job_folder: str) -> bool:
    """Return whether a call that raised `error` might succeed on another machine."""
    lacks_software = any(isinstance(each, Unfit | ImportError) for each in (error, error.__cause__))
    return lacks_software or any(_is_about(each, job_folder) for each in _disk_errors(error))


def lacked_by(error: BaseException) -> str:
    """Return what the machine lacks, if that is why a task has raised `error`, or else ""."""
    return next((str(each) for each in (error, error.__cause__, error.__context__) if isinstance(each, Unfit)), "")


def reason_to_wait(error: BaseException) -> str:
    """Return the text of the `UnfitForNow` that has led to `error`, however often it was wrapped, or else ""."""
    found, seen = [error], {id(error)}
    for each in found:  # The list grows during the iteration.
        if isinstance(each, UnfitForNow):
            return str(each) or "no reason given"
        for earlier in (each.__cause__, each.__context__):
            if earlier is not None and id(earlier) not in seen:
                seen.add(id(earlier))
                found.append(earlier)
    return ""


def of_task_error(error: BaseException, job_folder: str) -> str:
    """Return "disk" if the client's disk caused the exception that a task raised, or else "error"."""
    for each in _disk_errors(error):
        if _is_about(each, job_folder) or (each.filename is None and _is_raised_by_tasksprint(each)):
            return "disk"
    return "error"


def of_failed_run(kind: str, folder: str | os.PathLike[str]) -> str:
    """Return the kind of a failure that a node has caused or reported. Not every node can tell that a disk is full."""
    return "disk" if kind in ("error", "crash") and is_full(folder) else kind


def of_client_error(error: BaseException, otherwise: str) -> str:
    """Return "disk" if the client's disk caused an exception in the client itself, or else `otherwise`."""
    return "disk" if any(_disk_errors(error)) else otherwise


# --- Messages ---


def advice(folder: str | os.PathLike[str], setting: str) -> str:
    """Return the end of an error message about the disk of `folder`, a directory that `setting` moves."""
    return f"free space in {os.fspath(folder)} or repair its disk, or move the directory with {setting}"


def describe(error: Exception, folder: str | os.PathLike[str]) -> str:
    """Return the text of an error that occurred in a client's directory, with `advice` if it is a disk error."""
    return f"{error}; {advice(folder, CLIENT_SETTING)}" if is_disk_error(error) else str(error)


@contextmanager
def naming_directory(path: str | os.PathLike[str], setting: str = SCRIPT_SETTING) -> Iterator[None]:
    """Add `advice` to a disk error of the block, which writes the file `path`."""
    try:
        yield
    except OSError as error:
        if not is_disk_error(error):
            raise
        raise OSError(error.errno, f"{error.strerror}: {advice(os.path.dirname(path), setting)}") from None
