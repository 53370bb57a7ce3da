"""The command-line interface.

`main` is the entry point of the `tasksprint` program. Each command's module is imported only when the command is used,
and imports heavy packages itself, so that `--help` responds immediately.

Exit codes: 0 for success, 1 for a failure (explained in one line), 2 for a usage error, 130 for an interrupt.
"""

import atexit
import gc
import io
import os
import sys
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from tasksprint.basics.standard_streams import reserve_descriptors

_SHARED = ("uvloop", "tasksprint.cli.daemons.daemons", "tasksprint.storage", "tasksprint.transport")
_DAEMONS = {
    "coordinator": ("tasksprint.cli.daemons.coordinator", "tasksprint.coordinator.shell.server"),
    "client": ("tasksprint.client.agent",),
}


def main() -> None:
    """Run the `tasksprint` program."""
    if any(word.startswith("--env") for word in sys.argv):
        from tasksprint.cli.own_command_line import hide_values

        hide_values()
    _open_standard_streams()
    _complete_partial_writes()
    if "--owned" in sys.argv and sys.argv[1] in _DAEMONS:
        _run_owned(sys.argv[1])
    with _early_daemons():
        from tasksprint.cli.commands import run_program

        run_program(ends_process=True)


def _early_daemons() -> AbstractContextManager[None]:
    """Let the daemons of `run` import their modules while the command imports its own and examines the input."""
    if sys.argv[1:2] != ["run"] or not sys.argv[2:] or "--help" in sys.argv:
        return nullcontext()
    from tasksprint.programs import early_daemons

    return early_daemons.for_command()


def _run_owned(daemon: str) -> None:
    """Run a daemon whose owner waits for its start and for its end. It exits without taking its modules apart."""
    code = 1

    @atexit.register  # The first handler to be registered runs last.
    def exit_at_once() -> None:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)

    _preload(daemon)
    from tasksprint.cli.commands import run_program

    try:
        run_program(ends_process=True)
    except SystemExit as end:
        code = int(end.code or 0)
        raise


def _preload(daemon: str) -> None:
    """Import a daemon's modules with garbage collection off, since collecting would take a fifth of the startup time.

    Startup time matters because a script or command that starts a local cluster waits for its daemons.
    """
    gc.disable()
    from tasksprint.programs import early_daemons, fork_server

    fork_server.start()
    for module in _SHARED:
        __import__(module)
    is_early = sys.argv[-1].startswith(early_daemons.OPTION)
    if is_early and early_daemons.fork_coordinator():
        daemon = "coordinator"
    for module in _DAEMONS[daemon]:
        __import__(module)
    gc.freeze()
    gc.enable()
    if is_early:
        from tasksprint.cli.own_command_line import show

        python = sys.orig_argv[: 1 - len(sys.argv)]
        early_daemons.await_arguments()
        show([*python, *sys.argv[1:]])


def _open_standard_streams() -> None:
    """Replace each closed standard stream by the null device, so that commands can use all three."""
    reserve_descriptors()
    for number, (name, mode) in enumerate((("stdin", "r"), ("stdout", "w"), ("stderr", "w"))):
        if getattr(sys, name) is None:
            setattr(sys, name, open(number, mode))


class _CompleteWriter(io.FileIO):
    """An unbuffered file that continues a partial write."""

    def write(self, data: Any, /) -> int:
        whole = rest = memoryview(data).cast("B")
        while rest:
            rest = rest[os.write(self.fileno(), rest) :]
        return len(whole)


def _complete_partial_writes() -> None:
    """Keep unbuffered output (PYTHONUNBUFFERED) from losing the rest of an interrupted write to a full pipe.

    A signal interrupts such a write, and so does the kernel shortly after a loop of uvloop was closed.
    """
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if type(getattr(stream, "buffer", None)) is io.FileIO:
            file = _CompleteWriter(stream.fileno(), "w", closefd=False)
            setattr(sys, name, io.TextIOWrapper(file, stream.encoding, stream.errors, write_through=True))
