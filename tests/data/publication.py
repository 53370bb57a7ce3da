"""Publish files in a store with the real `Publisher` and its steps, but without a cluster."""

import json
import tempfile
from pathlib import Path
from types import SimpleNamespace

from tasksprint.data.store_output import steps
from tasksprint.data.store_output.publisher import Publisher
from tasksprint.sdk import TaskFailed

RECORD = "_temporary/tasksprint-unfinished"


class Scheduler:
    def __init__(self):
        self.tasks, self.error = [], None

    def start_task(self, name, args, prerequisites=(), **options):
        self.tasks.append(SimpleNamespace(number=len(self.tasks), args=args, files=prerequisites))
        return self.tasks[-1]

    def finish(self, values):
        self.error = ""

    def fail(self, error):
        self.error = error


def publish(url, job, contents, suffix=".txt", tries=1):
    """Publish a part for each of the `contents`, and return the job's error or "". Each step has `tries` tries."""
    scheduler = Scheduler()
    publisher = Publisher(scheduler, {"url": url, "job": job})
    with tempfile.TemporaryDirectory() as folder:
        files = [Path(folder, str(place)) for place in range(len(contents))]
        for file, data in zip(files, contents, strict=True):
            file.write_bytes(data)
        publisher.finish({}, files, suffix)
        assert len(scheduler.tasks) == 1, "nothing may be uploaded before the check has ended"
        for task in scheduler.tasks:
            for _ in range(tries):
                try:
                    steps.run(*task.files, **task.args)
                    publisher.task_done(task)
                    break
                except TaskFailed as failure:
                    error = str(failure)
            else:
                publisher.task_failed(task, error)
    return scheduler.error


def parts(objects):
    return [data for name, data in sorted(objects.items()) if name.startswith("part-")]


def uploads(objects, job):
    prefix = f"_temporary/tasksprint-{job}-"
    places = {name.removeprefix(prefix): data for name, data in objects.items() if name.startswith(prefix)}
    return [places[place] for place in sorted(filter(str.isdigit, places), key=int)]


def result(objects):
    """Return the contents of the result that a directory claims to hold. `objects` has its files by their names."""
    job = None if "_SUCCESS" in objects else json.loads(objects[RECORD]).get("job")
    return uploads(objects, job) if job else parts(objects)


def check_message(error, objects, old, new):
    """Check that a whole result is where the error of a job named "new" says."""
    if "has not replaced anything" in error:
        assert parts(objects) == old and "_SUCCESS" in objects
    elif "/_temporary/tasksprint-new-[0-9]*'" in error:
        assert uploads(objects, "new") == new
    else:
        assert not error or "the whole new result is in" in error
        assert parts(objects) == new
