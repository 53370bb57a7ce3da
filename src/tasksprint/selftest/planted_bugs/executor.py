"""Planted bugs in the Executor and in the node that runs its calls. They are active in the processes of both."""

import os
from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from tasksprint.client.core.slots import Slots
from tasksprint.client.logs.output_queue import OutputQueue
from tasksprint.executor.ranges.call_queue import CallQueue
from tasksprint.executor.ranges.open_ranges import OpenRanges
from tasksprint.executor.runtime import task_builder
from tasksprint.executor.runtime.cancellation import Cancellation
from tasksprint.executor.runtime.nested_calls import NestedCalls
from tasksprint.selftest.plant_registry import EXECUTOR, plant
from tasksprint.sim.runtime.patch import Patch
from tasksprint.submitter.caller_results import CallerResults
from tasksprint.submitter.errors import ClusterError
from tasksprint.trees import applying, conflicts, sharing
from tasksprint.trees.call_directory import CallDirectory
from tasksprint.wire.ranges import News
from tasksprint.worker.directory import ScriptDirectory


@plant(EXECUTOR, "maps")
def range_seeds_shifted(patch: Patch) -> None:
    """A call gets another seed in a range than alone."""

    @patch.around(task_builder, "batch_arguments")
    def shifted(build: Callable[..., bytes], common: bytes, items: Any, seed: int, **options: bool) -> bytes:
        return build(common, items, seed + 1, **options)


@plant(EXECUTOR, "ranges", "answers cut")
def answer_lost(patch: Patch) -> None:
    """A client does not send the answers again that a broken connection has lost."""

    @patch.around(OutputQueue, "take")
    def forgetting(take: Callable[..., Any], self: OutputQueue) -> Any:
        chunk = take(self)
        self.acknowledge(self.next_number - 1)
        return chunk


@plant(EXECUTOR, "ranges")
def running_call_given_back(patch: Patch) -> None:
    """A range that is cut also gives back the call that is running, which then starts twice."""

    @patch.around(OpenRanges, "_follow")
    def hasty(follow: Callable[..., None], self: OpenRanges, each: Any, news: News) -> None:
        follow(self, each, replace(news, left=0) if news.left == 1 and not news.is_over else news)


@plant(EXECUTOR, "ranges")
def kill_hits_whole_range(patch: Patch) -> None:
    """kill() stops a range's task although another call is running there."""

    async def kill_task(self: CallQueue, call: Any) -> None:
        if call.range is not None:
            self._job.calls.kill(call.range.task)

    patch.set(CallQueue, "_kill_in_range", kill_task)


@plant(EXECUTOR, "crashes")
def crashed_range_forgotten(patch: Patch) -> None:
    """The calls that a range has not started are not sent again."""
    patch.set(CallQueue, "put_back", lambda self, items: None)


@plant(EXECUTOR, "named", "machines reboot")
def directory_forgotten(patch: Patch) -> None:
    """A machine does not recognize the script's directory after a reboot."""
    patch.set(sharing, "has_entry", lambda mark: False)


@plant(EXECUTOR, "cancellations")
def started_call_cancelled(patch: Patch) -> None:
    """cancel() succeeds although a client already has the call."""

    async def withdraw_all(self: Cancellation, calls: Sequence[Any]) -> None:
        for call in calls:
            self.mark_withdrawn(call)

    patch.set(Cancellation, "_withdraw", withdraw_all)


@plant(EXECUTOR, "nested")
def nested_groups_mixed_up(patch: Patch) -> None:
    """A waiting call gets the outcomes of its groups of nested calls in another order."""

    @patch.around(NestedCalls, "_serve")
    async def reversing(serve: Callable[..., Any], self: NestedCalls, outer: Any, offload: Any, answers: Any) -> None:
        await serve(self, outer, offload._replace(groups=offload.groups[::-1]), answers)


@plant(EXECUTOR, "nested")
def waiting_call_keeps_slot(patch: Patch) -> None:
    """A call that waits for its nested calls still occupies its slot."""

    @patch.around(Slots, "lend")
    def keeping(lend: Callable[..., bool], self: Slots, attempt: Any) -> bool:
        if has_lent := lend(self, attempt):
            self.take_back(attempt)
        return has_lent


@plant(EXECUTOR, "calls")
def fetch_not_repeated(patch: Patch) -> None:
    """A large result is not fetched again after its client has died."""

    async def give_up(*_: Any) -> None:
        raise ClusterError("the client does not answer")

    patch.set(CallerResults, "_fetch", give_up)


@plant(EXECUTOR, "outputs")
def failed_attempt_leaves_files(patch: Patch) -> None:
    """A worker keeps the files of an attempt, so the next attempt appends to them."""
    patch.set(CallDirectory, "undo", lambda self: None)


@plant(EXECUTOR, "outputs")
def append_replaces_file(patch: Patch) -> None:
    """The lines that a call has appended take the place of the script's file."""

    def append_all(appends: Sequence[Any]) -> None:
        for step, _ in appends:
            os.replace(step.temporary, step.destination)

    patch.set(applying, "_append_all", append_all)


@plant(EXECUTOR, "outputs")
def deletion_not_applied(patch: Patch) -> None:
    """The script keeps a file that a call has deleted."""
    patch.set(applying, "_delete", lambda path, now: None)


@plant(EXECUTOR, "outputs")
def conflict_overwrites(patch: Patch) -> None:
    """The script takes each file for the one that the call has seen, so a concurrent change is lost."""
    patch.set(conflicts, "matches", lambda *arguments: True)


@plant(EXECUTOR, "outputs")
def checkpoint_without_files(patch: Patch) -> None:
    """A call that resumes from a checkpoint lacks the files that it had written before."""
    patch.set(ScriptDirectory, "for_checkpoint", lambda self: None)


@plant(EXECUTOR, "outputs", "holder of files lost")
def files_of_another_attempt(patch: Patch) -> None:
    """A call gets the value from the log, and the files of the attempt that has recomputed its result."""

    def make(of_one_attempt: Callable[..., Any]) -> Callable[..., Any]:
        async def singly(self: CallerResults, end: Any, keys: Sequence[str]) -> dict[str, Any]:
            return {key: (await of_one_attempt(self, end, [key]))[key] for key in keys}

        return singly

    patch.wrap(CallerResults, "of_one_attempt", make)
