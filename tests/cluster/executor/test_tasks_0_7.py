"""Today's workers run the ranges and the mail tasks that release 0.7 has stored."""

import json
import pickle
import random

import pytest

import tasksprint
from tasksprint import Executor
from tasksprint.executor.futures import Call
from tasksprint.executor.pickling.pickles import plain
from tasksprint.executor.runtime import task_builder
from tasksprint.pickling import blobs
from tasksprint.view.operations import StartTask
from tasksprint.worker.actors import steps


@pytest.fixture(scope="module")
def ex():
    with Executor(1) as executor:
        yield executor


def value_of_task(ex, arguments_of):
    job = ex._session.job

    async def run():
        arguments, prerequisites = arguments_of()
        start = StartTask(job.calls.next_task, "old", json.dumps(arguments).encode(), prerequisites, ["value"])
        return await job.run_errand(start)

    end = job.thread.in_loop(run())
    assert end.state == "done", end.error
    kind, value = blobs.read_text(json.loads(end.values["value"]))
    assert kind == blobs.VALUE, value
    return value


def run_range(ex, function, items, limit_s=1e6):
    submission = ex._submission
    ex.submit(function, 1).result()
    once = submission.requests.function(function, submission.options)
    call = Call(ex._session, 1, "old", submission.requests.request(once, (), {}, submission.options))

    def arguments_of():
        start = task_builder.task_of(call, 0, task_builder.Place(1, False, "", False))
        blob = plain(([seed for seed, _ in items], [(each,) for _, each in items])).blob
        return json.loads(start.args) | {"arguments": blob, "journal": "j", "limit_s": limit_s}, start.prerequisites

    return value_of_task(ex, arguments_of)


def work(what):
    if what == "save":
        tasksprint.checkpoint(1)
    return random.random() if what == "draw" else [what] if isinstance(what, str) else 1 // what


def test_a_range_returns_the_outcomes_of_its_items(ex):
    items = [(1, 1), (1, "list"), (1, 0), (1, "draw"), (2, "draw"), (1, "draw")]
    simple, (kind, pickled, buffers), (error_kind, raised, _), *draws = run_range(ex, work, items)
    assert (simple, kind, pickle.loads(pickled), buffers) == (1, "v", ["list"], [])
    assert (error_kind, type(pickle.loads(pickle.loads(raised)[0]))) == ("e", ZeroDivisionError)
    assert draws[0] == draws[2] != draws[1]


def test_a_range_stops_at_its_time_limit_and_after_a_checkpoint(ex):
    assert run_range(ex, work, [(1, 1)] * 3, limit_s=1e-9) == [1]
    assert len(run_range(ex, work, [(1, 1), (1, "save"), (1, 1)])) == 2


def test_a_stored_mail_task_ends_without_failing(ex):
    job, arguments = ex._session.job, {"step": {"op": steps.MAIL, "files": plain({}).blob, "collects": True}}

    async def run():
        start = StartTask(job.calls.next_task, "old", json.dumps(arguments).encode(), [], ["value"])
        return await job.run_errand(start)

    assert job.thread.in_loop(run()).state == "done"
