"""The interface for starting programs, and its implementation with real processes.

`UserProcess` and its subclasses use only `Processes` and `Child`, so the simulator can run programs in virtual time.
"""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NotRequired, Protocol, TypedDict, Unpack

from tasksprint.programs.child import ChildProcess
from tasksprint.programs.deadlines import Deadlines
from tasksprint.programs.early_daemons import EarlyDaemons
from tasksprint.programs.memory_watch import MemoryWatch
from tasksprint.programs.reaper import Reaper
from tasksprint.programs.site_variables import passed_on

if TYPE_CHECKING:
    from tasksprint.programs.sandbox import Sandbox


class Child(Protocol):
    """A running program. See `programs.child.ChildProcess` for the contract of each method."""

    @property
    def pid(self) -> int: ...

    @property
    def exit_code(self) -> int | None:
        """The exit code, or None while the program runs. If a signal killed it, this is the negated signal number."""

    @property
    def trouble(self) -> str:
        """Why this process killed the program (misuse of its pipes, or lack of memory), or "" if it did not."""

    @property
    def has_lost_mount(self) -> bool:
        """Whether a path that its sandbox hides has been deleted, as when another local cluster stops."""

    @property
    def tail(self) -> str:
        """The last part of the program's stderr."""

    @property
    def backlog(self) -> int:
        """The number of bytes that are queued for the program's stdin."""

    @property
    def has_output(self) -> bool:
        """Whether the program has written something to its stdout that is not read yet, or has closed it."""

    def write(self, data: bytes) -> None: ...

    def flush(self) -> None: ...

    def limit_memory(self, size: int) -> None: ...

    def close_input(self) -> None: ...

    def pause(self) -> None: ...

    def resume(self) -> None: ...

    def rest(self, length_ms: int) -> None: ...

    def read_printed(self) -> None: ...

    def kill(self) -> None: ...

    def terminate(self) -> None: ...

    def spare_group(self, *, spares: bool = True) -> None: ...

    def end_by(self, at_s: float | None) -> None: ...


class Start(TypedDict):
    """The options and callbacks for starting a program."""

    folder: str | Path
    # Called with data from the program's stdout. If it is None, that data is discarded.
    on_output: Callable[[bytes], None] | None
    on_stderr: Callable[[bytes], None] | None
    # If it is set, the program may get a third pipe for what it prints. See `programs.child.ChildProcess`.
    on_printed: NotRequired[Callable[[bytes], None] | None]
    on_exit: Callable[[int], None]  # Called once with the exit code, after all other callbacks.
    environment: NotRequired[Mapping[str, str] | None]
    nice: NotRequired[int]
    expendable: NotRequired[bool]  # Whether to kill the program, and not this process, when memory runs out.
    pid_key: NotRequired[int]  # Unless it is 0, it chooses the process id in a sandbox (see `programs.own_pid`).
    machine: NotRequired[int]  # Unless it is 0, it restricts that id without one (see `programs.pid_classes`).
    early_daemons: NotRequired[EarlyDaemons | None]  # Processes that may run the command, instead of a new one.


class Processes(Protocol):
    """Something that can start programs: the operating system or the simulator."""

    def start(self, command: Sequence[str], **how: Unpack[Start]) -> Child:
        """Start a program, or raise StartError. No callback is made before this returns."""

    def close(self) -> object:
        """Kill all programs that are still running."""


class SystemProcesses:
    """Starts real processes, all of which end when this process does, even if it is killed."""

    def __init__(self, sandbox: Sandbox | None = None) -> None:
        self._reaper, self._deadlines = Reaper(), Deadlines()
        self._sandbox = sandbox
        self._memory_watch = MemoryWatch()
        self._site_variables = passed_on()

    def start(self, command: Sequence[str], **how: Unpack[Start]) -> ChildProcess:
        how["environment"] = {**self._site_variables, **(how.get("environment") or {})}
        child = ChildProcess(command, reaper=self._reaper, deadlines=self._deadlines, sandbox=self._sandbox, **how)
        if how.get("expendable"):
            self._memory_watch.add(child)
        return child

    def remove_folder(self, folder: Path) -> None:
        """Register a temporary directory of this process, to be removed after all programs have ended."""
        self._reaper.remove_folder(folder)

    def close(self) -> bool:
        """Kill all programs and remove the temporary directories. Return whether the removal has finished.

        A slow removal continues in the background, even after this process exits.
        """
        are_gone = self._reaper.close()
        self._deadlines.close()
        self._memory_watch.close()
        if self._sandbox is not None:
            self._sandbox.close()
        return are_gone
