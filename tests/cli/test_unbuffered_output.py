"""With PYTHONUNBUFFERED, a command's output is complete even if a write is interrupted."""

import select
import signal
import subprocess
import sys

import pytest
from tests.cli.by_hand import LIMIT_S

SIZE = 1 << 20  # This is more than a pipe holds.
COMMAND = """
import click, signal, sys
from tasksprint.cli import commands, main

def program(**options):
    signal.signal(signal.SIGUSR2, lambda *_: None)
    {write}

commands.program.main = program
main()
"""


@pytest.mark.parametrize("write", [f"click.echo('x' * {SIZE}, nl=False)", f"sys.stdout.buffer.write(b'x' * {SIZE})"])
def test_an_interrupted_write_is_continued(write: str) -> None:
    command = [sys.executable, "-u", "-c", COMMAND.format(write=write)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert select.select([process.stdout], [], [], LIMIT_S)[0]
        process.send_signal(signal.SIGUSR2)  # Closing a loop of uvloop has the same effect, but at an unknown time.
        assert len(process.communicate(timeout=LIMIT_S)[0]) == SIZE
