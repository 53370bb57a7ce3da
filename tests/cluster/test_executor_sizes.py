"""Tests of the paths that arguments and results of different sizes take, on one machine and between machines."""

import gc
import os
import shutil
import signal
import sys
import time
from pathlib import Path

import numpy
import psutil
import pytest
from tests.cluster.isolated import isolated_cluster

from tasksprint import Executor
from tasksprint.submitter import caller_job

pytestmark = pytest.mark.cluster
SIZES = [100, 10_000, 100_000, 700_000, 3_000_000]
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")


@pytest.fixture(scope="module")
def local():
    with Executor(1) as executor:
        yield executor


@pytest.fixture(scope="module")
def remote(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("sizes")) as cluster, cluster.executor() as executor:
        yield executor


@pytest.fixture(params=["local", "remote"])
def executor(request):
    return request.getfixturevalue(request.param)


def folder_of(executor):
    return executor._session.job.cluster.result().folder


def test_changing_an_argument_or_a_result_changes_no_other_copy(executor):
    increment = lambda array: numpy.add(array, 1, out=array)  # noqa: E731
    for size in SIZES:
        argument = numpy.ones(size, numpy.uint8)
        first = executor.submit(increment, argument)
        mapped = executor.map(increment, [argument] * 3)
        argument[:] = 50
        assert (first.result() == 2).all()
        first.result()[:] = 70
        dependents = [executor.submit(increment, first) for _ in range(2)]
        assert all((each.result() == 3).all() for each in dependents)
        assert [(each == 2).all() for each in mapped] == [True] * 3
        assert (first.result() == 70).all()
        assert (argument == 50).all()


def test_bytes_of_any_size_arrive_as_bytes(executor):
    for size in SIZES:
        data = os.urandom(size)
        result = executor.submit(lambda a, b: a if a is b and type(a) is bytes else None, data, data).result()
        assert type(result) is bytes
        assert result == data


def test_results_are_fetched_without_asking_the_leader_for_each(executor, monkeypatch):
    monkeypatch.delattr(caller_job, "fetch_piece")
    futures = [executor.submit(bytes, 40_000 + number) for number in range(100)]
    assert [len(future.result()) for future in futures] == list(range(40_000, 40_100))


def test_a_cached_call_is_found_wherever_its_arguments_were_written(local):
    cached = local.options(cache="1")

    def stamp(data):
        return time.monotonic_ns()

    for data in (bytes(10_000), bytes(2_000_000), numpy.ones(100_000)):
        assert cached.submit(stamp, data).result() == cached.submit(stamp, data).result()
        assert list(cached.map(stamp, [data])) == list(cached.map(stamp, [data]))


@on_linux
def test_a_large_local_result_is_the_file_that_the_node_wrote(local):
    future = local.submit(numpy.ones, 1_000_000)
    address = future.result().ctypes.data
    (file,) = folder_of(local).parent.glob(f"client-1/jobs/*/tasks/{future.task}.1/value")
    for line in Path("/proc/self/maps").read_text().splitlines():
        span, _, _, _, inode, *_ = line.split()
        start, end = (int(each, 16) for each in span.split("-"))
        if start <= address < end:
            break
    assert int(inode) == file.stat().st_ino


def test_a_large_local_argument_needs_no_task_and_is_removed_after_its_call(local):
    before = local.submit(int)
    future = local.submit(len, numpy.ones(1_000_000))
    assert future.result() == 1_000_000
    assert future.task == before.task + 1
    local.submit(int).result()
    assert all(path.stat().st_size < 8_000_000 for path in folder_of(local).iterdir())


def test_a_lost_result_is_recomputed_from_the_arguments_of_a_dropped_future(local):
    def repeat(data):
        return data * 10, os.getppid()

    first = local.submit(repeat, b"a" * 10_000)
    second = local.submit(lambda pair: (pair[0] + b"b", os.getppid()), first)
    expected, client = second.result()
    del first
    # These arguments fill the file that holds the first call's argument.
    assert [local.submit(len, bytes(600_000)).result() for _ in range(3)] == [600_000] * 3
    gc.collect()
    assert psutil.Process(client).ppid() == os.getpid()
    for tasks in folder_of(local).parent.glob("client-1/jobs/*/tasks"):
        shutil.rmtree(tasks, ignore_errors=True)
    os.kill(client, signal.SIGKILL)
    found, new_client = local.submit(lambda pair: pair, second).result()
    assert found == expected
    assert new_client != client
