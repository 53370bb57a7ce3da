"""Runs a user's scheduler and node, written with the Python SDK, inside the simulator.

Everything between a handler and the log works as in a real job. Events and decisions are encoded as protocol lines, the
coordinator validates them, and the SDK saves and restores the state. The SDK's node really computes each task, and an
exception fails the attempt. Only the processes and pipes are missing: each scheduler instance and each node is an
object of a freshly loaded class, so state outside `self` is lost with the simulated process too.

The optional `takes` function computes a task's duration from the attempt and its result. Without it, the duration is
random. Time spent in `time.sleep` is added in both cases.
"""

import contextlib
import io
import json
import os
import random
import shutil
import sys
import tempfile
from collections.abc import Callable, Coroutine, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Any

from tasksprint.sdk import node_loop, saving, scheduler_loop
from tasksprint.sdk.faults import HandlerFailed, format_error
from tasksprint.sdk.inbox import Inbox
from tasksprint.sdk.loading import Unloadable
from tasksprint.sdk.node import Node
from tasksprint.sdk.scheduler import Scheduler
from tasksprint.sdk.task_context import TaskContext
from tasksprint.selftest.workloads import scheduler_program
from tasksprint.sim.runtime.job_programs import value_piece
from tasksprint.sim.runtime.node_program import ClientLine, ProgramError, TaskOutcome, serve_node
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.processes import Process
from tasksprint.sim.runtime.system_sources import replace_clocks, replace_entropy, seed_global_generators
from tasksprint.sim.runtime.world import SECOND_US, World
from tasksprint.view.operations import JobSpec
from tasksprint.wire import node_protocol
from tasksprint.wire.node_protocol import FilePiece
from tasksprint.wire.results import Piece

# A function that returns a task's duration in microseconds, given its `run` message and its result.
Takes = Callable[[Any, dict[str, Piece]], int]


class SdkPrograms:
    """The scheduler and node of one job. As a context manager, it provides a temporary directory for their files."""

    def __init__(
        self,
        scheduler: Callable[[], type[Scheduler]],
        node: Callable[[], type[Node]],
        takes: Takes | None = None,
        *,
        hidden: str = "",
    ):
        """Store the functions that load the scheduler class and the node class for each new process.

        The text `hidden` is removed from error messages.
        """
        self.load_scheduler, self.load_node, self.takes = scheduler, node, takes
        self.hidden = hidden
        self.environment = VirtualEnvironment()
        self.folder = Path()
        self.longest_us = 0  # The duration of the longest task started in this run.
        self.work: SilentTaskContext

    def __enter__(self) -> SdkPrograms:
        self.folder = Path(tempfile.mkdtemp(prefix="tasksprint-sim-"))
        self._finders, self._random = list(sys.meta_path), random.getstate()
        self.work = SilentTaskContext()
        return self

    def __exit__(self, *error: object) -> None:
        sys.meta_path[:] = [finder for finder in sys.meta_path if finder in self._finders]
        random.setstate(self._random)
        shutil.rmtree(self.folder, ignore_errors=True)

    def enter(self, world: World, patch: Patch) -> None:
        """Prepare for a new run by installing its virtual clock and random sources."""
        self.longest_us = 0
        self.environment.enter(world, patch)

    def repeatable(self, spec: JobSpec) -> bool:
        return True

    def check(self, seed: int) -> None:
        """Create the scheduler once, and raise ProgramError if that fails, so that no simulation is started in vain."""
        SdkDecider(self, seed)

    def run(self, process: Process) -> Coroutine[Any, Any, int]:
        if process.command[-1] == "node":
            return serve_node(process, lambda: SdkTasks(self, process))
        return scheduler_program.serve_scheduler(process, lambda seed: SdkDecider(self, seed))

    @contextlib.contextmanager
    def failing(self) -> Iterator[None]:
        """Run user code, and convert exceptions that would end its process into ProgramError."""
        try:
            with quiet():
                yield
        except (HandlerFailed, Unloadable) as error:
            raise ProgramError(self._format_error(str(error))) from None
        except (Exception, SystemExit) as error:
            raise ProgramError(self._format_error(error)) from None

    def _format_error(self, error: BaseException | str) -> str:
        """Format an error for the user, without the temporary paths that differ between runs."""
        text = (error if isinstance(error, str) else format_error(error)).replace(f"{self.folder}/", "").strip()
        return text.replace(self.hidden, "") if self.hidden else text


@contextlib.contextmanager
def quiet() -> Iterator[None]:
    """Discard what user code prints, and undo its `chdir` calls so that they do not affect other programs."""
    out, errors = contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO())
    with contextlib.chdir(os.curdir), out, errors:
        yield


# --- adapters for the simulated node and scheduler ----------------------------------------------------------


class SdkTasks:
    """Computes the tasks of one simulated node process with the user's node class."""

    def __init__(self, programs: SdkPrograms, process: Process) -> None:
        self._programs, self._process = programs, process
        with programs.failing():
            self._tasks = node_loop.create_node(programs.load_node(), programs.work)
        self.names = list(self._tasks)

    def compute(self, run: ClientLine) -> TaskOutcome:
        """Compute the task immediately, since its simulated duration may depend on its result."""
        programs = self._programs
        programs.environment.slept_us()
        with programs.failing():
            line = node_loop.run_task(self._tasks, json.loads(run.line), programs.work).encode()
        length_us = programs.environment.slept_us()
        pieces = _pieces(line, Path(run.folder)) if programs.takes is not None else None
        if programs.takes is None or pieces is None:
            length_us += self._process.world.exponential(self._process.task_us())
        else:
            length_us += programs.takes(run, pieces)
        programs.longest_us = max(programs.longest_us, length_us)
        return TaskOutcome(line, length_us)


def _pieces(line: bytes, folder: Path) -> dict[str, Piece] | None:
    """Return the result in a node's output line, or None if the task has failed."""
    try:
        message = node_protocol.decode(line)
    except node_protocol.NodeError:
        return None  # The client will report the invalid line.
    if not isinstance(message, node_protocol.Done):
        return None
    return {key: _piece(made, folder) for key, made in message.result.items()}


class SdkDecider:
    """One instance of the user's scheduler."""

    def __init__(self, programs: SdkPrograms, seed: int) -> None:
        self._programs = programs
        self._lines: list[str] = []
        with programs.failing():
            kind = programs.load_scheduler()
            self._scheduler = scheduler_loop.create_scheduler(kind, seed, self._lines.append, has_own_process=False)
        self.ordered = kind.ordered

    def answer(self, events: Sequence[scheduler_program.ProtocolEvent]) -> list[bytes]:
        self._lines.clear()
        with self._programs.failing():
            scheduler_loop.answer(self._scheduler, [json.loads(event.line) for event in events])
        return [line.encode() for line in self._lines]

    def save(self) -> bytes:
        return scheduler_loop.saved(self._scheduler).encode()

    def restore(self, state: bytes) -> None:
        saving.restore(self._scheduler, json.loads(state))


def _piece(made: bytes | FilePiece, folder: Path) -> Piece:
    if isinstance(made, bytes):
        return value_piece(made)
    return value_piece((folder / made.name).read_bytes(), is_file=True)


class EmptyInbox(Inbox):
    """An inbox that never receives a message while a task runs."""

    def __init__(self) -> None:
        self.cancelled = set()
        self.current = (0, 0)

    def poll(self) -> None:
        pass


class SilentTaskContext(TaskContext):
    """The context of the running task. It discards progress reports and log lines."""

    def __init__(self) -> None:
        super().__init__(EmptyInbox(), -1)

    def send(self, text: str) -> None:
        pass


# --- The clock and the random sources that a user's program sees ---
#
# A program that reads the clock or an unseeded random source is nondeterministic. The simulator must find that mistake,
# and a seed must reproduce it. During a run, the clock therefore shows virtual time, and sources that normally use the
# system's entropy use the seed. `time.sleep` takes virtual time, and reading the clock takes one microsecond.


class VirtualEnvironment:
    """Replaces the clock and the random sources from `enter` until the patch is undone."""

    def __init__(self) -> None:
        self.world: World | None = None
        self._slept_us = 0

    def enter(self, world: World, patch: Patch) -> None:
        self.world, self._slept_us = world, 0
        replace_clocks(patch, self._read_us, self._sleep)
        # In a real process, stdin carries the protocol, so user code cannot read it.
        patch.set(sys, "stdin", io.StringIO())
        replace_entropy(patch, Random(world.seed).randbytes)
        seed_global_generators(world.seed)

    def slept_us(self) -> int:
        """Return how long the program has slept since the last call."""
        slept, self._slept_us = self._slept_us, 0
        return slept

    def _read_us(self) -> int:
        assert self.world is not None
        self._slept_us += 1  # Advance the clock, so that a busy wait ends.
        return self.world.now_us + self._slept_us

    def _sleep(self, seconds: float) -> None:
        self._slept_us += int(seconds * SECOND_US)
