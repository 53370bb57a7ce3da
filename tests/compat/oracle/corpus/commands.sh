# The `--json` values and exit codes of the commands that manage jobs.

## a job
cat > job.py <<'END'
from tasksprint import Node, Scheduler, task
class Sum(Scheduler, ordered=True):
    def init(self, args):
        self.total, self.last = 0, [self.start_task("draw", {"n": n}, keys=["x"], retries=0) for n in args["of"]][-1]
    def task_done(self, task, values):
        self.total += values["x"]
        if task == self.last:
            self.finish({"total": self.total})
class Draw(Node):
    @task
    def draw(self, n):
        return {"x": self.seed % 1000 / n}
END
tasksprint submit job.py 'of=[1,2,3]' --name sum --seed 5

## status of a job
tasksprint status sum --json | python -c 'import json, sys; print(json.dumps(json.load(sys.stdin)["job"]))'

## a job that fails
tasksprint submit job.py 'of=[0]' --name fails || echo $?

## jobs
tasksprint jobs --json | python -c '
import json, sys
print(json.dumps([row for row in json.load(sys.stdin) if row["name"] in ("sum", "fails")]))'

## members
tasksprint members --json

## exit codes
tasksprint status absent || echo $?
tasksprint cancel absent || echo $?
tasksprint submit absent.py || echo $?
