"""A job with six short tasks, and a last one that writes their values into an output file."""

import time

from tasksprint import File, Node, Scheduler, task


class Collector(Scheduler):
    def init(self, args):
        self.seen = []
        for part in range(6):
            self.start_task("part", {"value": args["number"] * 10 + part}, keys=["value"])

    def task_done(self, task, values):
        if "value" not in values:
            self.finish({"seen": sorted(self.seen)}, files={"out.txt": task["file"]})
            return
        self.seen.append(values["value"])
        if len(self.seen) == 6:
            self.start_task("write", {"values": sorted(self.seen)})


class Parts(Node):
    @task
    def part(self, value):
        time.sleep(0.5)
        return {"value": value}

    @task
    def write(self, values):
        (self.folder / "out").write_text(f"{values}\n" * 5000)
        return {"file": File(self.folder / "out")}
