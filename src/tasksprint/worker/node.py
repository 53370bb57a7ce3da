"""The node that runs the calls of an `Executor`: it loads a function and its arguments, and returns the outcome."""

import os
import pickle
from binascii import a2b_base64
from collections.abc import Callable
from contextlib import closing
from functools import cached_property, partial
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any

from tasksprint.basics import process_role
from tasksprint.pickling import blobs, by_value, call_inputs, file_memory, notices, result_files, scripts_paths
from tasksprint.pickling.translation import PYTHON
from tasksprint.sdk import File, Node, seeding, task
from tasksprint.sdk.faults import RECURSION_FRAMES, TaskFailed, describe_error, truncate_recursion
from tasksprint.sdk.machine_faults import CLIENT_SETTING, Unfit, advice, is_full, is_out_of_space, is_unfit
from tasksprint.trees.scope import Scope
from tasksprint.trees.sharing import NeedsCopy
from tasksprint.worker import nested_calls, result_pieces, running, variables
from tasksprint.worker.actors import steps
from tasksprint.worker.caller_code import receiver
from tasksprint.worker.caller_code.context import Blob
from tasksprint.worker.caller_code.main import ResultPickler, dumps_error
from tasksprint.worker.caller_code.user_code import UNPACKED
from tasksprint.worker.current_call import current
from tasksprint.worker.directory import probe, remains_of
from tasksprint.worker.file_requests import FILES, PASSED, Request
from tasksprint.worker.map import range_journal, ranges
from tasksprint.worker.process import InitializerFailed, Worker

if TYPE_CHECKING:
    from tasksprint.legacy.worker.calls_0_2 import StoredCalls
    from tasksprint.worker.actors.actors import ActorNode
    from tasksprint.worker.actors.streams import StreamNode
    from tasksprint.worker.uses.facts import Report

NO_CHECKPOINTS = "the call has a quorum, and one wrong checkpoint would corrupt the votes of all its replicas"

receiver.preload()


def _explained(error: BaseException) -> BaseException:
    """Return the error, with a helpful message if memory ran out. In a deep recursion, that can be a SystemError."""
    if truncate_recursion(error) and isinstance(error, MemoryError | SystemError):
        text = f"out of memory, more than {RECURSION_FRAMES:,} calls deep: is the recursion infinite?"
        return MemoryError(text).with_traceback(error.__traceback__)
    if isinstance(error, MemoryError) and not error.args:
        error.args = (
            "out of memory: raise the call's limit with options(memory=...), or use a machine with more memory",
        )
    return error


def _reported(call: running.RunningCall | None, voted: bool) -> dict[str, Any]:
    """Return the piece that tells the caller to collect the call's last reports, if there are any.

    A call with a quorum has no such piece, because its replicas must agree on the result even if their reports differ.
    """
    return {"reported": True} if call is not None and call.report_count and not voted else {}


def _by_number(inline: dict[str, str] | None) -> dict[int, str]:
    return {int(number): text for number, text in inline.items()} if inline else {}


def _no_files(request: Request | None) -> dict[str, Any]:
    """Return the piece that other calls may need, for a task that has ended before it had a copy."""
    return {} if request is None else {PASSED: ""}


class Calls(Node):
    """The node program of an Executor. Each task runs one call, or a *range*: a batch of short calls from a `map`."""

    def __init__(self) -> None:
        process_role.is_worker = True
        current.task = self._tasksprint  # An actor's imports and initializer may use an Executor before its first step.
        self._process = os.getpid()
        self._worker = Worker(self._tasksprint)
        self._is_legacy = False  # Legacy: true if the current call is in the format of release 0.2.
        self._is_first_item = False
        self._invoke: Callable[..., Any] | None = None

    @task
    def __call__(
        self,
        *inputs: str | File,
        function: Blob = "",
        arguments: Blob = "",
        context: Blob = "",
        script: Blob = "",
        python: str = PYTHON,
        given_by: tuple[int, ...] = (),
        inline: dict[str, str] | None = None,
        gate: str = "",
        retries: int = 0,
        prints: bool = False,
        quiet: bool = False,
        durable: bool = False,
        is_nested: bool = False,
        nested_slots: int = 0,
        data: str = "",
        is_secret: bool = False,
        secrets: tuple[int, ...] = (),
        modules: int = 0,
        preparation: dict[str, Any] | None = None,
        authkey: str = "",
        short_s: float = 0.0,
        journal: str = "",
        limit_s: float = 0.0,
        copies_checkpoints: bool = False,
        checkpoint: Blob = "",
        journals: dict[str, bool] | None = None,
        voted: bool = False,
        step: Any = None,
        files: Request | None = None,
        is_cached: bool = False,
        probes: str = "",
        remains: int = 0,
        is_lease: bool = False,
        keeps_files: bool = False,
        **restarting: Any,
    ) -> dict[str, Any]:
        """Run one call. The task is named after the function.

        Parameters:
            inputs: The task's prerequisites: results of other calls, and large pickles.
            function: The pickled function.
            arguments: The pickled positional and keyword arguments.
            context: A pickled `Context`. A call of release 0.2 has `modules`, `preparation` and `authkey` instead.
                Beside a context, `preparation` only labels the task for display.
            script: The pickled table of the script's globals.
            python: The caller's Python version. Only a `durable` call may have an earlier one than this node.
            given_by: The numbers by which the pickles refer to `inputs`.
            inline: Further inputs, by number.
            gate: The name of a local caller's start gate.
            retries: How often a call that raises is retried before the exception becomes its result.
            prints: Whether the output goes through the client even on a local cluster.
            quiet: Whether the output goes only to the job's log.
            durable: Whether another script may read the result.
            is_nested: Whether the task runs a group of nested calls, with the `arguments` of `nested_calls.run_group`.
            nested_slots: How many nested calls the cluster can run at once, or 0 if they must run in this process.
            data: If set, the task runs no call and only returns this blob.
            is_secret: Whether `data` has values of variables, which the client's task log leaves out.
            secrets: Those of `given_by` that have such values. A replay passes others.
            short_s: If the call returns within this time, the result includes its duration as "took_s". The result of a
                longer call stays the same from run to run.
            journal: If set, the task runs a range with this journal, and `arguments` holds the items; see `ranges`.
            limit_s: The time after which a range starts no more items.
            copies_checkpoints: Whether a range returns the checkpoint of an item that fails.
            checkpoint: Such a checkpoint, for the item's retry.
            journals: If set, the task only reads these journals. The values say whether their ranges have crashed.
            voted: Whether the call has a quorum.
            step: If set, the task is a step of an actor or a stream; see `steps.Step`.
            files: The call's version of the script's directory, unless it works in the directory itself.
            is_cached: Whether the result of a call with `files` goes into the cache.
            probes: If set, the task only finds out whether this machine shares the directory of this pickled `Scope`.
            remains: If set, the task only returns the change of this task, which has crashed or timed out here.
            is_lease: Whether the task is a lease that gets no calls, and only hands over its checkpoint.
            keeps_files: Legacy: whether a call of release 0.6 must return its outputs, even if it works in place.
            restarting: Legacy: the arguments with which release 0.6 restarts a call after its nested calls have run.
                Here the call runs them all itself, and a task for a "group" of them returns no outcomes.
        """
        if "group" in restarting:
            return {"value": ""}
        if data:
            return {"value": self._file(*blobs.unpacked(data), [])}
        if is_lease:
            saved = self._tasksprint.restored or b""
            saved = Path(saved).read_bytes() if isinstance(saved, File) else saved
            return {"value": self._piece(blobs.LAPSED, pickle.dumps(saved), [])}
        if journals is not None:
            return self._read_journals(journals)
        if probes:
            return probe(Scope(*pickle.loads(a2b_base64(probes))), self._tasksprint.job_folder)
        if remains:
            return remains_of(remains, self._worker.folder, self._tasksprint)
        worker, local, self._is_legacy = self._worker, self._worker.local, not context and step is None
        worker.request = files
        if worker.other_python.has_declined:
            worker.start_over()
        if local is not None and not local.may_start(gate, self._tasksprint.task):
            raise TaskFailed("cancelled")
        worker.output.begin(has_option=prints, is_quiet=quiet)
        if step is not None:
            return self._run_step(step, inputs, given_by, python, durable)
        call = None
        current.begin(self._tasksprint)  # An import or the initializer may use an Executor too.
        try:
            worker.other_python.begin(python, is_stored=durable or self._is_legacy)
            call_inputs.take(dict(zip(given_by, inputs, strict=True)) | _by_number(inline))
            if context:
                worker.prepare(context, script)
            else:
                with worker.other_python.loading(is_setup=True):
                    self._legacy.prepare(modules, preparation or {}, authkey)
            if seeding.users_seeds.modules:  # The initializer has just seeded them.
                seeding.users_seeds.mix_into_tasks()
                self._tasksprint._seed(self._tasksprint.seed)
            if (recorder := worker.recorder) is not None:
                recorder.begin_task()
            spreads = 0 if self._tasksprint.is_rerun else nested_slots  # The script has forgotten an ended call.
            if journal:
                return self._run_range(function, arguments, spreads, (journal, limit_s), copies_checkpoints)
            began_s = monotonic()
            call = running.begin(self._tasksprint, refusal=NO_CHECKPOINTS if voted else "")
            call.earlier = worker.load(checkpoint, is_plain=True) if checkpoint else b""
            called, positional, named = self._load(None if is_nested else function, arguments)
            current.begin(self._tasksprint, spreads)
            dumps = partial(self._pickled_value, called=called, durable=durable)
            pieces = result_pieces.current = result_pieces.Pieces(dumps, self._file)
            if worker.files is not None:
                worker.files.begin(is_cached=keeps_files)
                call.files = worker.files
                worker.check_paths(called, positional, named)
            value, report = self._called(called, positional, named)
            if recorder is not None and report is not None and is_nested:
                value, report = tuple(nested_calls.Ran(*value)._replace(uses=recorder.all_facts(report))), None
            written = {} if worker.files is None or is_nested else worker.files.pieces(is_repeated=voted or is_cached)
            if voted:  # The replicas must agree on the result.
                notices.issue_here()
            else:
                value = worker.with_notices(value)
            pickled, buffers = self._pickled_result(value, called, durable)
            if recorder is not None and report is not None and not voted:
                pickled += recorder.trailer(report)
            result = {"value": result_files.of_value(self._tasksprint, pickled, buffers)}
            if is_cached and FILES in written and isinstance(result["value"], str):
                # The cache would otherwise keep only the value, in the log.
                result["value"] = self._file(blobs.VALUE, pickled, buffers)
            result |= pieces.by_key | written | _reported(call, voted)
            took_s = monotonic() - began_s
            # Omit the duration if the call uses checkpoints, so that a `map` sends each item in a task of its own.
            is_short = took_s < short_s and not call.uses_checkpoints
            return {**result, "took_s": took_s} if is_short else result
        except BaseException as error:  # This includes SystemExit, which must not end the node.
            if os.getpid() != self._process:
                os._exit(1)
            result = self._raised(error, retries, durable) | _reported(call, voted)
            if worker.files is not None and "value" in result and not isinstance(error, NeedsCopy):
                worker.on_raised(error)
                result |= worker.files.pieces(is_repeated=voted or is_cached)
            return _no_files(files) | result
        finally:
            running.end()
            if worker.files is not None:
                worker.files.end()
            result_pieces.current = None
            worker.output.end()

    def _called(self, called: Callable[..., Any], positional: Any, named: Any) -> tuple[Any, Report | None]:
        """Run a call and its nested calls. With `resume=`, also return what it has used."""
        directory = self._worker.directory
        if (recorder := self._worker.recorder) is not None:
            recorder.begin()
        try:
            value = called(*positional, **named)
            if current.nested is not None:
                current.nested.complete(value)
        except BaseException:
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

    def _run_step(
        self,
        step: Any,
        inputs: tuple[str | File, ...],
        given_by: tuple[int, ...],
        python: str,
        durable: bool,
    ) -> dict[str, Any]:
        """Run a step of the actor or stream that this node belongs to. Its first inputs come from the previous step."""
        file_memory.may_map = False
        chain = inputs[: len(inputs) - len(given_by)]
        call_inputs.take(dict(zip(given_by, inputs[len(chain) :], strict=True)) | _by_number(step.get("inline")))
        try:
            self._worker.other_python.begin(python, is_stored=durable)
            if (directory := self._worker.directory) is not None and self._worker.request is not None:
                directory.show(self._worker.request)
            elif directory is not None:
                directory.follow_restore()
            self._tasksprint.calls = len(step.get("calls", ())) or 1
            is_take = step["op"] == steps.TAKE
            result = self._stream.run(step, durable) if is_take else self._actor.run(step, chain, durable)
            if self._worker.outputs is not None:
                self._worker.outputs.settle()
            return result
        except Unfit as error:
            self.mark_unfit(str(error))
            raise TaskFailed(str(error)) from None
        finally:
            notices.issue_here()  # A replayed step must have the same results.
            if self._worker.directory is not None:
                self._worker.directory.end_trail()
            running.end()
            self._worker.output.end()

    @cached_property
    def _actor(self) -> ActorNode:
        from tasksprint.worker.actors.actors import ActorNode

        return ActorNode(self._services())

    @cached_property
    def _stream(self) -> StreamNode:
        from tasksprint.worker.actors.streams import StreamNode

        return StreamNode(self._services())

    @cached_property
    def _legacy(self) -> StoredCalls:
        from tasksprint.legacy.worker.calls_0_2 import StoredCalls

        return StoredCalls(self._worker)

    def _services(self) -> steps.NodeServices:
        def pickled_error(error: BaseException, durable: bool) -> bytes:
            return self._pickled_error(_explained(error), durable)

        return steps.NodeServices(
            self._tasksprint, self._worker, self._piece, self._pickled_result, pickled_error, self._blames_machine
        )

    def _blames_machine(self, error: BaseException) -> bool:
        folder, directory = self._tasksprint.job_folder, self._worker.directory
        is_copy = directory is not None and directory.is_mounted
        return is_unfit(error, folder) or (is_copy and is_out_of_space(error) and is_full(folder))

    def debug(self, debugged: Callable[..., Any]) -> None:
        """Make this node run each call through a wrapper, as `debugged(function, *args, **kwargs)`."""
        self._invoke = debugged

    def _load(self, function: Blob | None, arguments: Blob) -> tuple[Callable[..., Any], Any, dict[str, Any]]:
        """Unpickle the function and its arguments. Each call gets a fresh copy of a bound method or closure."""
        load = self._legacy.load_function if self._is_legacy else self._worker.load
        called = nested_calls.run_group if function is None else load(function)
        positional, named = self._worker.load(arguments)
        return called if self._invoke is None else partial(self._invoke, called), positional, named

    def _pickled_result(self, value: Any, called: object, durable: bool) -> tuple[bytes, blobs.Buffers]:
        self._worker.check_return()
        return self._pickled_value(value, called, durable)

    def _pickled_value(self, value: Any, called: object, durable: bool) -> tuple[bytes, blobs.Buffers]:
        if type(value) in blobs.SIMPLE:
            return blobs.dumps_simple(blobs.out_of_band(self._as_in_script(value)))
        try:
            pickler = partial(ResultPickler, outlives_caller=durable)
            found = self._legacy.dumps(value) if self._is_legacy else by_value.dumps(value, pickler)
            if (prefix := self._copys_prefix()) and UNPACKED.encode() in found[0]:  # A path is pickled in parts.
                found = by_value.dumps(scripts_paths.translated(value, prefix, ResultPickler), pickler)
            return found
        except Exception as error:
            name = getattr(called, "__qualname__", None) or type(called).__name__
            raise by_value.pickling_error(f"the result of {name}, of type {notices.type_name(value)},", error) from None

    def _copys_prefix(self) -> str:
        return "" if self._worker.directory is None else self._worker.directory.prefix

    def _as_in_script(self, simple: Any) -> Any:
        return simple.replace(prefix, "") if type(simple) is str and (prefix := self._copys_prefix()) else simple

    def _raised(self, error: BaseException, retries: int, durable: bool) -> dict[str, Any]:
        self.mark_uncacheable()
        is_returned = isinstance(error, call_inputs.InputFailed) and error.error is None
        if is_returned or (isinstance(error, NeedsCopy) and not (self._worker.is_named or self._tasksprint.is_rerun)):
            return {"value": blobs.text(blobs.RETURNED, pickle.dumps(None)), "raised": True}
        kind = blobs.ERROR
        if isinstance(error, InitializerFailed) and error.__cause__ is not None:
            kind, error = blobs.BROKEN, error.__cause__
        error = _explained(error)
        if self._blames_machine(error):
            self.mark_unfit(f"{type(error).__name__}: {error}")
            if is_out_of_space(error):  # The caller gets this exception if no other client can run the call.
                error.add_note(advice(self._tasksprint.job_folder, CLIENT_SETTING))
        if kind == blobs.ERROR and self._tasksprint.tries < retries:
            variables.on_raised()
            self._announce_retry()
            raise TaskFailed(describe_error(error)[0]) from None
        return {"value": self._piece(kind, self._pickled_error(error, durable), []), "raised": True}

    def _announce_retry(self) -> None:
        """Tell the script that a call which has called actors has raised an exception, and so may be retried."""
        if current.sender_run is not None and not self._tasksprint.unfit:
            current.sender_run.report_exception()

    def _pickled_error(self, error: BaseException, durable: bool) -> bytes:
        self._worker.other_python.on_raised(error)
        self._tasksprint.note_error(error)
        if isinstance(error, call_inputs.InputFailed):
            raised = error.error
        elif self._is_legacy:
            raised = (self._legacy.dumps_error(error), *describe_error(error))
        else:
            notices.attach_to_error(error)
            what, trace = describe_error(error)
            raised = (dumps_error(error, outlives_caller=durable), what, trace + self._worker.advice_for(error))
        # The task log shows the call's exception. For a task that runs many calls, it shows the first exception.
        self._tasksprint.raised = self._tasksprint.raised or "\n".join(raised[1:])
        self._tasksprint.raised_calls += 1
        return pickle.dumps(raised)

    def _run_range(
        self, function: Blob, arguments: Blob, spreads: int, as_range: tuple[str, float], copies_checkpoints: bool
    ) -> dict[str, Any]:
        items = zip(*self._worker.load(arguments), strict=True)
        copies = ranges.FunctionCopies(partial(self._worker.load, function))
        began_s, self._is_first_item = monotonic(), True
        call = running.begin(self._tasksprint, is_muted=True)
        path = self._journal_path(as_range[0])
        call.copy_path = range_journal.checkpoint_path(path) if copies_checkpoints else ""
        with closing(range_journal.Journal(path, as_range[1])) as journal:
            run_item = partial(self._run_item, call, copies, spreads)
            outcomes = ranges.run(items, run_item, journal, lambda: call.uses_checkpoints)
            self._tasksprint.calls = len(outcomes)
            kind = outcomes[-1][0] if type(outcomes[-1]) is tuple else blobs.VALUE
            saved = range_journal.take_checkpoint(path) if call.uses_checkpoints else []
            outcomes += saved if kind[0] != blobs.VALUE else []
            result: dict[str, Any] = {} if call.uses_checkpoints else {"took_s": monotonic() - began_s}
            result["value"] = self._piece(blobs.VALUE, *blobs.dumps_simple(outcomes))
        if self._worker.files is not None:
            result |= self._worker.files.pieces(File(FILES) if kind[1:] == ranges.IN_PIECE else b"")
        return result

    def _run_item(
        self, call: running.RunningCall, copies: ranges.FunctionCopies, spreads: int, seed: int, arguments: Any
    ) -> Any:
        """Run one call out of a batch of `map` calls, and return its result or exception, encoded as `ranges`
        describes.
        """
        outputs, request = self._worker.files, self._worker.request
        # A change that exceeds this size ends the range.
        most_bytes = 0 if request is not None and request.get("is_serial") else ranges.RESULT_BYTES
        call.begin_range_item(seed)
        try:
            self._tasksprint._seed(seed)
            called = copies.take()
            positional = arguments if isinstance(arguments, tuple) else self._worker.load(arguments)[0]
            current.begin(self._tasksprint, spreads)
            if outputs is not None:
                outputs.begin()
                call.files = outputs
                self._worker.check_paths(called, positional, None)
            value, report = self._called(
                called if self._invoke is None else partial(self._invoke, called), positional, {}
            )
            self._worker.check_return()
            files = b"" if outputs is None else outputs.packed(most_bytes)
            # Looking for effects takes as long as a short call, so only the first item of a range does it.
            value = self._worker.with_notices(value) if self._is_first_item else notices.attach(value)
            self._is_first_item = False
            if report is not None and (recorder := self._worker.recorder) is not None:
                pickled, buffers = self._pickled_value(value, called, False)
                value = blobs.VALUE, pickled + recorder.trailer(report), buffers
            elif type(value) not in blobs.SIMPLE:
                value = blobs.VALUE, *self._pickled_value(value, called, False)
            else:
                value = self._as_in_script(value)
            return ranges.with_files(value, files) if files else value
        except BaseException as error:
            if os.getpid() != self._process:
                os._exit(1)
            self._announce_retry()
            explained = _explained(error)
            kind = ranges.UNFIT if self._blames_machine(explained) else blobs.ERROR
            outcome: Any = kind, self._pickled_error(explained, False), []
            if outputs is None or kind == ranges.UNFIT:
                return outcome
            self._worker.on_raised(error)
            return ranges.with_files(outcome, outputs.packed(most_bytes))
        finally:
            if outputs is not None:
                outputs.end(has_more=True)
            self._worker.output.flush()  # A crash in a later call of the batch would otherwise lose this one's output.

    def _journal_path(self, name: str) -> str:
        """Return the path of the journal, the file that records the results of a batch of `map` calls.

        On a local cluster, the calling script chooses the path. Otherwise the file is placed outside the task's
        directory, because that directory is removed after a crash.
        """
        return name if self._worker.local is not None else str(self.folder.parent / os.path.basename(name))

    def _read_journals(self, wanted: dict[str, bool]) -> dict[str, Any]:
        found = {}
        for name, has_crashed in wanted.items():
            outcomes = range_journal.read(self._journal_path(name), has_crashed=has_crashed)
            if outcomes is not None:
                found[name] = outcomes
        return {"value": self._piece(blobs.VALUE, pickle.dumps(found, protocol=blobs.PROTOCOL), [])}

    def _piece(self, kind: str, pickled: bytes, buffers: blobs.Buffers, name: str = "value") -> str | File:
        if blobs.is_small(pickled, buffers):
            return blobs.text(kind, pickled)
        return self._file(kind, pickled, buffers, name)

    def _file(self, kind: str, pickled: bytes, buffers: blobs.Buffers, name: str = "value") -> File:
        return result_files.write(self._tasksprint, name, kind, pickled, buffers)
