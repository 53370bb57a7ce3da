"""The jobs of `bench/growth.py`: each has a size, and the work of a task is nothing."""

from __future__ import annotations

import time
from typing import Any

from tasksprint.sdk import File, Node, Scheduler, Task, task

FAN_OUT_PER_S = 5_000  # tasks that are started while the one that they need runs
STREAM = 1_000  # tasks at a time, in a job that releases them
GIB = 1 << 30


class Jobs(Scheduler):
    """args: {"shape": the name of a method, and what it takes}."""

    def init(self, args: dict[str, Any]) -> None:
        self.left = 0
        self.sum = 0
        self.expected = 0
        self.files: list[Task] = []
        self.per = self.unstarted = 0
        self.text = ""
        getattr(self, args.pop("shape"))(**args)

    def independent(self, count: int) -> None:
        for value in range(count):
            self.start_task("echo", {"value": value}, keys=["value"])
        self.left, self.expected = count, count * (count - 1) // 2

    def waiting(self, count: int) -> None:
        """No client has the label, so all tasks stay open."""
        for value in range(count):
            self.start_task("echo", {"value": value}, labels=["absent"])

    def held(self, count: int) -> None:
        """All results are needed by a task that no client can run, so they stay."""
        parts = [self.start_task("echo", {"value": value}) for value in range(count)]
        self.start_task("count", prerequisites=[part["value"] for part in parts], labels=["absent"])

    def sizes(self, count: int) -> None:
        """Each task names a memory of its own, so each has a lane of its own."""
        for value in range(count):
            self.start_task("echo", {"value": 1}, keys=["value"], memory=GIB + value * 7_919 % count)
        self.left = self.expected = count

    def kills(self, count: int) -> None:
        """All tasks are killed one by one while they wait, but for the last one.  The highest go first."""
        first = self.start_task("slow", {"seconds": 0.1})
        tasks = [self.start_task("one", prerequisites=[first["value"]], labels=["absent"]) for _ in range(count)]
        for each in reversed(tasks):
            self.kill_task(each)
        self.start_task("one", keys=["value"])
        self.left = self.expected = 1

    def released(self, count: int, size: int = 1_000) -> None:
        """A job that runs for long: it starts a task when another one ends, and releases that one."""
        self.unstarted, self.text = count, "x" * size
        self.left, self.expected = count, count * size
        for _ in range(min(count, STREAM)):
            self.start_next()

    def start_next(self) -> None:
        self.unstarted -= 1
        self.start_task("length", {"text": self.text}, keys=["value"])

    def layers(self, count: int, width: int = 100) -> None:
        """Each task needs two of the layer before."""
        before: list[Task] = []
        for number in range(count // width):
            inputs = [[before[place]["value"], before[place - 1]["value"]] if before else [] for place in range(width)]
            keys = ["value"] if number == count // width - 1 else []
            before = [self.start_task("one", prerequisites=each, keys=keys) for each in inputs]
        self.left = self.expected = width

    def fan_in(self, count: int) -> None:
        parts = [self.start_task("echo", {"value": 1}) for _ in range(count)]
        self.start_task("count", prerequisites=[part["value"] for part in parts], keys=["value"])
        self.left, self.expected = 1, count

    def fan_out(self, count: int) -> None:
        """So many tasks need one result, and wait for it."""
        first = self.start_task("slow", {"seconds": count / FAN_OUT_PER_S})
        for _ in range(count):
            self.start_task("count", prerequisites=[first["value"]], keys=["value"])
        self.left = self.expected = count

    def early_end(self, count: int) -> None:
        """One result is enough; the other tasks are not wanted any more."""
        for _ in range(count):
            self.start_task("echo", {"value": 1}, keys=["value"])
        self.left = self.expected = 1

    def shuffle(self, count: int) -> None:
        """count × count pieces."""
        maps = [self.start_task("pieces", {"parts": count}) for _ in range(count)]
        for part in range(count):
            self.start_task("count", prerequisites=[each[f"{part}"] for each in maps], keys=["value"])
        self.left, self.expected = count, count * count

    def arguments(self, count: int, size: int) -> None:
        for _ in range(count):
            self.start_task("length", {"text": "x" * size}, keys=["value"])
        self.left, self.expected = count, count * size

    def outputs(self, count: int, per: int = 10) -> None:
        """`count` files, `per` a task."""
        self.per = per
        self.files = [self.start_task("files", {"count": per}, keys=["value"]) for _ in range(count // per)]
        self.left, self.expected = count // per, count

    def task_done(self, task: Task, values: dict[str, Any]) -> None:
        if not values or not self.left:
            return
        self.sum += values["value"]
        self.left -= 1
        if self.text:
            self.release(task)
        if self.unstarted:
            self.start_next()
        if self.left == 0:
            if self.sum != self.expected:
                self.fail(f"the sum is {self.sum}, not {self.expected}")
            files = [each[f"{place}"] for each in self.files for place in range(self.per)]
            self.finish({"sum": self.sum}, files=files)


class Work(Node):
    @task
    def echo(self, value: int) -> dict[str, Any]:
        """Its argument."""
        return {"value": value}

    @task
    def slow(self, seconds: float) -> dict[str, Any]:
        """1, after a while."""
        time.sleep(seconds)
        return {"value": 1}

    @task
    def one(self, *inputs: int) -> dict[str, Any]:
        """1, whatever comes."""
        return {"value": 1}

    @task
    def count(self, *inputs: int) -> dict[str, Any]:
        """How many inputs came."""
        return {"value": len(inputs)}

    @task
    def length(self, text: str) -> dict[str, Any]:
        """How long the argument is."""
        return {"value": len(text)}

    @task
    def pieces(self, parts: int) -> dict[str, Any]:
        """As many small values as there are consumers."""
        return {f"{part}": part for part in range(parts)}

    @task
    def files(self, count: int) -> dict[str, Any]:
        """As many small files."""
        made: dict[str, Any] = {"value": count}
        for place in range(count):
            (self.folder / f"{place}").write_text(f"{place}")
            made[f"{place}"] = File(f"{place}")
        return made
