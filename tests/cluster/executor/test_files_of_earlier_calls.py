"""On a copy, the calls that need the files of others: with one worker, in a chain, and for a shared header."""

import os
import time
from pathlib import Path

import pytest
from tests.cluster.isolated import isolated_cluster

from tasksprint import Executor


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("cluster"), hidden=[tmp_path_factory.getbasetemp()]) as started:
        if not started.isolation.hides_files:
            pytest.skip("this machine allows no mount namespaces, so the clients share the test's files")
        yield started


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


@pytest.fixture
def runs(cluster, tmp_path):
    """A file outside the copies, which gets a byte for each run of a call."""
    (path := cluster.isolation.shared / tmp_path.name).touch()
    return path


def append(path, text):
    with open(path, "a") as file:
        file.write(text)


def lines(path="rows"):
    return Path(path).read_text().split()


def count_if(writes):
    count = len(os.listdir())
    if writes:
        Path(str(count)).write_text("." * 3000)
    return count


def test_with_one_worker_a_call_sees_the_files_of_those_before_it(cluster):
    writes = [number < 4 or number % 100 in (70, 71) for number in range(200)]
    with Executor(max_workers=1, **cluster.options) as ex:
        mapped, futures = ex.map(count_if, writes), [ex.submit(count_if, True) for _ in range(3)]
        counts = [*mapped, *(each.result() for each in futures)]
    assert counts == [sum([*writes, True, True][:number]) for number in range(203)]


def write_and_crash():
    append("log", "last words")
    os._exit(1)


@pytest.mark.slow
@pytest.mark.warns
def test_with_one_worker_a_call_sees_the_files_of_one_that_has_crashed(cluster):
    with Executor(max_workers=1, **cluster.options) as ex:
        crashed, later = ex.submit(write_and_crash), ex.submit(lines, "log")
        try:
            assert (later.result(30), bool(crashed.exception())) == (["last", "words"], True)
        finally:
            later.cancel()


def add_row(number, runs=None, pause_s=0.0):
    if runs is not None:
        append(runs, ".")
    time.sleep(pause_s)
    is_new = "rows" not in os.listdir()
    append("rows", "number,again\n" * is_new + f"{number},{number}\n")
    return is_new


def rows_of(numbers):
    return sorted(f"{each},{each}" for each in numbers)


def test_the_items_of_a_map_write_one_header(cluster):
    with Executor(**cluster.options) as ex:
        assert sum(ex.map(add_row, range(100))) == 1
    assert (lines()[0], sorted(lines()[1:])) == ("number,again", rows_of(range(100)))


@pytest.mark.slow
@pytest.mark.parametrize("workers", [None, 2])
def test_the_calls_that_have_not_started_do_not_run_twice(cluster, runs, workers):
    with Executor(max_workers=workers, **cluster.options) as ex:
        futures = [ex.submit(add_row, number, runs, 0.1) for number in range(60)]
        assert sum(each.result() for each in futures) == 1
    assert (sorted(lines()[1:]), runs.stat().st_size < 90) == (rows_of(range(60)), True)


def tell(was_new):
    append("told", f"{len(lines())}:{was_new}\n")
    return was_new


@pytest.mark.slow
def test_the_calls_that_have_got_the_outcome_of_a_repeated_one_run_again(cluster):
    with Executor(**cluster.options) as ex:
        first, second = ex.submit(add_row, 1), ex.submit(add_row, 2, pause_s=1)
        last = ex.submit(bool, ex.submit(tell, second))
        assert (first.result(), second.result(), last.result()) == (True, False, False)
    assert (lines(), lines("told")) == (["number,again", "1,1", "2,2"], ["3:False"])


@pytest.mark.slow
@pytest.mark.parametrize("path", ["log", ".log"])
def test_equal_lines_of_a_log_all_arrive(cluster, path):
    with Executor(**cluster.options) as ex:
        list(ex.map(append, [path] * 30, ["done\n"] * 30))
    assert lines(path) == ["done"] * 30


@pytest.mark.slow
def test_a_call_that_must_not_run_again_fails_instead_of_repeating_a_header(cluster):
    with Executor(**cluster.options) as ex:
        once = ex.options(side_effects=True)
        futures = [once.submit(add_row, number, pause_s=0.3) for number in range(2)]
        (error,) = filter(None, [each.exception() for each in futures])
        assert ("Create the file with its header" in str(error), len(lines())) == (True, 2)
        list(once.map(append, ["log"] * 3, ["started\nended\n"] * 3))
    assert (len(lines("log")), sorted(os.listdir())) == (6, ["log", "rows"])


def snapshot(number, written):
    """Return how many bytes each worker had written at its first and its last call of the chain."""
    assert len(os.listdir()) == (number + 1) // 2
    if number % 2 == 0:
        Path(str(number)).write_bytes(os.urandom(10_000))
    now = int(Path("/proc/self/io").read_text().split("wchar:")[1].split()[0])
    return written | {os.getpid(): (written.get(os.getpid(), [now])[0], now)}


@pytest.mark.slow
def test_a_chain_writes_its_files_only_a_few_times(cluster):
    with Executor(**cluster.options) as ex:
        future = {}
        for number in range(120):
            future = ex.submit(snapshot, number, future)
        assert sum(last - first for first, last in future.result().values()) < 30 * 60 * 10_000


@pytest.mark.slow
def test_a_whole_chain_fails_if_its_first_change_is_refused(cluster):
    Path(".hidden").write_text("old")
    with Executor(**cluster.options) as ex:
        futures = [ex.submit(Path(".hidden").write_text, "new")]
        for _ in range(20):
            futures.append(ex.submit(abs, futures[-1]))
        assert len({str(each.exception()) for each in futures}) == 1 and futures[-1].exception()
