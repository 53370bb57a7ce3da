"""Jobs that every release can run.  Each result names the release that computed it, so a recomputed one is noticed."""

import os
import time
from pathlib import Path

from tasksprint import File, Node, Scheduler, task

RELEASE = os.environ.get("TASKSPRINT_TEST_RELEASE")
WAITING = os.environ.get("TASKSPRINT_TEST_WAITING")  # if set, the task `wait` creates this file and never ends
LINES = 20_000  # more than one leaf of a digest


class Ended(Scheduler, ordered=True):
    def init(self, args):
        print("the scheduler was here")
        self.start_task("write", keys=["release"])

    def task_done(self, task, values):
        self.finish(values, files=[task["text"]])


class Failing(Scheduler):
    def init(self, args):
        self.fail("on purpose")


class Unfinished(Scheduler):
    def init(self, args):
        self.seen = []
        self.text = self.start_task("write", keys=["release"])

    def task_done(self, task, values):
        self.seen.append(task.name)
        if task.name == "write":
            self.last = self.start_task("wait", prerequisites=[task["text"], task["release"]], keys=["found"])
        else:
            self.finish({**values["found"], "seen": self.seen})


class Work(Node):
    @task
    def write(self):
        print("the node was here")
        (self.folder / "text").write_text(f"{RELEASE}\n" * LINES)
        return {"text": File("text"), "release": RELEASE, "large": "x" * 4 * LINES}

    @task
    def wait(self, text, release):
        if WAITING:
            if hasattr(self, "checkpoint"):
                (self.folder / "state").write_text(f"{RELEASE}\n" * LINES)
                self.checkpoint(File(self.folder / "state"))
            self.progress(0.5)
            Path(WAITING).touch()
            time.sleep(3600)
        restored = getattr(self, "restored", None)
        return {
            "found": {
                "value": release,
                "file": text.read_text()[:3],
                "checkpoint": restored and restored.read_text()[:3],
            }
        }
