"""The node that runs the tasks of an `Executor`. `requests` lists their kinds."""

import pickle
from binascii import a2b_base64
from collections.abc import Callable
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tasksprint.basics import process_role
from tasksprint.pickling import blobs, call_inputs, file_memory, notices
from tasksprint.sdk import File, Node, task
from tasksprint.sdk.faults import TaskFailed
from tasksprint.sdk.inheritance import is_temporary
from tasksprint.sdk.machine_faults import Unfit
from tasksprint.trees.scope import Scope
from tasksprint.trees.sharing import is_on_own_disk
from tasksprint.worker import ranges, requests, running
from tasksprint.worker.actors import steps
from tasksprint.worker.caller_code import receiver
from tasksprint.worker.calls import CallRunner, by_number, explained
from tasksprint.worker.current_call import current
from tasksprint.worker.directory import probe, remains_of
from tasksprint.worker.process import Worker

if TYPE_CHECKING:
    from tasksprint.worker.actors.actors import ActorNode
    from tasksprint.worker.actors.streams import StreamNode

receiver.preload()


class Calls(Node):
    """The node program of an Executor."""

    def __init__(self) -> None:
        process_role.is_worker = True
        current.task = self._tasksprint  # An actor's imports and initializer may use an Executor before its first step.
        self._worker = Worker(self._tasksprint)
        self._runner = CallRunner(self._tasksprint, self._worker)

    @task
    def __call__(self, *inputs: str | File, **arguments: Any) -> dict[str, Any]:
        """Run a task. Its `inputs` are the results of other calls, and large pickles."""
        work, runner = self._tasksprint, self._runner
        match request := requests.decode(arguments):
            case requests.Batch():
                self._begin(request.call)
                return ranges.run(runner, work, self._worker, request, inputs)
            case requests.Call():
                self._begin(request)
                if request.step is not None:
                    return self._run_step(request, inputs)
                return runner.in_task(request, inputs, partial(runner.run_alone, request))
            case requests.Lapsed():
                saved = Path(work.restored).read_bytes() if isinstance(work.restored, File) else work.restored or b""
                return {"value": runner.piece(blobs.LAPSED, pickle.dumps((saved, work.tries)), [])}
            case requests.Data():
                return {"value": runner.file(*blobs.unpacked(request.blob), [])}
            case requests.Probe():
                return probe(Scope(*pickle.loads(a2b_base64(request.scope))), work.job_folder)
            case requests.Remains():
                return remains_of(request.task, self._worker.folder, work)
            case requests.StoredRange():
                from tasksprint.legacy.worker import ranges_0_7

                self._begin(request.call)
                return runner.in_task(
                    request.call, inputs, partial(ranges_0_7.run, runner, work, self._worker, request)
                )
            case requests.Obsolete():
                return {"value": "" if request.value is None else blobs.text(blobs.VALUE, pickle.dumps(request.value))}

    def _begin(self, request: requests.Call) -> None:
        worker, self._runner.is_legacy = self._worker, not request.context and request.step is None
        worker.request = request.files
        if worker.other_python.has_declined:
            worker.start_over()
        if worker.local is not None and not worker.local.may_start(request.gate, self._tasksprint.task):
            raise TaskFailed("cancelled")
        worker.output.begin(has_option=request.prints, is_quiet=request.quiet)

    def _run_step(self, request: requests.Call, inputs: tuple[str | File, ...]) -> dict[str, Any]:
        """Run a step of the actor or stream that this node belongs to. Its first inputs come from the previous step."""
        file_memory.all_lasting = _may_stay_mapped
        step, given_by, durable = request.step, request.given_by, request.durable
        chain = inputs[: len(inputs) - len(given_by)]
        call_inputs.take(dict(zip(given_by, inputs[len(chain) :], strict=True)) | by_number(step.get("inline")))
        try:
            self._worker.other_python.begin(request.python, is_stored=durable)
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

    def _services(self) -> steps.NodeServices:
        runner = self._runner

        def pickled_error(error: BaseException, durable: bool) -> bytes:
            return runner.pickled_error(explained(error), durable)

        return steps.NodeServices(
            self._tasksprint, self._worker, runner.piece, runner.pickled_result, pickled_error, runner.blames_machine
        )

    def debug(self, debugged: Callable[..., Any]) -> None:
        """Make this node run each call through a wrapper, as `debugged(function, *args, **kwargs)`."""
        self._runner.invoke = debugged


def _may_stay_mapped(path: str) -> bool:
    """A mapping changes if its file is damaged, and no client verifies that once the actor's step has ended."""
    return is_temporary(path) and is_on_own_disk(path)
