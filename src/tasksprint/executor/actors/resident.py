"""What actors and streams have in common in the caller: each occupies a node, and sends steps to it."""

import logging
from collections import deque
from collections.abc import Callable, MutableMapping, Sequence
from contextlib import suppress
from typing import Any, Protocol

from msgspec import Struct
from msgspec.structs import replace

from tasksprint.basics.user_warnings import user_line
from tasksprint.executor.actors.direct_replies import Replies
from tasksprint.executor.actors.future_arguments import FutureArguments
from tasksprint.executor.actors.held_outcome import Encoded, encoded_piece
from tasksprint.executor.actors.method_call import MethodCall
from tasksprint.executor.actors.step_tasks import Inputs, StepTasks
from tasksprint.executor.files.task_files import TaskFiles
from tasksprint.executor.futures import CallRequest
from tasksprint.executor.options import Options
from tasksprint.executor.outcomes import ActorFailed, failure
from tasksprint.executor.runtime import crashed_files
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.open_calls import OpenCalls
from tasksprint.executor.runtime.returned_files import Arrival, ReturnedFiles
from tasksprint.executor.runtime.thread import SessionThread
from tasksprint.pickling.file_memory import MAP_BYTES
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.view.operations import EndActor, StartTask
from tasksprint.worker.actors import steps

_logger = logging.getLogger("tasksprint")


class SentStep(Struct, eq=False):
    """A step on the cluster."""

    task: int
    op: str
    calls: list[MethodCall] = []
    # The requests of the calls. They keep the arguments available for as long as the step may be replayed.
    requests: list[CallRequest] = []
    end: End | None = None  # Set once the step has ended and its value has arrived.
    value: Encoded | None = None
    fetch_error: str = ""
    arrival: Arrival = Arrival()  # The step's change, until it is applied.
    failure: Exception | None = None  # The exception for its only call, if that has left files when it crashed.
    is_held: bool = False  # Whether its answers wait until the state after it is saved.
    saves: bool = False  # Whether it tries to save the object after its calls. Its end says whether it has.
    if_cheap: bool = False  # Whether it saves the object only if that is cheap.
    overlaps: bool = False  # Whether its calls overlap, and may outlast it.

    def runs_as(self, task: int) -> bool:
        """Return whether a node that names this task runs the step. A direct call runs under its own number."""
        return task == self.task or (len(self.calls) == 1 and self.calls[0].was_direct and self.calls[0].number == task)

    @property
    def has_saved(self) -> bool:
        return self.end is not None and "saved" in self.end.values


class Services(Protocol):
    """What an actor or stream needs from `residents.Residents`."""

    job: ExecutorJob
    thread: SessionThread
    open_calls: OpenCalls
    arguments: FutureArguments
    files: ReturnedFiles
    replies: Replies
    live: dict[Resident, None]
    warned: set[tuple[object, ...]]
    failures: MutableMapping[int, BaseException]
    has_files_of: Callable[[int], bool]

    @property
    def has_handles(self) -> bool: ...
    def is_shared(self, target: object) -> bool: ...
    def request_report(self) -> None: ...
    def start_step(self, resident: Resident, step: SentStep, task: StartTask) -> None: ...
    def task_without_slot(self, task: int) -> int: ...
    def release(self, task: int) -> None: ...
    def remove(self, resident: Resident) -> None: ...
    def offer_slots(self) -> None: ...
    def seed_of(self, number: int) -> int: ...
    def begin(self, calls: list[MethodCall]) -> list[MethodCall]: ...
    def without_killed(self, calls: Sequence[MethodCall]) -> list[MethodCall]: ...
    def reject(self, call: MethodCall, error: BaseException) -> None: ...
    def kill(self, call: MethodCall) -> None: ...
    def add_again(self, resident: Resident) -> None: ...


class Resident:
    """An actor or a stream. Only the session's thread may call these methods."""

    def __init__(self, residents: Services, kind: str, options: Options, name: str = "") -> None:
        self.residents, self.name = residents, name
        self.tasks = StepTasks(kind, options, is_durable=bool(residents.job.settings.name), gate=residents.job.gate)
        self.number = 0  # The actor's number on the cluster, or 0 until it is defined there.
        self.error: BaseException | None = None  # Why no more steps can be sent.
        self.sent = SentSteps(self)
        self.flight = self.sent.flight
        self._origin = user_line()

    @property
    def is_persistent(self) -> bool:
        """Whether this is an actor that outlives the Executor."""
        return bool(self.name and self.residents.job.settings.name)

    def warn(self, cause: str, text: str) -> None:
        """Log a warning that points at the line which has created the actor, once for that line and cause."""
        subject = self._origin, str(self)
        if self.residents.warned.isdisjoint(keys := [(subject, cause), (subject, text)]):
            self.residents.warned.update(keys)
            _logger.warning("%s %s", self, text, extra={"user_line": self._origin})

    # --- For subclasses ---

    def send(self) -> None:
        """Send the steps that are due."""
        raise NotImplementedError

    def handle(self, step: SentStep, end: End) -> None:
        """Handle the end of the oldest step."""
        raise NotImplementedError

    async def complete_report(self, row: dict[str, Any]) -> None:
        """Add to the cluster's description what `on_report` needs besides. Raises ClusterError."""

    def on_report(self, row: dict[str, Any], stalled_s: float) -> None:
        """Handle the cluster's description of this actor, which has stalled or awaits a report."""

    @property
    def is_needed(self) -> bool:
        """Whether the user is waiting for this actor, or has calls for it that no other can take."""
        raise NotImplementedError

    @property
    def awaits_report(self) -> bool:
        """Whether the cluster should be asked about this actor often, even if it makes progress."""
        return False

    # --- Steps ---

    def send_soon(self) -> None:
        self.residents.thread.soon(self.send_now)

    def send_now(self) -> None:
        if self.error is None:
            self.send()

    def define(self, description: bytes = b"", *, is_stream: bool = False, **fields: Any) -> None:
        """Create the actor on the cluster, or update its description. A new actor's first step must follow at once."""
        self.number = self.number or self.sent.calls.next_task
        action = self.tasks.definition(self.number, self.name, description, is_stream=is_stream)
        self.sent.calls.change_actor(replace(action, **fields))

    # --- The end ---

    def fail(self, reason: str, cause: BaseException | None = None) -> None:
        error = ActorFailed(f"{self} has failed: {reason}")
        error.__cause__ = cause
        self.residents.failures[id(error)] = error
        self.stop(error)

    def stop(self, error: BaseException) -> None:
        """Remove the actor from the cluster. Unfinished and later calls raise `error`."""
        if self.error is not None:
            return
        if self.number and not self.residents.open_calls.broken:
            self.sent.calls.change_actor(EndActor(self.number))
        self.halt(error)

    def halt(self, error: BaseException) -> None:
        """Send no more steps. Unfinished and later calls raise `error`."""
        self.error = error
        self.residents.remove(self)
        self.on_stopped(error)
        while self.flight:
            self.sent.abandon(self.flight.pop())

    def on_stopped(self, error: BaseException) -> None:
        """Fail the unfinished calls or reads with `error`."""


class SentSteps:
    """The steps of one actor or stream on the cluster. It fetches their values, and reports their ends in order."""

    def __init__(self, resident: Resident) -> None:
        self._resident, self._residents, self._tasks = resident, resident.residents, resident.tasks
        self.flight: deque[SentStep] = deque()  # The steps whose ends have not been handled, in order.

    @property
    def calls(self) -> CallerJob:
        return self._residents.job.calls

    @property
    def now_s(self) -> float:
        return self._residents.thread.loop.time()

    def start(self, step: SentStep, task: StartTask, *, is_oldest: bool = False) -> None:
        (self.flight.appendleft if is_oldest else self.flight.append)(step)
        self._residents.start_step(self._resident, step, task)

    def on_end(self, step: SentStep, end: End) -> None:
        """Record the end of a step, and fetch its value if that did not come through the log."""
        has_value = end.state == "done" and step.op not in (steps.SAVE, steps.RESTORE)
        has_value = has_value and not {"broken", "diverged"} & end.values.keys()
        if has_value and self._residents.files.are_in(end):
            self._tasks.files.has_written = True
            self._residents.thread.transfer(self._fetch_with_files(step, end))
            return
        if has_value and "value" not in end.values:
            self._residents.thread.transfer(self._fetch(step, end))
            return
        if len(step.calls) == 1 and self._tasks.files.version and crashed_files.may_be_left(self._residents.files, end):
            self._residents.thread.transfer(self._recover_files(step, end))
            return
        step.value = end.values["value"][1:-1].decode() if has_value else None
        self._advance(step, end)

    async def _recover_files(self, step: SentStep, end: End) -> None:
        (call,), residents = step.calls, self._residents
        step.failure, call.has_files = failure(call, end.error), True
        await crashed_files.recover(residents.job, residents.files, end, call, step.failure)
        self._advance(step, end)

    async def _fetch(self, step: SentStep, end: End) -> None:
        try:
            step.value = encoded_piece(await self.calls.results.read_only_piece(end, "value", MAP_BYTES))
        except Exception as error:
            step.fetch_error = str(error) or type(error).__name__
        self._advance(step, end)

    async def _fetch_with_files(self, step: SentStep, end: End) -> None:
        try:
            step.arrival, piece = await self._residents.files.fetch(end, with_value=True)
            step.arrival = step.arrival or Arrival(fault=ValueError("they were lost with the actor's machine"))
            assert piece is not None
            step.value = encoded_piece(piece)
        except Exception as error:
            step.fetch_error = str(error) or type(error).__name__
        self._advance(step, end)

    def _advance(self, step: SentStep, end: End) -> None:
        step.end = end
        while self.flight and (oldest := self.flight[0]).end is not None:
            self._resident.handle(self.flight.popleft(), oldest.end)
        self._resident.send_now()
        self._residents.thread.notify()

    def kill_running(self) -> None:
        """Kill the steps that have not ended. Their ends are still reported."""
        for step in self.flight:
            if step.end is None:
                self.calls.kill(step.task)

    def abandon(self, step: SentStep) -> None:
        """Ignore the end of a step that is no longer in `flight`."""
        self.discard_change(step)
        self._residents.job.ignore(step.task)
        self._residents.release(step.task)

    def abandon_all(self) -> None:
        """Kill the steps that have not ended, and ignore the ends of all."""
        while self.flight:
            if (step := self.flight.pop()).end is None:
                self.calls.kill(step.task)
            self.abandon(step)

    # --- Files ---

    def has_files_for(self, request: CallRequest) -> bool:
        """Settle the request's version of the script's directory, and return whether that can be sent yet.

        An actor that changes files gets the latest version, so that a new process would find its files too.
        """
        if request.files is None:
            return True
        files = self._tasks.files
        is_outdated = any(each.has_files or not each.is_copied for each in request.awaited)
        if is_outdated or files.last_step_in(request.files) != files.delivered:
            with suppress(OSError, ValueError):  # The script's next call raises that.
                request.files, request.awaited = self._residents.files.directory.for_call() or request.files, ()
                files.note_latest(request.files)
                if not all(each.task for each in request.files.given.values()):
                    files.unsent += 1
                    self._residents.thread.post(self._on_uploaded)  # The uploads are posted actions, and come first.
        return not files.unsent

    def _on_uploaded(self) -> None:
        self._tasks.files.unsent -= 1
        self._resident.send_soon()

    def use_files(self, version: TaskFiles | None) -> None:
        if version is not None:
            files = self._tasks.files
            files.version, files.uploads = version, Inputs()
            files.uploads.add(version.given, self._residents.task_without_slot)

    def deliver(self, step: SentStep, what: object) -> Exception | None:
        """Apply the step's change, if it has one. Return the exception for its calls if that fails."""
        arrival, step.arrival = step.arrival, Arrival()
        self.calls.acknowledge(step.task)  # This takes effect in a later turn of the loop.
        if not arrival:
            return None
        self._tasks.files.delivered = max(self._tasks.files.delivered, step.task)
        for call in step.calls:
            call.has_files = True
        error = self._residents.files.commit(arrival, what)
        if step.end is not None:
            self._residents.files.drop(step.end)
        return error

    def discard_change(self, step: SentStep) -> None:
        self._residents.files.discard(step.arrival)
        self.calls.acknowledge(step.task)
