"""Supervision of a node process: start it, send it runs, and turn whatever it does into outcomes.

A *run* is a request to execute one attempt. A node executes its runs in order, so it is working on the oldest run that
has no outcome, called the *head*. Time limits apply to the head: `timeout_ms` counts from when a run becomes the head.
If the head is cancelled or times out, the node has CANCEL_GRACE_MS to answer before its process group is killed. If a
node crashes, the head fails. The runs behind the head never started, so they are returned to the owner, which can give
them to another node.

The owner can *recall* a run that is queued behind the head. The node may reach the run before it reads that message, so
the run is given back only once it is certain to be skipped. Otherwise it has its ordinary outcome.

The owner's callbacks come in this order: first `node_ready`, then for each run exactly one of `node_done`,
`node_failed`, `node_cancelled` or an entry in the list passed to `node_ended`, and finally `node_ended`, once. No
callback is made from inside a method that the owner called, except for `node_ended` when `start` cannot start the
program.
"""

import os
import signal
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby, islice
from operator import itemgetter
from pathlib import Path
from typing import Protocol

from tasksprint.basics.defects import describe_defect
from tasksprint.limits import CANCEL_GRACE_MS, NODE_NICE, NODE_REST_MS, STDERR_TAIL_BYTES
from tasksprint.programs.processes import Child, Processes, SystemProcesses
from tasksprint.programs.user_process import UserProcess, with_tail
from tasksprint.sdk import inheritance
from tasksprint.wire import node_protocol
from tasksprint.wire.call_output import OWN_LINE, RECORD, STDERR, STDOUT, Entry
from tasksprint.wire.lines import LineTooLong
from tasksprint.wire.node_protocol import (
    Checkpoint,
    Done,
    Failed,
    Log,
    NodeError,
    NodeProtocol,
    Progress,
    Ready,
)

# The types of message with which a node reports the end of a task. This is a tuple, because `isinstance(message, Done |
# Failed)` would build a new union for each message.
OUTCOMES = (Done, Failed)
EXIT_MAX_MS = 10_000  # The longest time that a node may request for exiting after `bye`.


def threads(cores: int) -> dict[str, str]:
    """Return the environment that limits a node's libraries to `cores` threads.

    Variables that the Executor's script has set itself are not overridden.
    """
    inherited = os.environ if inheritance.ENVIRONMENT in os.environ else {}
    return {name: str(max(cores, 1)) for name in inheritance.THREADS if name not in inherited}


@dataclass(slots=True, eq=False)
class Run:
    """A request to a node to execute one attempt."""

    task: int
    attempt: int
    name: str
    args: bytes  # The task's arguments as JSON text.
    # The task's inputs, in the order of its prerequisites and in a form that `node_protocol.run` accepts.
    inputs: Sequence[node_protocol.Input] | bytes
    seed: int
    # The absolute path of the task's directory. The client creates the directory in advance, unless the node has
    # declared that it creates task directories on demand.
    folder: str
    timeout_ms: int = 0  # The time limit of the attempt, or 0 for none.
    memory: int = 0  # The memory limit in bytes, or 0 for none.
    checkpoint: node_protocol.Input | None = None  # The last checkpoint of an earlier attempt.
    tries: int = 0  # The number of earlier attempts of the task that failed.
    is_rerun: bool = False  # Whether the task has been done before, and its result was lost.
    supplied: str = ""  # See `JobInfo`.
    is_home: bool = False  # Legacy: whether `JobInfo.homes` covers the task.
    listener: RunListener | None = None  # If set, it gets the outcome in place of the owner, in any case.
    cancelled: bool = field(default=False, init=False)
    timed_out: bool = field(default=False, init=False)
    recalled: bool = field(default=False, init=False)
    has_printed: bool = field(default=False, init=False)  # Whether it has left output for an Executor's script.


class RunListener(Protocol):
    """The callbacks for the outcome of a run."""

    def node_done(self, node: NodeProcess, run: Run, done: Done, run_us: int) -> None: ...

    def node_failed(self, node: NodeProcess, run: Run, kind: str, error: str) -> None:
        """Handle a failed run.

        `kind` is "error" (the task failed), "unfit", "declined" or "disk" (the task blames the machine), "timeout",
        "crash", "protocol", or "client" (an internal error in handling the outcome).
        """

    def node_cancelled(self, node: NodeProcess, run: Run) -> None:
        """Handle the end of a cancelled run. Any result that it produced is ignored."""


class NodeOwner(RunListener, Protocol):
    """The callbacks through which a `NodeProcess` reports to the code that started it (its *owner*)."""

    def node_ready(self, node: NodeProcess, ready: Ready) -> None: ...

    def node_progress(self, node: NodeProcess, run: Run, progress: Progress) -> None: ...

    def node_checkpoint(self, node: NodeProcess, run: Run, checkpoint: Checkpoint) -> None: ...

    def node_gave_back(self, node: NodeProcess, run: Run) -> None:
        """Handle the news that a recalled run will be skipped. It counts as cancelled from now on."""

    def node_answered(self, node: NodeProcess, answers: list[bytes]) -> None:
        """Handle the outcomes of the next calls of a range."""

    def node_posted(self, node: NodeProcess) -> None:
        """Handle the news that a call has written a letter to its script."""

    def node_waits(self, node: NodeProcess, run: Run, *, waits: bool) -> bool:
        """Handle a call that asks to give up its slot, or takes it back. Return whether it is without one now."""

    def node_log(self, node: NodeProcess, run: Run | None, text: str) -> None:
        """Handle text from the node's `log` messages or its stderr."""

    def node_ended(self, node: NodeProcess, kind: str, error: str, unstarted: list[Run]) -> None:
        """Handle the end of the node's process. `unstarted` lists its queued attempts, which another node can take.

        `kind` is "closed" (as requested), "killed" (after a cancel or a timeout), "start", "crash" or "protocol".
        """


class NodeProcess(UserProcess):
    """One node process, and the queue of attempts (`Run`s) that were sent to it."""

    NOUN = "the node"
    protocol: NodeProtocol

    def __init__(
        self,
        command: Sequence[str],
        *,
        job: str,
        folder: str | Path,
        number: int,
        worker: int = 0,
        pid_key: int = 0,
        machine: int = 0,
        owner: NodeOwner,
        processes: Processes,
        environment: Mapping[str, str] | None = None,
        nice: int = NODE_NICE,
        relay: Callable[[NodeProcess, Entry], None] | None = None,
    ) -> None:
        """`nice` lowers the node's priority, so that busy nodes do not delay the client's heartbeats.

        `relay` is only for an Executor's worker, and gets the output for its script (see `worker.output`). For
        `worker`, `pid_key` and `machine`, see `client.core.node_numbers`.
        """
        super().__init__(command, folder=folder, processes=processes, environment=environment)
        self.NICE = nice
        self.number, self._worker, self.pid_key, self.machine = number, worker or number, pid_key, machine
        self.protocol = NodeProtocol()
        # The attempts that were sent to the node and have not ended yet, oldest first.
        self.runs: deque[Run] = deque()
        self._job, self._owner = job, owner
        self._ends_s: float | None = None
        self._missed_deadline = False  # Whether a deadline was changed too late to be sure that the node survives it.
        self._is_discarded = False
        self._head_since = 0.0
        # The average duration of the tasks whose results arrived in the latest read from the node.
        self._task_duration_s = 0.0
        self._memory = 0  # The memory limit that is currently set on the process, in bytes, or 0 for none.
        self._head_stderr = b""  # The end of what the node has written to stderr since its current run began.
        self._has_recalls = False  # Whether a run may be recalled and not yet given back.
        self._is_reading = False  # Whether messages have been read that `runs` does not reflect yet.
        self._relay = relay
        self.ends_freely = False  # Whether it is an Executor's worker that is exiting, and has no time limit for that.
        self._relays: bool | None = None  # What the worker has last said. None means that no script would read.
        self._has_printed = False  # Whether there is output that no outcome for the owner has announced yet.

    # --- Methods for the owner ---

    @property
    def lazy_folders(self) -> bool:
        return self.protocol.ready is not None and self.protocol.ready.folders == "lazy"

    def run(self, run: Run) -> None:
        """Queue a run on the node. Raises ValueError, without sending anything, if its line would be too long."""
        assert self._child is not None
        assert self.is_ready, "an attempt was sent to a node that is not ready"
        what = (run.task, run.name, run.args, run.inputs, run.seed, run.folder)
        line = node_protocol.run(
            *what,
            attempt=run.attempt,
            checkpoint=run.checkpoint,
            tries=run.tries,
            is_rerun=run.is_rerun,
            supplied=run.supplied,
            is_home=run.is_home,
        )
        if not self.lazy_folders:
            os.makedirs(run.folder, exist_ok=True)
        if not self.runs:
            self._limit_memory(run.memory)  # Set the limit before the task can start.
        self._child.write(line)
        self.protocol.sent_run(run.task)
        self.runs.append(run)
        if len(self.runs) == 1:
            self._new_head()

    def flush(self) -> None:
        """Send the queued runs now, so that an idle node starts immediately."""
        if self._child is not None:
            self._child.flush()

    def cancel(self, task: int, attempt: int) -> bool:
        """Cancel an unfinished run, after which `node_cancelled` is called. Return False if there is no such run."""
        for run in self.runs:
            if run.task == task and run.attempt == attempt:
                break
        else:
            return False
        if not run.cancelled:
            run.cancelled = True
            self._send_cancel(run)
            if run is self.runs[0]:
                self._limit_head()
        return True

    @property
    def recalls(self) -> bool:
        return self.protocol.ready is not None and self.protocol.ready.recalls

    def recall(self, task: int, attempt: int, *, may_repeat: bool) -> bool:
        """Try to take back a run that is queued behind the head, and return whether it is cancelled now.

        If it is not, `node_gave_back` may follow. A node that does not offer recalls is sent `cancel`, which it may
        ignore, so it keeps the run unless the task `may_repeat`.
        """
        run = next((it for it in islice(self.runs, 1, None) if (it.task, it.attempt) == (task, attempt)), None)
        if run is None or run.cancelled or self._child is None:
            return False
        if not self.recalls:
            return may_repeat and self.cancel(task, attempt)
        if not run.recalled:
            run.recalled = True
            self._child.write(node_protocol.recall(task, attempt))
        run.cancelled = self.reads_before_next_run()
        self._has_recalls |= not run.cancelled
        return run.cancelled

    def cut(self, run: Run) -> None:
        """Ask an Executor's worker to start no more calls of a range."""
        if self._child is not None and not self.closing:
            self._child.write(node_protocol.cut(run.task, run.attempt))

    def reads_before_next_run(self) -> bool:
        """Return whether the node will get all that was sent to it before it begins any run behind the head.

        That holds if all is in the pipe, and the node has not yet answered the head afterwards. The same goes for the
        calls of a range.
        """
        if self._child is None or self._is_discarded or self._is_reading:
            return False
        self._child.flush()
        return not (self._child.backlog or self._child.has_output)

    def _settle_recalls(self) -> None:
        if self.reads_before_next_run():
            self._has_recalls = False
            for run in [run for run in islice(self.runs, 1, None) if run.recalled and not run.cancelled]:
                self._give_back(run)

    def _give_back(self, run: Run) -> None:
        run.cancelled = True
        self._owner.node_gave_back(self, run)

    def end_by(self, at_s: float | None) -> None:
        """Set a deadline at which the node is killed, even if the client is suspended by then.

        `at_s` is a time on the monotonic clock, or None to remove the deadline.
        """
        if self._child is not None:
            self._child.end_by(at_s)
            # Read the clock after sending. The watchdog reads before each kill, so an earlier change is in time.
            self._missed_deadline |= self._is_overdue()
            self._ends_s = at_s

    def _is_overdue(self) -> bool:
        return self._ends_s is not None and self._processes_time() >= self._ends_s

    def _processes_time(self) -> float:
        """Return the time on the watchdog's clock. The event loop reads that clock only once in each iteration."""
        return time.monotonic() if isinstance(self._processes, SystemProcesses) else self._loop.time()

    @property
    def has_output(self) -> bool:
        return self._child is not None and self._child.has_output

    def rest(self, length_ms: int) -> None:
        """Stop reading from the node for a while, so that more can be read at once."""
        if self._child is not None:
            self._child.rest(length_ms)

    def read_printed(self) -> None:
        """Pass on what an Executor's worker has printed so far."""
        if self._child is not None:
            self._child.read_printed()

    def pause(self) -> None:
        """Stop reading from the node until `resume` is called."""
        if self._child is not None:
            self._child.pause()

    def resume(self) -> None:
        if self._child is not None and not self.ended:
            self._child.resume()

    def close(self) -> None:
        """An Executor's idle worker may take as long as that of a process pool, until `hurry` is called."""
        is_idle_worker = self._relay is not None and self.is_ready and not self.runs
        super().close()
        if is_idle_worker:
            self.ends_freely = True
            self._stop_timer()
            self._spare_programs()

    def hurry(self) -> None:
        """Kill a worker that `ends_freely`, with its programs, unless it exits within the usual time."""
        if self.ends_freely and not self.ended and self._child is not None:
            self.ends_freely = False
            self._child.spare_group(spares=False)
            self._set_timer(self._exit_grace_ms(), self._child.kill)

    def _spare_programs(self) -> None:
        """The programs that the calls of a local Executor have started outlive their worker, as in a process pool."""
        if inheritance.ENVIRONMENT in os.environ and self._child is not None:
            self._child.spare_group()

    def discard(self, reason: str) -> None:
        """Kill a node that cannot be trusted, and ignore its further output. Its runs count as not started."""
        self._is_discarded = True
        self._end("killed", reason)

    # --- Protocol messages ---

    def _send_hello(self, child: Child) -> None:
        child.write(node_protocol.hello(self._job, self._folder, self.number, self._worker))

    def _exit_grace_ms(self) -> int:
        wanted_ms = self.protocol.ready.exit_ms if self.protocol.ready is not None and not self.runs else 0
        return min(max(wanted_ms, CANCEL_GRACE_MS), EXIT_MAX_MS)

    def _send_bye(self, child: Child) -> None:
        self.protocol.sent_bye()
        child.write(node_protocol.bye())

    def _on_stdout(self, data: bytes) -> None:
        if self._end_reason is not None and self._end_reason.kind == "protocol":
            return
        messages: list[node_protocol.Message | list[bytes]] = []
        protocol_error: Exception | None = None
        try:
            for first, lines in groupby(self._lines.feed(data), itemgetter(0)):
                if first == node_protocol.ANSWER and self._relay is not None:
                    messages.append(node_protocol.answers_in(lines))
                else:
                    messages.extend(map(node_protocol.decode, lines))
        except (NodeError, LineTooLong) as error:
            protocol_error = error  # Handle the messages before the bad line first.
        try:
            self._share_time(sum(isinstance(message, OUTCOMES) for message in messages))
            self._is_reading = True
            for message in messages:
                if self._is_discarded:
                    return
                if isinstance(message, list):
                    self._owner.node_answered(self, message)
                else:
                    self._on_message(message)
            if self._is_discarded:
                return
            if protocol_error is not None:
                raise protocol_error
            self._is_reading = False
            if self._has_recalls:
                self._settle_recalls()
        except (NodeError, LineTooLong) as error:
            self._end("protocol", f"the node broke the protocol: {error}")
        except Exception as error:
            self._on_internal_error(error)

    def _share_time(self, outcomes: int) -> None:
        """Estimate the duration of one task from the elapsed time.

        `outcomes` is the number of tasks whose results arrived in the latest read from the node. If the tasks are very
        short and enough of them are queued, also delay the next read to get a larger batch.
        """
        if not outcomes:
            return
        self._task_duration_s = (self._loop.time() - self._head_since) / outcomes
        rest_s = NODE_REST_MS / 1000
        left_s = self._task_duration_s * (len(self.runs) - outcomes)
        if self._child is not None and self._task_duration_s < rest_s / 4 and left_s > 2 * rest_s:
            self._child.rest(NODE_REST_MS)  # A small delay does not matter for such short tasks.

    def _on_message(self, message: node_protocol.Message) -> None:
        self.protocol.receive(message)
        if isinstance(message, OUTCOMES):
            run = self.runs.popleft()
            try:
                self._outcome(run, message)
            except Exception as error:  # The run has already left the queue, so its failure must be reported here.
                self._listener(run).node_failed(self, run, "client", describe_defect(error))
                raise
        elif isinstance(message, node_protocol.WorkerMessage):
            self._on_worker_message(message)
        elif isinstance(message, Log):
            self._pass_on(STDOUT, f"{message.text}\n".encode())
            about = self._owners_head() if self.runs and self.runs[0].task == message.task else None
            self._owner.node_log(self, about, message.text)
        elif isinstance(message, Progress):
            self._owner.node_progress(self, self.runs[0], message)
        elif isinstance(message, Checkpoint):
            self._owner.node_checkpoint(self, self.runs[0], message)
        else:
            self._stop_timer()
            self._owner.node_ready(self, message)

    def _on_worker_message(self, message: node_protocol.WorkerMessage) -> None:
        match message:
            case node_protocol.Posted():
                self._owner.node_posted(self)
            case node_protocol.Waits(gives_up):
                head = self._owners_head()
                may_wait = head is not None and self._owner.node_waits(self, head, waits=gives_up)
                if gives_up and self._child is not None and not self.closing:
                    self._child.write(node_protocol.wait(may=may_wait))
                    self._child.flush()
            case node_protocol.Retires():
                self._spare_programs()
                self.discard("it has reached max_tasks_per_child, or leaks memory")
            case node_protocol.Relays(wanted):
                self._relays = wanted
            case node_protocol.Record(text, data):
                self._pass_on(RECORD, data)
                self._owner.node_log(self, self._owners_head(), text)

    def _listener(self, run: Run) -> RunListener:
        return run.listener or self._owner

    def _owners_head(self) -> Run | None:
        return self.runs[0] if self.runs and self.runs[0].listener is None else None

    def _outcome(self, run: Run, message: Done | Failed) -> None:
        run_us = round(self._task_duration_s * 1e6)
        stderr, run.has_printed = self._head_stderr, self._has_printed
        self._has_printed &= run.listener is not None
        if self._timer is not None or self.runs:
            self._new_head()
        if run.recalled and not run.cancelled and isinstance(message, Failed) and message.skipped:
            self._give_back(run)
        if run.cancelled:
            self._listener(run).node_cancelled(self, run)
        elif run.timed_out:
            self._listener(run).node_failed(self, run, "timeout", _timeout_text(run, stderr))
        elif isinstance(message, Done):
            self._listener(run).node_done(self, run, message, run_us)
        elif message.declined and not message.disk:
            self._listener(run).node_failed(self, run, "declined", message.declined[: node_protocol.UNFIT_CHARS])
        else:
            kind = "disk" if message.disk else "unfit" if message.unfit else "error"
            self._listener(run).node_failed(self, run, kind, node_protocol.shortened(message))

    def _on_stderr(self, data: bytes) -> None:
        self._head_stderr = (self._head_stderr + data)[-STDERR_TAIL_BYTES:]
        self._on_printed(data, STDERR)

    def _printed_callback(self) -> Callable[[bytes], None] | None:
        return None if self._relay is None else self._on_printed

    def _on_printed(self, data: bytes, kind: int = STDOUT) -> None:
        self._owner.node_log(self, self._owners_head(), data.decode("utf-8", "replace"))
        self._pass_on(kind, data)

    def _pass_on(self, kind: int, data: bytes) -> None:
        run = self._owners_head()
        # The script has seen the output of a task that is only recomputed.
        if self._relay is None or self._relays is None or (run is not None and run.is_rerun):
            return
        if not self._relays:
            data = b"".join(it for it in data.splitlines(keepends=True) if kind == STDERR and it.startswith(OWN_LINE))
        if data:
            self._has_printed = True
            self._relay(self, Entry(run.task, run.attempt, kind, data) if run else Entry(0, 0, kind, data))

    # --- Time and memory limits ---

    @property
    def running_ms(self) -> int:
        """For how long the node has been working on the first of its `runs`."""
        return int((self._loop.time() - self._head_since) * 1_000)

    def _new_head(self) -> None:
        self._head_since, self._head_stderr = self._loop.time(), b""
        if self.closing:
            return
        if self.runs:
            self._limit_memory(self.runs[0].memory)
            self._limit_head()
        else:
            self._stop_timer()

    def _limit_memory(self, memory: int) -> None:
        if memory != self._memory and self._child is not None:
            self._memory = memory
            self._child.limit_memory(memory)

    def _limit_head(self) -> None:
        head = self.runs[0]
        if head.cancelled or head.timed_out:
            self._set_timer(CANCEL_GRACE_MS, self._on_cancel_ignored)
        elif head.timeout_ms:
            self._set_timer(head.timeout_ms, self._on_timeout)
        else:
            self._stop_timer()

    def _on_timeout(self) -> None:
        head = self.runs[0]
        head.timed_out = True
        self._send_cancel(head)
        self._limit_head()

    def _send_cancel(self, run: Run) -> None:
        if self._child is not None:
            self._child.write(node_protocol.cancel(run.task, attempt=run.attempt))

    def _on_cancel_ignored(self) -> None:
        self._end("killed", "it did not answer `cancel`")

    # --- Process exit ---

    def _notify_ended(self, kind: str, error: str) -> None:
        runs = list(self.runs)
        self.runs.clear()
        if runs and self._fail_head(runs[0], kind, error):
            runs.pop(0)
        for run in [run for run in runs if run.cancelled or run.listener]:
            self._listener(run).node_cancelled(self, run)
        self._owner.node_ended(self, kind, error, [run for run in runs if not (run.cancelled or run.listener)])

    def _reason_from_exit(self, child: Child, code: int) -> tuple[str, str]:
        if self._is_overdue() or (self._missed_deadline and code == -signal.SIGKILL):
            return "killed", "its deadline passed while its client was suspended"
        return super()._reason_from_exit(child, code)

    def _crash_context(self) -> str:
        return "" if self.runs else " while it had no task"

    def _fail_head(self, head: Run, kind: str, error: str) -> bool:
        """Report the outcome of the run that was first in the queue when the node ended.

        Return False, without reporting anything, if that run counts as not started and can go to another node.
        """
        if head.cancelled:
            self._listener(head).node_cancelled(self, head)
        elif head.timed_out:
            self._listener(head).node_failed(self, head, "timeout", _timeout_text(head, self._head_stderr))
        elif kind in ("crash", "protocol"):
            self._listener(head).node_failed(self, head, kind, error)
        else:
            return False
        return True


def _timeout_text(run: Run, stderr: bytes) -> str:
    text = f"no result within its timeout_s of {run.timeout_ms / 1000:g} s"
    return with_tail(text, stderr.decode("utf-8", "replace").strip())
