"""A task that fails twice: when it has saved a checkpoint, and when it has written into the file of that checkpoint."""

from tasksprint import File, Node, Scheduler, task


class Spoiler(Scheduler):
    def init(self, args):
        self.start_task("spoil", keys=["found"])

    def task_done(self, task, values):
        self.finish(values)


class Spoiling(Node):
    @task
    def spoil(self):
        attempt = int(self.folder.suffix[1:])
        if attempt == 1:
            (self.folder / "state").write_text("good".ljust(100_000))
            self.checkpoint(File(self.folder / "state"))
            raise RuntimeError("it has saved")
        if attempt == 2 and self.restored:
            with open(self.restored, "r+") as file:
                file.write("evil")
            raise RuntimeError("it has written into its checkpoint")
        return {"found": [attempt, self.restored.read_text()[:4] if self.restored else None]}
