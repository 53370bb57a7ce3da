"""A *spare node*: a Python node that starts together with its client, so that both import their modules at once.

An Executor's local client knows which program its first node will run, and starts that program as its very first
action. The program imports its modules, and then waits for a message with its working directory and environment
(`sdk.__main__`). If the client ends first, the program reads the end of its input and exits.

This module must stay quick to import.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress

from tasksprint.sdk import inheritance

_spare: subprocess.Popen[bytes] | None = None


def start() -> None:
    """Start a node in advance, if the process that started this client has named a module for it."""
    global _spare
    if module := os.environ.pop(inheritance.SPARE_MODULE, ""):
        descriptors = os.environ.get(inheritance.DESCRIPTORS, "").split(",")
        # Ignore a failure here. The client then starts its first node in the normal way, and reports any error at that
        # point.
        with suppress(OSError, ValueError):
            _spare = subprocess.Popen(
                [*inheritance.python(), "-m", "tasksprint.sdk", module, "node"],
                env={**os.environ, inheritance.IS_SPARE: "1"},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                bufsize=0,
                start_new_session=True,
                pass_fds=[int(each) for each in descriptors if each],
            )


def take(command: Sequence[str], folder: str, environment: Mapping[str, str]) -> subprocess.Popen[bytes] | None:
    """Return the node that was started in advance, after sending it `folder` and `environment`.

    Return None if no such node runs `command`.
    """
    global _spare
    if _spare is None or _spare.args != list(command):
        return None
    process, _spare = _spare, None
    assert process.stdin is not None
    settings = json.dumps([folder, dict(environment)]).encode()
    message = len(settings).to_bytes(inheritance.SPARE_SIZE_BYTES) + settings
    with suppress(OSError):
        # Write without blocking, so that the client does not stall if the message is too long for the pipe.
        os.set_blocking(process.stdin.fileno(), False)
        if process.poll() is None and os.write(process.stdin.fileno(), message) == len(message):
            return process
    with process:
        process.kill()
    return None
