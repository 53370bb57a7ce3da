"""What `map` learns about the process that started it: its shell, and what it has put on standard input."""

from __future__ import annotations

import enum
import fcntl
import os
import select
import stat
import struct
import sys
import termios
from collections.abc import Iterator
from pathlib import Path

from tasksprint.apps.commands.quoting import SHELLS
from tasksprint.cli.commands import Failure

INPUT_WAIT_S = 1.0  # for the first byte of a pipe that may not be meant for us


class Stdin(enum.Enum):
    NOTHING = enum.auto()  # a terminal, /dev/null, or input that has ended
    OURS = enum.auto()  # input for this command
    SHARED = enum.auto()  # input that the calling shell may want for itself, as in `while read`
    SILENT = enum.auto()  # an open pipe without data, as under ssh or a CI runner


def shell() -> str:
    """Return the shell for commands: $PARALLEL_SHELL, else the nearest one among our ancestors, else $SHELL."""
    if chosen := os.environ.get("PARALLEL_SHELL"):
        if os.path.basename(chosen) not in SHELLS:
            raise Failure(f"PARALLEL_SHELL={chosen} is not supported: choose one of {', '.join(SHELLS)}", 2)
        return chosen
    names = (*_ancestors(), os.path.basename(os.environ.get("SHELL", "")))
    return next((name for name in names if name in SHELLS), "sh")


def standard_input(wait_s: float = INPUT_WAIT_S) -> Stdin:
    """Classify standard input without reading from it."""
    status = os.fstat(0)
    if stat.S_ISCHR(status.st_mode) or stat.S_ISDIR(status.st_mode):
        return Stdin.NOTHING
    shells_input = _input_of_calling_shell()
    if shells_input is not None and not os.path.samestat(status, shells_input):
        return Stdin.OURS  # a pipeline or a redirection, however slow or empty
    if not select.select([0], [], [], wait_s)[0]:
        return Stdin.SILENT
    if struct.unpack("i", fcntl.ioctl(0, termios.FIONREAD, bytes(4)))[0] == 0:
        return Stdin.NOTHING
    return Stdin.OURS if shells_input is None else Stdin.SHARED


def _input_of_calling_shell() -> os.stat_result | None:
    """Return None if our parent is not a shell, or if the system does not tell."""
    try:
        return os.stat(f"/proc/{os.getppid()}/fd/0") if next(_ancestors(), "") in SHELLS else None
    except OSError:
        return None


def _ancestors() -> Iterator[str]:
    """Yield the program names of our parent, its parent, and so on."""
    if sys.platform != "linux":
        import psutil

        try:
            yield from (parent.name().lstrip("-") for parent in psutil.Process().parents())
        except psutil.Error:
            return
        return
    pid = os.getppid()
    while pid:
        try:
            first_word = os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes().partition(b"\0")[0])
            pid = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
        except OSError:
            return
        yield os.path.basename(first_word).lstrip("-")  # not /proc/PID/comm, which has the name of a script
