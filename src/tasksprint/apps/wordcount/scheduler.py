"""The word count's scheduler: everything is declared in `init`, and runs as its inputs appear.

Reduce task r waits for part r of every map task, the top task for every reduce task; they are assigned ahead and start
the moment the last of their inputs is there.

A job that was submitted before version 0.3 has no argument `io`, and must get exactly the tasks that it got then.
"""

from __future__ import annotations

from typing import Any

from tasksprint.apps.inputs import plan, stored_arguments
from tasksprint.sdk import Scheduler, Task


class WordCount(Scheduler, ordered=True):
    def init(self, args: dict[str, Any]) -> None:
        args = stored_arguments.resolved(args)
        parts, top, io = args["parts"], args["top"], args.get("io")
        maps = [
            self.start_task("map", {"ranges": ranges, "parts": parts, **({"read": io["read"]} if io else {})})
            for ranges in plan.tasks(args["files"], args["split_bytes"])
        ]
        self.reduces = [
            self.start_task("reduce", {"place": part, "top": top}, prerequisites=[m[f"part-{part}"] for m in maps])
            for part in range(parts)
        ]
        inputs = [task[key] for task in self.reduces for key in ("top", "totals")]
        how, keys = {"top": top}, ["table", "words", "distinct"]
        if io:
            how, keys = {**how, "maps": len(maps), "warnings": io["warnings"]}, [*keys, "warnings"]
            inputs = [*(each["warnings"] for each in maps), *inputs]
        self.top = self.start_task("top", how, prerequisites=inputs, keys=keys)

    def task_done(self, task: Task, values: dict[str, Any]) -> None:
        if task == self.top:
            if not values.get("warnings"):
                values.pop("warnings", None)
            self.finish(values, files=[reduce["counts"] for reduce in self.reduces])
