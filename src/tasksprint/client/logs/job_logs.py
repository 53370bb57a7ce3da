"""The logs that this client keeps for each job: node output, the task log (`wire.task_log`) and task timings."""

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from io import FileIO
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec import Raw
from msgspec.structs import replace

from tasksprint import limits
from tasksprint.apps.files.layout import is_copying
from tasksprint.basics.job_variables import hidden
from tasksprint.basics.names import folder_name, is_id
from tasksprint.client.core.effects import Input, Run
from tasksprint.client.core.records import AttemptId, PieceId
from tasksprint.client.data.result_builder import digest_of_values
from tasksprint.client.host.machine_load import MachineLoad
from tasksprint.client.logs.log_retention import LogRetention
from tasksprint.client.logs.output_queue import OutputQueue
from tasksprint.client.logs.recent_activity import OTHERS, Answer, RecentActivity, Running
from tasksprint.client.logs.report_buffer import ReportBuffer
from tasksprint.client.logs.task_times import TaskTimes
from tasksprint.client.task_inputs import STEP_INPUTS
from tasksprint.pickling.answers import small_text
from tasksprint.view.client_changes import Assign, JobInfo, Removal
from tasksprint.view.vocabulary import call_label
from tasksprint.wire.call_reports import CallReport
from tasksprint.wire.ranges import task_number
from tasksprint.wire.task_log import SECRET_ARGUMENTS, VALUE_BYTES, InputLine, JobLine, TaskLine, decode, encode
from tasksprint.wire.task_times import DONE, FAILED, STOPPED, now_record

PRINTED = "log"
TASKS = "log.tasks"
TIMES = "log.times"
RECENT_JOBS_KEPT = 8
FLUSH_BYTES = 64 << 10  # Task log lines are buffered up to this size.
FLUSH_S = 0.5  # Records are buffered for at most this long, because a local client is killed with its script.


class SentRun(NamedTuple):
    """A task that was sent to its node, and when."""

    run: Run
    sent_s: float


class RunDetails(NamedTuple):
    """What is known of an attempt when the node has answered, before the result has been hashed."""

    peak_bytes: int = 0
    raised: str = ""
    calls: int = 1
    raised_calls: int = 0


NO_DETAILS = RunDetails()


class TaskLog:
    """The log of the tasks that one job ran on this client.

    Once the log exceeds TASK_LOG_BYTES, only failed tasks are added. At twice that size, logging stops.
    """

    def __init__(self, path: Path, info: JobInfo, in_steps: Callable[[Iterator[None]], None]) -> None:
        self.path = path
        self._in_steps = in_steps
        # The attempts that were sent to a node and have not ended, by (task, attempt).
        self._running: dict[tuple[int, int], SentRun] = {}
        self._details: dict[tuple[int, int], RunDetails] = {}
        self._waiting: list[bytes] = []
        self._waiting_bytes = 0
        self._bytes = path.stat().st_size if path.exists() else 0
        if not self._bytes:
            self._add(encode(JobLine(info.job_id, info.name, hidden(info.node), info.program, info.seed, info.owner)))

    def begun(self, run: Run, now_s: float) -> None:
        self._running[run.assign.task, run.assign.attempt] = SentRun(run, now_s)

    def add_details(self, task: int, attempt: int, details: RunDetails) -> None:
        if (task, attempt) in self._running:
            self._details[task, attempt] = details

    def details(self, task: int, attempt: int) -> RunDetails:
        return self._details.get((task, attempt), NO_DETAILS)

    def ended(self, task: int, attempt: int, digest: bytes, error: str) -> SentRun | None:
        """Log the end of an attempt. Return its `Run` effect and start time, or None if it was not running."""
        begun = self._running.pop((task, attempt), None)
        details = self._details.pop((task, attempt), NO_DETAILS)
        if begun is not None and self._has_room(has_failed=bool(error or details.raised)):
            if len(begun.run.inputs) <= STEP_INPUTS:
                self._add(_line(begun.run, digest.hex(), error, details))
            else:
                self._in_steps(self._add_long(begun.run, digest.hex(), error, details))
        return begun

    def answered(self, run: Run, details: RunDetails, answers: list[bytes], *, has_digests: bool) -> None:
        """Log a batch of a range, of which the first calls have these answers."""
        if self._has_room(has_failed=bool(details.raised)):
            digests = list(map(_digest_of, answers)) if has_digests else []
            self._add(_line(run, "", "", details, None, len(answers), digests))

    def _has_room(self, *, has_failed: bool) -> bool:
        return self._bytes < (1 + has_failed) * limits.TASK_LOG_BYTES

    def _add_long(self, run: Run, digest: str, error: str, details: RunDetails) -> Iterator[None]:
        """Log a task with very many inputs, yielding between batches so that the event loop is not blocked."""
        inputs: list[bytes] = []
        for first in range(0, len(run.inputs), STEP_INPUTS):
            inputs += (b",", encode(list(map(_input, run.inputs[first : first + STEP_INPUTS])))[1:-1])
            yield
        head, tail = _line(run, digest, error, details, Raw(b"[]")).rsplit(b'"inputs":[]', 1)
        self._add(head, b'"inputs":[', *inputs[1:], b"]", tail)

    def forget(self, task: int, attempt: int) -> SentRun | None:
        self._details.pop((task, attempt), None)
        return self._running.pop((task, attempt), None)

    def running(self) -> bytes:
        """Return log lines for the tasks that have not ended yet."""
        return b"".join(_line(run, "", "") + b"\n" for run, _ in self._running.values())

    def running_tasks(self) -> Iterator[SentRun]:
        """Yield the task that each node is running, but not the tasks queued behind it."""
        seen: dict[int, None] = {}
        for run, sent_s in self._running.values():
            if run.node not in seen:
                seen[run.node] = None
                yield SentRun(run, sent_s)

    def _add(self, *line: bytes) -> None:
        size = sum(map(len, line)) + 1
        self._waiting += (*line, b"\n")
        self._bytes += size
        self._waiting_bytes += size
        if self._waiting_bytes >= FLUSH_BYTES:
            self.flush()

    def flush(self) -> None:
        """Write the buffered lines. If that fails, for example on a full disk, they are dropped."""
        waiting, self._waiting, self._waiting_bytes = self._waiting, [], 0
        if waiting:
            with contextlib.suppress(OSError):
                self.path.parent.mkdir(parents=True, exist_ok=True)
                with open(self.path, "ab") as file:
                    file.writelines(waiting)


def _line(
    run: Run, digest: str, error: str, details: RunDetails = NO_DETAILS, written: Raw | None = None, *batch: Any
) -> bytes:
    """Encode one line of the task log. If given, `written` is the already encoded list of inputs."""
    assign = run.assign
    args = assign.args.replace(b"\n", b" ") if b"\n" in assign.args else assign.args or b"null"
    args = b"null" if args.startswith(SECRET_ARGUMENTS) else args
    inputs: Any = list(map(_input, run.inputs)) if written is None else written
    end = digest, error, details.peak_bytes, details.raised
    return encode(TaskLine(assign.task, assign.attempt, assign.name, assign.seed, Raw(args), inputs, *end, *batch))


def _digest_of(answer: bytes) -> str:
    """Return the digest that a call's result would have had in a task of its own, or "" if that is not known."""
    text = small_text(answer)
    return text and digest_of_values({"value": b'"%b"' % text.encode()}).hex()


def _input(each: Input) -> InputLine:
    piece = each.piece
    if piece.value is None or piece.is_file or piece.size > VALUE_BYTES:
        return InputLine(each.task, each.key, piece.digest.hex())
    return InputLine(each.task, each.key, piece.digest.hex(), Raw(piece.value))


class _OpenLogs(NamedTuple):
    """The three log files of an active job."""

    output: NodeOutputFile
    tasks: TaskLog
    times: TaskTimes
    # Whether the job only copies input files. Its logs name those files, and no user would remove it.
    is_transient: bool


class JobLogs:
    """Writes and reads the logs of all jobs on this client."""

    def __init__(
        self,
        folder: Path,
        programs: Path,
        clock: Callable[[], float] = time.monotonic,
        in_steps: Callable[[Iterator[None]], None] = lambda steps: deque(steps, 0).clear(),
        old: LogRetention | None = None,
    ) -> None:
        """Each job gets a subdirectory of `folder`. `programs` holds the packed program files, named by hash.

        `in_steps` runs a generator step by step, for work that would otherwise block the event loop.
        """
        self._all, self._programs, self._clock, self._in_steps = folder, programs, clock, in_steps
        self._old = old or LogRetention(folder)
        # The offset that converts `clock` to Unix time, which the logs use.
        self._epoch_s = self._old.clock() - clock()
        self._logs: dict[int, _OpenLogs] = {}
        self._reports: dict[int, ReportBuffer] = {}
        self._for_scripts: dict[int, OutputQueue] = {}
        self._flushing: asyncio.Handle | None = None
        # The timings of the jobs that ended most recently.
        self._recently_ended: deque[tuple[int, TaskTimes]] = deque(maxlen=RECENT_JOBS_KEPT)
        self._recent, self._load = RecentActivity(self._epoch_s + clock()), MachineLoad(programs.parent, self._old)

    def _flush_soon(self) -> None:
        if self._flushing is None:
            with contextlib.suppress(RuntimeError):  # There is no event loop.
                self._flushing = asyncio.get_running_loop().call_later(FLUSH_S, self._flush)

    def _flush(self) -> None:
        self._flushing = None
        for _, tasks, times, _ in self._logs.values():
            tasks.flush()
            times.flush()

    def _folder(self, job_id: str) -> Path:
        return self._all / folder_name(job_id)

    def begin(self, info: JobInfo) -> None:
        if info.job not in self._logs:
            folder = self._folder(info.job_id)
            self._old.begun(folder.name)
            self._logs[info.job] = _OpenLogs(
                NodeOutputFile(folder / PRINTED),
                TaskLog(folder / TASKS, info, self._in_steps),
                TaskTimes(folder / TIMES, self._epoch_s),
                is_copying(info.node),
            )

    def printed(self, job: int, source: str, text: str) -> None:
        if job in self._logs:
            self._logs[job].output.add(source, text)

    def for_script(self, job: int) -> OutputQueue | None:
        """Return the queue for the output of an Executor's calls, unless the job has ended."""
        if job in self._logs and job not in self._for_scripts:
            now_us = int((self._epoch_s + self._clock()) * 1e6)
            self._for_scripts[job] = OutputQueue(self._logs[job].tasks.path.parent, now_us)
        return self._for_scripts.get(job)

    def reported(self, attempt: AttemptId, number: int, text: str) -> None:
        """Keep a report from an Executor's call until the caller asks for it."""
        job, task, attempt_number = attempt
        if job in self._logs:
            buffer = self._reports[job] = self._reports.get(job) or ReportBuffer()
            buffer.add(CallReport(task, attempt_number, number, text), int((self._epoch_s + self._clock()) * 1e6))

    def begun(self, run: Run) -> None:
        logs = self._logs.get(run.assign.job)
        if logs is not None:
            logs.tasks.begun(run, self._clock())

    def add_details(self, attempt: AttemptId, details: RunDetails) -> None:
        """Record an attempt's peak memory and the exception that it raised, to be logged when the attempt ends."""
        job, task, number = attempt
        if job in self._logs:
            self._logs[job].tasks.add_details(task, number, details)

    def ended(self, attempt: AttemptId, digest: bytes = b"", error: str = "") -> None:
        job, task, number = attempt
        logs = self._logs.get(job)
        if logs is not None:
            _, _, calls, raised = logs.tasks.details(task, number)
            begun = logs.tasks.ended(task, number, digest, error)
            if begun is not None:
                logs.times.ran(*begun, FAILED if error or raised == calls else DONE, self._clock(), calls, raised)
                self._flush_soon()

    def answered(
        self, attempt: AttemptId, first: int, answers: list[bytes], details: RunDetails, *, has_digests: bool
    ) -> None:
        """Record the batch that has begun as this attempt of a range, under the task number of its `first` call."""
        job, task, number = attempt
        if (logs := self._logs.get(job)) is None or (begun := logs.tasks.forget(task, number)) is None or not answers:
            return
        run, count = replace(begun.run, assign=replace(begun.run.assign, task=task_number(first))), len(answers)
        logs.tasks.answered(run, details, answers, has_digests=has_digests)
        kind = FAILED if details.raised_calls == count else DONE
        logs.times.ran(run, begun.sent_s, kind, self._clock(), count, min(details.raised_calls, count))
        self._flush_soon()

    def last_begun(self, run: Run, name: str, arguments: bytes, answered: int, took_s: float) -> None:
        """Record that a range's task runs the call after the `answered` ones of a batch."""
        if (logs := self._logs.get(run.assign.job)) is not None:
            assign = replace(run.assign, name=name, args=b'%b,"answered":%d}' % (arguments[:-1], answered))
            logs.tasks.begun(replace(run, assign=assign), self._clock() - took_s)

    def ran(self, job: int, task: int, name: str, node: int, cores: int, took_s: float, *, has_raised: bool) -> None:
        """Record the time of an actor's direct call, which has just ended."""
        if job in self._logs:
            run, now_s = Run(node, Assign(job, task, 1, name, b"", 0, b"", (), 0, cores, False), ()), self._clock()
            self._logs[job].times.ran(run, now_s - took_s, FAILED if has_raised else DONE, now_s)
            self._flush_soon()

    def stopped(self, attempt: AttemptId) -> None:
        """Record that an attempt was stopped. It appears in the timings but not in the task log."""
        job, task, number = attempt
        logs = self._logs.get(job)
        if logs is not None:
            begun = logs.tasks.forget(task, number)
            if begun is not None:
                logs.times.ran(*begun, STOPPED, self._clock())
                self._flush_soon()

    def skipped(self, attempt: AttemptId) -> None:
        """Forget an attempt that was taken back from the queue of its node."""
        job, task, number = attempt
        if job in self._logs:
            self._logs[job].tasks.forget(task, number)

    def fetched(self, piece: PieceId, address: str, size: int, took_s: float) -> None:
        """Record how long it took to fetch a piece. Only pieces too large for a single message are recorded."""
        job, task, attempt, _ = piece
        logs = self._logs.get(job)
        if logs is not None:
            logs.times.fetched(task, attempt, address, size, took_s, self._clock())

    def end(self, job: int) -> None:
        """Close the logs of a job that has ended. They remain readable."""
        if job in self._logs:
            printed, tasks, times, is_transient = self._logs.pop(job)
            self._reports.pop(job, None)
            if job in self._for_scripts:
                self._for_scripts.pop(job).close()
            printed.close()
            tasks.flush()
            times.flush()
            self._recently_ended.append((job, times))
            self._old.ended(tasks.path.parent.name)
            if is_transient:
                self._old.erase([tasks.path.parent.name])

    def erase(self, removals: Sequence[Removal]) -> None:
        """Delete the logs of removed jobs in the background, unless a log shows that its job is another user's."""
        valid = (each for each in removals if is_id(each.job_id))
        self._old.erase(it.job_id for it in valid if not it.user or self.owner(it.job_id) in (None, it.user))

    def read(self, job_id: str, what: str, offset: int = 0) -> bytes:
        """Return the data that a `wire.GetLog` requests, or b"" if there is none. The job may have ended."""
        if what == "tasks":
            return self._tasks(job_id)
        if what == "program":
            return self._program(job_id)
        if what == "times":
            return self._times(job_id)
        return b"" if what else NodeOutputFile.read_file(self._folder(job_id) / PRINTED, offset)

    def reports_since(self, job: int, offset: int) -> tuple[int, list[CallReport]]:
        return self._reports[job].since(offset) if job in self._reports else (0, [])

    def owner(self, job_id: str) -> str | None:
        """Return the job's owner according to its task log, or None if there is no readable log."""
        try:
            with open(self._folder(job_id) / TASKS, "rb") as file:
                about, _ = decode(file.readline())
            return about.owner
        except OSError, msgspec.DecodeError:
            return None

    def _tasks(self, job_id: str) -> bytes:
        """Return the job's task log, including lines for the tasks that are still running."""
        path = self._folder(job_id) / TASKS
        running = b""
        for _, tasks, _, _ in self._logs.values():
            if tasks.path == path:
                tasks.flush()
                running = tasks.running()
        try:
            return path.read_bytes() + running
        except OSError:
            return b""

    def _times(self, job_id: str) -> bytes:
        path = self._folder(job_id) / TIMES
        for _, _, times, _ in self._logs.values():
            if times.path == path:
                times.flush()
        try:
            return now_record(self._epoch_s + self._clock()) + path.read_bytes()
        except OSError:
            return b""

    def recent(self, since_ms: int, sees: Callable[[int], bool] = lambda job: True) -> Answer:
        """Return the running tasks and those that ended after `since_ms`.

        Task names are hidden for the jobs for which `sees` returns False.
        """
        for job, times in [*self._recently_ended, *((job, times) for job, (_, _, times, _) in self._logs.items())]:
            for span in times.unread_spans():
                self._recent.add(job, span)
        self._recently_ended.clear()
        running = []
        for job, (_, tasks, times, _) in self._logs.items():
            for run, sent_s in tasks.running_tasks():
                began_s = max(self._epoch_s + sent_s, times.free_since(run.node))
                name, call = (run.assign.name, call_label(run.assign.args)) if sees(job) else (OTHERS, "")
                running.append(Running(run.node, job, run.assign.task, name, began_s, call, run.assign.cores))
        return self._recent.since(since_ms / 1_000, self._epoch_s + self._clock(), running, self._load.now(), sees)

    def _program(self, job_id: str) -> bytes:
        """Return the job's packed program files, or b"" if they are no longer cached."""
        try:
            about, _ = decode(self._tasks(job_id))
            return (self._programs / about.program).read_bytes() if about.program else b""
        except OSError, msgspec.DecodeError:
            return b""

    def close(self) -> None:
        if self._flushing is not None:
            self._flushing.cancel()
        for job in list(self._logs):
            self.end(job)


# --- The file with the nodes' output ---

# The maximum number of lines logged from one message of a node. A program could print millions of empty lines, and each
# line would get a prefix.
LINES_MAX = 100_000


class NodeOutputFile:
    """A log with lines of the form `source: text`. Output beyond JOB_LOG_BYTES is dropped, and a last line says so."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file: FileIO | None = None
        self._size = 0

    def add(self, source: str, text: str) -> None:
        """Append text. If the log cannot be written (full disk, no file descriptors), the text is silently dropped."""
        if self._size > limits.JOB_LOG_BYTES:
            return
        lines = text[: limits.JOB_LOG_BYTES].splitlines()[:LINES_MAX]
        data = "".join(f"{source}: {line}\n" for line in lines).encode("utf-8", "replace")
        try:
            file = self._file or self._open()
            self._size += file.write(data)
            if self._size > limits.JOB_LOG_BYTES:
                file.write(
                    b"(further output was dropped: the log of a job is limited to %d bytes)\n" % limits.JOB_LOG_BYTES
                )
        except OSError:
            return

    def _open(self) -> FileIO:
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._file = open(self._path, "ab", buffering=0)
        self._size = self._file.tell()
        return self._file

    @staticmethod
    def read_file(path: Path, offset: int) -> bytes:
        """Return the log at `path` starting at `offset`, or b"" if there is none. The job may have ended."""
        try:
            with open(path, "rb") as file:
                file.seek(offset)
                return file.read(limits.JOB_LOG_BYTES)
        except OSError:
            return b""

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
