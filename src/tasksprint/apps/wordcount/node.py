"""The node of the word count, with the tasks `map`, `reduce` and `top`."""

from __future__ import annotations

from itertools import chain
from pathlib import Path
from typing import Any

from tasksprint.apps.wordcount import words
from tasksprint.data.inputs.notices import Warnings
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.plan import Range, output_name
from tasksprint.data.inputs.ranges import shown
from tasksprint.sdk import File, Node, task


class WordCountCancelled(Exception):
    """Stops a task that was cancelled. The error is not reported to the user."""


class Words(Node):
    """The tasks of the word count. Each result depends only on the task's arguments and inputs."""

    def _report_progress(self, read: int) -> None:
        self.progress(read=read)
        if self.cancelled:
            raise WordCountCancelled

    @task
    def map(self, ranges: list[list[Any]], parts: int, read: dict[str, Any] | None = None) -> dict[str, Any]:
        """Count the words in these file ranges, and write one file of counts for each part.

        `read` holds the `ReadOptions`. Jobs submitted before release 0.3 do not pass it.
        """
        options = ReadOptions(legacy=True) if read is None else ReadOptions(**read)
        warnings = Warnings(log=self.log)
        listed = [Range(*each) for each in ranges]
        names = words.count_ranges(listed, parts, self.folder, self._report_progress, options, warnings.add)
        pieces = {f"part-{part}": File(name) for part, name in enumerate(names)}
        return pieces if read is None else {**pieces, "warnings": warnings.messages()}

    @task
    def reduce(self, *pieces: File, place: int, top: int) -> dict[str, Any]:
        """Merge the counts that all map tasks wrote for one part, and find that part's most frequent words."""
        folder, name = self.folder, output_name(place)
        count, distinct = words.merge([Path(piece) for piece in pieces], folder / name, folder / "top.msgpack", top)
        return {
            "counts": File(name),
            "top": File("top.msgpack"),
            "totals": {"words": count, "distinct": distinct},
        }

    @task
    def store_output(self, *files: File, **args: Any) -> None:
        """Run one step of writing the output to a store."""
        from tasksprint.data.store_output import steps

        steps.run(*files, **args)

    @task
    def top(self, *inputs: Any, top: int, maps: int = 0, warnings: list[str] | None = None) -> dict[str, Any]:
        """Rank the most frequent words of all parts.

        `inputs` holds the warnings of the `maps` map tasks, followed by the `top` and `totals` pieces of each reduce
        task.
        """
        found = Warnings(chain(warnings or (), *inputs[:maps])).messages()
        inputs = inputs[maps:]
        tops, totals = inputs[::2], inputs[1::2]
        ranked = words.rank([Path(each) for each in tops], top)
        return {
            "table": [[shown(word), count] for word, count in ranked],
            "words": sum(each["words"] for each in totals),
            "distinct": sum(each["distinct"] for each in totals),
            **({} if warnings is None else {"warnings": found}),
        }
