"""The part of a scheduler that writes the job's output to a store."""

from __future__ import annotations

from typing import Any

from tasksprint.sdk import Scheduler, Task

TASK = "store_output"  # The name of the node's task, which calls `steps.run`.


class Publisher:
    """Ends a job: with its output files, or after writing them to `target` if the job has one.

    The scheduler must create it before it starts any task, and pass on the outcomes of its tasks.
    """

    def __init__(self, scheduler: Scheduler, target: dict[str, str] | None) -> None:
        self._scheduler, self._target = scheduler, target
        self._running: set[int] = set()  # The numbers of the tasks of the current step.
        self._steps: list[str] = []  # The steps that follow.
        self._parts: dict[str, Any] = {}
        self._values: dict[str, Any] = {}
        self._error = ""
        if target:  # A retry would wait behind the job's other tasks, and the library of the store retries anyway.
            scheduler.start_task(TASK, {"step": "check", **target}, retries=0, side_effects=True)

    def finish(self, values: dict[str, Any], files: Any, suffix: str) -> None:
        """End the job like `Scheduler.finish`. The names of the `files` in a store end with `suffix`."""
        if not self._target:
            self._scheduler.finish(values, files=files)
            return
        pieces = list(files.values() if isinstance(files, dict) else files)
        self._parts = {"count": len(pieces), "suffix": suffix}
        self._values = {**values, "published": {"url": self._target["url"], **self._parts}}
        self._steps = ["publish", "seal"]
        for place, piece in enumerate(pieces):
            self._start("upload", {"place": place}, piece)
        self._advance()

    def task_done(self, task: Task) -> None:
        if task.number in self._running:
            self._running.remove(task.number)
            self._advance()

    def task_failed(self, task: Task, error: str) -> bool:
        """Handle the failure of a step, and return whether the task was one."""
        if task.number not in self._running:
            return False
        if not self._error:
            self._error, self._steps = error, ["abandon"]
        self.task_done(task)
        return True

    def _advance(self) -> None:
        if self._running:
            return
        if self._steps:
            self._start(self._steps.pop(0), self._parts)
        elif self._error:
            self._scheduler.fail(self._error)
        else:
            self._scheduler.finish(self._values)

    def _start(self, step: str, args: dict[str, Any], *pieces: Any) -> None:
        args = {"step": step, **(self._target or {}), **args}
        self._running.add(self._scheduler.start_task(TASK, args, prerequisites=pieces, side_effects=True).number)
