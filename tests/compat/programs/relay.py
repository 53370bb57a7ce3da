"""A file goes from the client labelled a to b and back.  With `wait`, the last two steps wait for a message."""

import os

from tasksprint import File, Node, Scheduler, task


class Relay(Scheduler):
    def init(self, args):
        self.first, self.last = self.start_task("add", labels=["a"]), None
        if not (args or {}).get("wait"):
            self.message(True)

    def message(self, value):
        second = self.start_task("add", labels=["b"], prerequisites=[self.first["file"]])
        self.last = self.start_task("add", labels=["a"], prerequisites=[second["file"]], keys=["releases"])

    def task_done(self, task, values):
        if task == self.last:
            self.finish(values)


class Work(Node):
    @task
    def add(self, before=None):
        releases = [*(before.read_text().split() if before else ()), os.environ["TASKSPRINT_TEST_RELEASE"]]
        (self.folder / "file").write_text(" ".join(releases).ljust(500_000))
        return {"file": File("file"), "releases": releases}
