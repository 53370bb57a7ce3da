"""A small helper process that can clean up after its parent process has died or been suspended.

The helper receives lines through a pipe. No matter how the parent ends, the kernel closes the pipe and the helper reads
end of file. This relies on no other process holding the pipe's write end, so that descriptor is not inheritable.
"""

import contextlib
import os
import subprocess
import threading
from collections.abc import Callable, Iterable, Sequence

from tasksprint.programs import forks

CLOSE_S = 2


class Sidecar:
    """A helper process that is started on first use, and restarted if it has been killed."""

    def __init__(self, command: Sequence[str], initial_lines: Callable[[], Iterable[str]]) -> None:
        """`initial_lines` returns the lines to send to a newly started helper, so that it has the current state."""
        self._command, self._initial_lines = command, initial_lines
        self._pipe = -1
        self.process: subprocess.Popen[bytes] | None = None

    def send(self, line: str) -> None:
        """Send a line to the helper process. This normally blocks for only a few microseconds.

        If the helper is not running, it is started and gets `initial_lines` instead of `line`. The caller must
        therefore update the state behind `initial_lines` first.
        """
        if self.process is not None and self._write(line):
            return
        self.close()
        self._start()

    def close(self) -> bool:
        """Close the pipe, wait briefly, and return whether the helper has exited. A slow helper finishes later."""
        if self.process is None:
            return True
        os.close(self._pipe)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(CLOSE_S)
        has_ended = self.process.returncode is not None
        if not has_ended:  # Dropping its `Popen` would cause a ResourceWarning, and leave a zombie.
            with contextlib.suppress(RuntimeError):  # No thread can start while Python exits.
                threading.Thread(target=self.process.wait, daemon=True).start()
        self.process, self._pipe = None, -1
        return has_ended

    def _start(self) -> None:
        reader, self._pipe = os.pipe()
        try:
            with forks.postponed:
                self.process = subprocess.Popen(
                    self._command,
                    stdin=reader,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                    start_new_session=True,
                    cwd="/",
                    env={"PATH": "/usr/bin:/bin"},
                )
        except OSError:
            os.close(self._pipe)
            self._pipe = -1
            raise
        finally:
            os.close(reader)
        for line in self._initial_lines():
            self._write(line)

    def _write(self, line: str) -> bool:
        try:
            os.write(self._pipe, f"{line}\n".encode())
        except BrokenPipeError:
            return False
        return True
