"""Runs the nested calls that a waiting call has handed over, as tasks on the cluster. See `worker.nested_calls`.

Each group of calls becomes a task with the options of the outer one, and the answer has all their outcomes. A group may
hand over calls too, so the tasks form a tree. A group that has not run here is left to the outer call.
"""

import asyncio
import contextlib
import pickle
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from tasksprint.executor import outcomes
from tasksprint.executor.futures import Call
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.task_builder import INPUT
from tasksprint.pickling import blobs
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.operations import StartTask
from tasksprint.view.vocabulary import Restart

if TYPE_CHECKING:
    from tasksprint.worker.letters.sending import Letter
    from tasksprint.worker.nested_calls import Offload

# The arguments of the outer task that do not apply to a group.
OWN_ARGUMENTS = frozenset({"function", "arguments", "retries", "checkpoint"})
Outer = tuple[Call[Any], StartTask]  # The user's call, and a task that runs it or some of its nested calls.
Answer = tuple[Any, ...] | None  # The fields of `Ran`, or None for a group that has not run.


class NestedCalls:
    """Belongs to the session's thread."""

    def __init__(
        self, job: ExecutorJob, find: Callable[[int], Outer | None], load: Callable[[End], Awaitable[tuple[str, Any]]]
    ) -> None:
        """`find` returns the user's call that a task is running, and `load` the kind and value of a task's result."""
        self._job, self._find, self._load = job, find, load
        self._groups: dict[int, Outer] = {}  # The unfinished tasks of groups.
        # For each outer task, what serves each of its letters. A letter may arrive twice.
        self._letters: dict[int, dict[int, asyncio.Task[None]]] = {}

    def receive(self, letter: Letter, reply: Callable[[bytes], None]) -> None:
        from tasksprint.worker.nested_calls import Offload

        offload = Offload(*pickle.loads(letter.arguments))
        answers: list[Answer] = [None] * len(offload.groups)
        if (outer := self._groups.get(letter.task) or self._find(letter.task)) is None:
            reply(pickle.dumps(answers))
        elif letter.position not in (letters := self._letters.setdefault(letter.task, {})):
            letters[letter.position] = self._job.thread.in_background(self._serve(outer, offload, answers))
            letters[letter.position].add_done_callback(lambda _: reply(pickle.dumps(answers)))

    def on_end(self, task: int) -> None:
        """Stop the nested calls of a task that has ended."""
        for serving in self._letters.pop(task, {}).values():
            serving.cancel()

    def on_restart(self, restart: Restart) -> None:
        """Stop the nested calls of a task that runs again, and will submit them again."""
        for serving in self._letters.get(restart.task, {}).values():
            serving.cancel()
        if (outer := self._groups.get(restart.task)) is not None:
            self._job.restarts.add(outer[0], restart)

    async def _serve(self, outer: Outer, offload: Offload, answers: list[Answer]) -> None:
        limits = offload.workers, self._job.settings.in_flight_max, len(answers)
        positions, uploads = iter(range(len(answers))), list[int]()

        async def work(start: StartTask) -> None:
            for position in positions:
                with contextlib.suppress(ClusterError, OSError):
                    answers[position] = await self._run(outer[0], start, offload.groups[position])

        try:
            with contextlib.suppress(ClusterError, OSError):
                uploads += [(await self._job.calls.put(offload.files))[0]] if offload.files else []
                start = _for_groups(outer[1], uploads)
                await asyncio.gather(*(work(start) for _ in range(min(filter(None, limits)))))
        finally:
            self._job.calls.release(uploads)

    async def _run(self, call: Call[Any], start: StartTask, group: bytes) -> Answer:
        job, tasks, ends = self._job, list[int](), asyncio.Queue[End]()
        try:
            if blobs.is_small(group, []):
                start = _with(start, [], arguments=blobs.text(blobs.VALUE, group))
            else:
                tasks.append((await job.calls.put(b"".join(blobs.file_parts(blobs.VALUE, group, []))))[0])
                start = _with(start, tasks, arguments=INPUT - tasks[0])
            tasks.append(task := job.calls.next_task)
            self._groups[task] = call, start
            prints = None if call.request is None else call.request.options["prints"]
            job.start(replace(start, task=task), ends.put_nowait, prints, call)
            try:
                end = await ends.get()
            except asyncio.CancelledError:
                job.calls.kill(task)
                raise
            finally:
                del self._groups[task]
                self.on_end(task)
            return await self._answer(call, end)
        finally:
            job.calls.release(tasks)

    async def _answer(self, call: Call[Any], end: End) -> Answer:
        from tasksprint.worker.nested_calls import Ran

        if end.state == "done":
            kind, value = await self._load(end)
            if kind in (blobs.VALUE, blobs.RETURNED):  # A machine that needs a copy has returned None.
                answer: Answer = value
                return answer
        else:
            error = outcomes.failure(f"a nested call of {call}", end.error)
            value = pickle.dumps(error), str(error), ""
        return tuple(Ran([pickle.dumps((blobs.ERROR, value))]))


def _for_groups(outer: StartTask, packs: list[int]) -> StartTask:
    """Return a group's task without its calls. `packs` has the upload of the outer call's files, if there are any.

    The outer task's inputs stay, because the nested calls may reach them through the script's globals.
    """
    arguments = {name: value for name, value in msgspec.json.decode(outer.args).items() if name not in OWN_ARGUMENTS}
    if packs:
        arguments["files"]["earlier"] = [*arguments["files"].get("earlier", ()), INPUT - packs[0]]
    return _with(replace(outer, args=msgspec.json.encode(arguments), keys=["value"], cause=-1), packs, is_nested=True)


def _with(start: StartTask, uploads: list[int], **changes: Any) -> StartTask:
    """Return the task with further inputs and arguments."""
    arguments = msgspec.json.decode(start.args) | changes
    arguments["given_by"] = [*arguments.get("given_by", ()), *(INPUT - task for task in uploads)]
    prerequisites = [*start.prerequisites, *((task, "value") for task in uploads)]
    return replace(start, args=msgspec.json.encode(arguments), prerequisites=prerequisites)
