"""Calls whose arguments come from a call that is restarted after its nested calls have run on the cluster."""

import os
import time
from functools import partial

import pytest
from tests.waiting import TIMEOUT_S

from tasksprint import CallFailed, Executor
from tasksprint.executor.runtime import task_builder


@pytest.fixture(scope="module")
def executor():
    executor = Executor(2)
    yield executor
    executor.end()


def slow_one():
    time.sleep(0.2)
    return 1


def crash():
    os._exit(3)


def twice(executor, function):
    return sum(future.result() for future in [executor.submit(function), executor.submit(function)])


def chain(executor, function, length):
    """Return the futures of a call with nested calls, and of `length` calls that each depend on the one before."""
    with executor._session.thread.lock:  # All reach the cluster together, before the first hands its nested calls over.
        futures = [executor.submit(twice, executor, function)]
        for _ in range(length):
            futures.append(executor.submit(abs, futures[-1]))
    return futures


def test_a_chain_of_calls_waits_for_the_restarted_call(executor):
    assert chain(executor, slow_one, 2)[-1].result(TIMEOUT_S) == 2


@pytest.mark.warns
def test_a_chain_of_calls_fails_when_a_nested_call_crashes(executor):
    outer, _, last = chain(executor, crash, 2)
    assert isinstance(last.exception(TIMEOUT_S), CallFailed)
    assert last.task < outer.task + 20, "the calls should not be sent again and again"


def test_a_call_is_sent_again_if_it_fails_before_the_end_of_its_argument_is_known(executor, monkeypatch):
    """A client may fetch the input from another one, and report that it has no value, before that one reports."""
    job, held, reordered = executor._session.job, [], []
    on_task_end = job._on_task_end

    def dependent_first(end):
        if "left" in end.values and not reordered:
            held.append(end)
            return
        on_task_end(end)
        if held and end.state == "failed":
            reordered.append(end)
            on_task_end(held.pop())

    monkeypatch.setattr(job, "_on_task_end", dependent_first)
    assert chain(executor, slow_one, 1)[-1].result(TIMEOUT_S) == 2
    assert reordered


def nests_once(executor, number):
    return twice(executor, slow_one) if number == 2_000 else 0


def test_an_item_of_a_map_resumes_although_the_cluster_has_shrunk_to_one_worker(executor, monkeypatch):
    task_of, moved = task_builder.task_of, []

    def with_one_worker(call, task, **settings):
        if call.request.moved is not None:
            moved.append(task)
            settings["workers"] = 1
        return task_of(call, task, **settings)

    monkeypatch.setattr(task_builder, "task_of", with_one_worker)
    for _ in range(30):  # Whether the item shares its task with others depends on timing.
        assert sum(executor.map(partial(nests_once, executor), range(3_000), timeout=TIMEOUT_S)) == 2
        if moved:
            break
    assert moved
