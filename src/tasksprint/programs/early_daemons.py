"""*Early daemons*: a coordinator and a client that import their modules before their arguments are known.

The client's process imports what both need, and then forks the coordinator's, which the script adopts. Each then reads
one line of JSON from its standard input, with its arguments, its working directory and further variables. If that input
ends first, it exits. If anything goes wrong, the daemon starts as a new interpreter.

Only Linux lets a process adopt another. This module must stay quick to import.
"""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from io import FileIO

from tasksprint.programs import fork_server, forks
from tasksprint.programs.fork_server import ForkedProcess
from tasksprint.programs.inherited import clean_environment, no_core_dumps
from tasksprint.sdk import inheritance

OPTION = "--early="  # The descriptors of the coordinator's standard streams follow.
FOLDER = "/dev"  # Python imports from the working directory, and this one has no modules.
ROOM_BYTES = 400  # The process list can show later arguments only in the place of the first ones.
ANSWER_S = 30.0

Process = subprocess.Popen[bytes] | ForkedProcess


class EarlyDaemons:
    """The script's end. It must be stopped, whether or not its processes have been taken."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._command = [*inheritance.python(), "-m", "tasksprint"]
        self._variables = clean_environment(environment)
        self._waiting: dict[str, Process] = {}
        self._adoption = ExitStack()
        with suppress(OSError), ExitStack() as ours, ExitStack() as theirs, no_core_dumps(), forks.postponed:
            self._link, stdin = socket.socketpair()
            ours.enter_context(self._link)
            streams = [theirs.enter_context(stdin).fileno()]
            self._outputs = list[FileIO]()
            for reading, writing in (os.pipe() for _ in range(2)):
                self._outputs.append(ours.enter_context(FileIO(reading)))
                streams.append(theirs.enter_context(FileIO(writing, "w")).fileno())
            ours.enter_context(fork_server.adopting_orphans())
            self._waiting["client"] = subprocess.Popen(
                [*self._command, "client", "--owned", " " * ROOM_BYTES, OPTION + ",".join(map(str, streams))],
                cwd=FOLDER,
                env=self._variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                bufsize=0,
                start_new_session=True,
                pass_fds=[*streams, *inheritance.descriptors(self._variables)],
            )
            self._adoption = ours.pop_all()

    def take(self, command: Sequence[str], folder: str, variables: Mapping[str, str]) -> Process | None:
        """Make one of them run this command, and return it, or None unless it has started as a new process would."""
        self._adopt()
        program, words = command[: len(self._command)], command[len(self._command) :]
        if (process := self._waiting.pop(words[0], None)) is None:
            return None
        inherited = dict(self._variables)
        if words[0] == "coordinator":  # The client has consumed this variable before the fork.
            inherited.pop(inheritance.FORKED_MODULE, None)
        if program == self._command and inherited.items() <= variables.items():
            further = {name: value for name, value in variables.items() if name not in inherited}
            line = json.dumps([words, folder, further]).encode() + b"\n"
            assert process.stdin is not None
            with suppress(OSError):
                if process.stdin.write(line) == len(line):
                    return process
        _end(process)
        return None

    def stop(self) -> None:
        """End the processes that have not been taken."""
        self._adopt()
        while self._waiting:
            _end(self._waiting.popitem()[1])

    def _adopt(self) -> None:
        """Wait until the coordinator's process is a child of this one, or will not exist."""
        with self._adoption, suppress(OSError):
            if "client" in self._waiting and self._link.fileno() >= 0:
                self._link.settimeout(ANSWER_S)
                if pid := fork_server.forked_pid(self._link):
                    self._link.setblocking(True)
                    outputs = (FileIO(os.dup(each.fileno())) for each in self._outputs)
                    self._waiting["coordinator"] = ForkedProcess(pid, FileIO(self._link.detach(), "w"), *outputs)


of_command: EarlyDaemons | None = None


@contextmanager
def for_command() -> Iterator[None]:
    """Keep early daemons in `of_command`, for the local cluster that a command is about to start."""
    global of_command
    of_command = EarlyDaemons({}) if sys.platform == "linux" else None
    try:
        yield
    finally:
        if of_command is not None:
            of_command.stop()


def _end(process: Process) -> None:
    os.kill(process.pid, signal.SIGKILL)
    process.wait()
    for stream in filter(None, (process.stdin, process.stdout, process.stderr)):
        stream.close()


# --- In the early daemons ---


def fork_coordinator() -> bool:
    """Fork, unless a startup hook has started a thread. Return whether this is the coordinator's process."""
    from tasksprint.sdk import forking

    streams = [*map(int, sys.argv[-1].removeprefix(OPTION).split(","))]
    link = socket.socket(fileno=streams[0])
    is_coordinator = len(os.listdir("/proc/self/task")) == 1 and forking.fork_orphan(link)
    link.detach()
    for number, each in enumerate(streams):
        if is_coordinator:
            os.dup2(each, number)
        os.close(each)
    if is_coordinator:
        fork_server.disown()
    return is_coordinator


def await_arguments() -> None:
    if not (line := sys.stdin.buffer.readline()).endswith(b"\n"):
        sys.exit()
    sys.argv[1:], folder, further = json.loads(line)
    os.chdir(folder)
    os.environ.update(further)
