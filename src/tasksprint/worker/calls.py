"""Runs one of the user's calls, and turns whatever it does into an outcome, in a task of its own or in a range."""

import os
import pickle
import traceback
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

from tasksprint.basics import refusals
from tasksprint.basics.exception_attributes import attributes_of
from tasksprint.pickling import blobs, by_value, call_inputs, failed_items, notices, result_files, scripts_paths
from tasksprint.pickling.exceptions import FAILS_ONE_CALL
from tasksprint.sdk import File, seeding
from tasksprint.sdk.faults import RECURSION_FRAMES, TaskFailed, describe_error, truncate_recursion
from tasksprint.sdk.machine_faults import CLIENT_SETTING, advice, is_full, is_out_of_space, is_unfit
from tasksprint.sdk.task_context import TaskContext
from tasksprint.trees.sharing import NeedsCopy
from tasksprint.worker import nested_calls, result_pieces, running, variables
from tasksprint.worker.asked_variables import asked
from tasksprint.worker.caller_code.main import ResultPickler, dumps_error
from tasksprint.worker.caller_code.user_code import UNPACKED
from tasksprint.worker.current_call import current
from tasksprint.worker.file_requests import FILES, PASSED
from tasksprint.worker.named_function import NamedFunction
from tasksprint.worker.process import InitializerFailed, Worker
from tasksprint.worker.requests import Call

if TYPE_CHECKING:
    from tasksprint.legacy.worker.calls_0_2 import StoredCalls

NO_CHECKPOINTS = "the call has a quorum, and one wrong checkpoint would corrupt the votes of all its replicas"
NO_MANAGER = "The call has a proxy of a multiprocessing Manager, which has stopped or cannot be reached from there"
WITHOUT_MANAGER = "return the values instead of storing them in a Manager, or let an actor hold them"
Loaded = tuple[Callable[..., Any], Any, dict[str, Any]]  # A function, and its positional and keyword arguments.


class Outcome(NamedTuple):
    kind: str
    pickled: bytes
    buffers: blobs.Buffers
    files: Any = None  # What `collect` has returned, if the call has a copy of the script's directory.
    is_simple: bool = False  # Whether `pickled` is just that of a value whose type is in `blobs.SIMPLE`.


def explained(error: BaseException) -> BaseException:
    """Return the error, with a better message if it is obscure. A deep recursion can end in a SystemError."""
    if truncate_recursion(error) and isinstance(error, MemoryError | SystemError):
        text = f"out of memory, more than {RECURSION_FRAMES:,} calls deep: is the recursion infinite?"
        return MemoryError(text).with_traceback(error.__traceback__)
    if isinstance(error, MemoryError) and not error.args:
        error.args = (
            "out of memory: raise the call's limit with options(memory=...), or use a machine with more memory",
        )
    if FAILS_ONE_CALL in attributes_of(error) and _is_of_manager(error):
        error.args = (f"{error}. {NO_MANAGER}",)
        error.add_note(WITHOUT_MANAGER)
    return error


def _is_of_manager(error: BaseException) -> bool:
    """Return whether a call cannot be loaded because a proxy has failed to connect."""
    causes = [error]
    while (cause := causes[-1].__cause__) is not None and all(cause is not each for each in causes):
        causes.append(cause)
    frames = traceback.walk_tb(causes[-1].__traceback__) if isinstance(causes[-1], OSError | EOFError) else ()
    return any(frame.f_globals.get("__name__") == "multiprocessing.managers" for frame, _ in frames)


class CallRunner:
    def __init__(self, work: TaskContext, worker: Worker) -> None:
        self._work, self._worker, self._process = work, worker, os.getpid()
        self.is_legacy = False  # Legacy: true if the current call is in the format of release 0.2.
        self.named_function = NamedFunction()
        self.invoke: Callable[..., Any] | None = None  # If set, each call runs as `invoke(function, *args, **kwargs)`.

    # --- A task ---

    def in_task(
        self, request: Call, inputs: Sequence[str | File], run: Callable[[running.RunningCall], dict[str, Any]]
    ) -> dict[str, Any]:
        """Prepare the process for the task's calls, and return the result of `run`."""
        work, worker = self._work, self._worker
        current.begin(work, is_setup=True)  # An import or the initializer may use an Executor too.
        try:
            worker.other_python.begin(request.python, is_stored=request.durable or self.is_legacy)
            call_inputs.take(dict(zip(request.given_by, inputs, strict=True)) | by_number(request.inline))
            self.prepare(request)
            return run(running.begin(work, refusal=NO_CHECKPOINTS if request.voted else ""))
        except BaseException as error:
            if isinstance(error, _Retry):
                raise TaskFailed(*error.args) from None
            try:
                return self.result(request, self._raised(error, request, partial(self._pieces, request)))
            except _Retry as retry:
                raise TaskFailed(*retry.args) from None
        finally:
            running.end()
            if worker.files is not None:
                worker.files.end()
            result_pieces.current = None
            worker.output.end()

    def prepare(self, request: Call) -> None:
        worker = self._worker
        if request.context:
            worker.prepare(request.context, request.script)
        else:
            with worker.other_python.loading(is_setup=True):
                self._legacy.prepare(request.modules, request.preparation, request.authkey)
        if seeding.users_seeds.modules:  # The initializer has just seeded them.
            seeding.users_seeds.mix_into_tasks()
            self._work._seed(self._work.seed)
        if worker.recorder is not None:
            worker.recorder.begin_task()

    def run_alone(self, request: Call, call: running.RunningCall) -> dict[str, Any]:
        """Run the only call of a task."""
        began_s, more = monotonic(), dict[str, Any]()

        def load() -> Loaded:
            nonlocal more
            call.earlier = self._worker.load(request.checkpoint, is_plain=True) if request.checkpoint else b""
            called = nested_calls.run_group if request.is_nested else self.load_function(request.function)
            arguments = self._worker.load(request.arguments)
            positional, named = arguments if request.item is None else self.load_arguments(arguments[request.item])
            dumps = partial(self.pickled_value, called=called, durable=request.durable)
            result_pieces.current = result_pieces.Pieces(dumps, self.file)
            more = result_pieces.current.by_key
            return called, positional, named

        outcome = self.run_call(request, call, load, dict if request.is_nested else partial(self._pieces, request))
        result = self.result(request, outcome, call)
        if request.durable:
            self._work.variables = asked.checksums()
        if not call.uses_checkpoints and (call.report_count or not self._work.has_ended_range):
            self._work.took_us = 1 + int((monotonic() - began_s) * 1e6)
        return more | result if outcome.kind == blobs.VALUE else result

    def _pieces(self, request: Call) -> dict[str, Any]:
        assert self._worker.files is not None
        return self._worker.files.pieces(is_repeated=request.voted or request.is_cached)

    def result(self, request: Call, outcome: Outcome, call: running.RunningCall | None = None) -> dict[str, Any]:
        """Return the result of a task that ends with this outcome, whose `files` are pieces."""
        kind, pickled, buffers, written, _ = outcome
        if kind != blobs.VALUE:
            # Other calls may need the piece PASSED of a task that has ended before it had a copy.
            result: dict[str, Any] = {} if request.files is None else {PASSED: ""}
            result |= {"value": self.piece(kind, pickled, buffers), "raised": True}
        elif request.is_cached and written and FILES in written:  # The cache would otherwise keep only the value.
            result = {"value": self.file(kind, pickled, buffers)}
        else:
            result = {"value": result_files.of_value(self._work, pickled, buffers)}
        # The replicas of a call with a quorum must agree on the result even if their reports differ.
        if call is not None and call.report_count and not request.voted:
            result["reported"] = True
        return result | written if written else result

    # --- A call ---

    def run_call(
        self, request: Call, call: running.RunningCall, load: Callable[[], Loaded], collect: Callable[[], Any]
    ) -> Outcome:
        """Run a call and its nested calls. `collect` packs its change. If the call is to be retried, the task fails."""
        worker, work = self._worker, self._work
        files, recorder = worker.files, worker.recorder
        try:
            called, positional, named = load()
            if self.invoke is not None:
                called = partial(self.invoke, called)
            current.begin(work, 0 if work.is_rerun else request.nested_slots)  # The script has forgotten a rerun.
            if files is not None:
                files.begin(is_cached=request.keeps_files)
                call.files = files
                if not request.is_cached:
                    worker.offer_paths(called, positional, named)
                worker.check_paths(called, positional, named)
            value, report = self._called(called, positional, named)
            if recorder is not None and report is not None and request.is_nested:
                value, report = tuple(nested_calls.Ran(*value)._replace(uses=recorder.all_facts(report))), None
            written = None if files is None else collect()
            if request.voted:  # The replicas must agree on the result.
                notices.issue_here()
            else:
                value = worker.with_notices(value)
            pickled, buffers = self.pickled_result(value, called, request.durable)
            if recorder is not None and report is not None and not request.voted:
                return Outcome(blobs.VALUE, pickled + recorder.trailer(report), buffers, written)
            return Outcome(blobs.VALUE, pickled, buffers, written, type(value) in blobs.SIMPLE and not buffers)
        except BaseException as error:  # This includes SystemExit, which must not end the node.
            return self._raised(error, request, collect)

    def _called(self, called: Callable[..., Any], positional: Any, named: Any) -> tuple[Any, Any]:
        """Return the call's value, and with `resume=` the report of what it has used."""
        directory = self._worker.directory
        if (recorder := self._worker.recorder) is not None:
            recorder.begin()
        try:
            value = called(*positional, **named)
            if current.nested is not None:
                current.nested.complete(value)
            if (unwritten := self._worker.output.write_error()) is not None:
                raise unwritten
        except BaseException as error:
            if isinstance(error, OSError) and self._worker.output.write_error() is not None:
                refusals.marked(error)  # A pool's worker would have kept the line in its buffer, and continued.
            if recorder is not None and os.getpid() == self._process:
                recorder.on_raised((positional, named))
            if directory is not None and os.getpid() == self._process:
                directory.on_end()
            raise
        if os.getpid() != self._process:
            os._exit(0)  # The function forked and this is the child. Only the parent may reply.
        has_nested = current.nested is not None
        report = None if recorder is None else recorder.end((positional, named), has_nested=has_nested)
        if directory is not None:
            directory.on_end(value)
        return value, report

    def load_function(self, function: Any) -> Callable[..., Any]:
        """Unpickle a function. Each call gets a fresh copy of a bound method or closure."""
        loaded: Callable[..., Any] = (self._legacy.load_function if self.is_legacy else self._worker.load)(function)
        return loaded

    def load_arguments(self, arguments: Any) -> tuple[Any, dict[str, Any]]:
        """Return the arguments of a call in a batch."""
        return (arguments, {}) if type(arguments) is tuple else self._worker.load(arguments)

    @cached_property
    def _legacy(self) -> StoredCalls:
        from tasksprint.legacy.worker.calls_0_2 import StoredCalls

        return StoredCalls(self._worker)

    # --- Values and exceptions ---

    def pickled_result(self, value: Any, called: object, durable: bool) -> tuple[bytes, blobs.Buffers]:
        self._worker.check_return()
        return self.pickled_value(value, called, durable)

    def pickled_value(self, value: Any, called: object, durable: bool) -> tuple[bytes, blobs.Buffers]:
        if (kind := type(value)) in blobs.SIMPLE:
            if kind is bytes:
                return blobs.dumps_simple(blobs.out_of_band(value))
            if kind is str and (prefix := self._copys_prefix()):
                value = value.replace(prefix, "")
            return pickle.dumps(value, blobs.PROTOCOL), []
        try:
            pickler = partial(ResultPickler, outlives_caller=durable)
            found = self._legacy.dumps(value) if self.is_legacy else by_value.dumps(value, pickler)
            if (prefix := self._copys_prefix()) and UNPACKED.encode() in found[0]:  # A path is pickled in parts.
                found = by_value.dumps(scripts_paths.translated(value, prefix, ResultPickler), pickler)
            return found
        except Exception as error:
            name = getattr(called, "__qualname__", None) or type(called).__name__
            raise by_value.pickling_error(f"the result of {name}, of type {notices.type_name(value)},", error) from None

    def _copys_prefix(self) -> str:
        return "" if self._worker.directory is None else self._worker.directory.prefix

    def _raised(self, raised: BaseException, request: Call, collect: Callable[[], Any]) -> Outcome:
        if os.getpid() != self._process:
            os._exit(1)
        work, worker, kind, error = self._work, self._worker, blobs.ERROR, raised
        work.cacheable, has_files = False, worker.files is not None and not isinstance(error, NeedsCopy)
        is_returned = isinstance(error, call_inputs.InputFailed) and error.error is None
        if is_returned or (isinstance(error, NeedsCopy) and not (worker.is_named or work.is_rerun)):
            kind, pickled = blobs.RETURNED, pickle.dumps(None)
        else:
            if isinstance(error, InitializerFailed) and error.__cause__ is not None:
                kind, error = blobs.BROKEN, error.__cause__
            error = explained(error)
            if self.blames_machine(error):
                work.unfit = f"{type(error).__name__}: {error}"
                if is_out_of_space(error):  # The caller gets this exception if no other client can run the call.
                    error.add_note(advice(work.job_folder, CLIENT_SETTING))
            if kind == blobs.ERROR and work.tries < request.retries:
                variables.on_raised()
                if current.sender_run is not None and not work.unfit:  # The call has called actors.
                    current.sender_run.report_exception()
                raise _Retry(describe_error(error)[0]) from None
            pickled = self.pickled_error(error, request.durable)
        if has_files:
            worker.on_raised(raised)
        return Outcome(kind, pickled, [], collect() if has_files else None)

    def blames_machine(self, error: BaseException) -> bool:
        folder, directory = self._work.job_folder, self._worker.directory
        is_copy = directory is not None and directory.is_mounted
        return is_unfit(error, folder) or (is_copy and is_out_of_space(error) and is_full(folder))

    def pickled_error(self, error: BaseException, durable: bool) -> bytes:
        work, trailer = self._work, failed_items.take_trailer(error)
        self._worker.other_python.on_raised(error)
        work.note_error(error)
        if isinstance(error, call_inputs.InputFailed):
            raised = error.error
        elif self.is_legacy:
            raised = (self._legacy.dumps_error(error), *describe_error(error))
        else:
            notices.attach_to_error(error)
            what, trace = describe_error(error)
            pickled = dumps_error(error, outlives_caller=durable) + trailer
            raised = (pickled, what, trace + self._worker.advice_for(error))
        # The task log shows the call's exception. For a task that runs many calls, it shows the first exception.
        work.raised = work.raised or "\n".join(raised[1:])
        work.raised_calls += 1
        return pickle.dumps(raised)

    def piece(self, kind: str, pickled: bytes, buffers: blobs.Buffers, name: str = "value") -> str | File:
        if blobs.is_small(pickled, buffers):
            return blobs.text(kind, pickled)
        return self.file(kind, pickled, buffers, name)

    def file(self, kind: str, pickled: bytes, buffers: blobs.Buffers, name: str = "value") -> File:
        return result_files.write(self._work, name, kind, pickled, buffers)


class _Retry(Exception):
    """The call has raised, and its task fails so that the cluster tries it again. The user's code never sees this."""


def by_number(inline: Any) -> dict[int, str]:
    return {int(number): text for number, text in inline.items()} if inline else {}
