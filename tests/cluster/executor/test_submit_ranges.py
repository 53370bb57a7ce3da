"""A call of `submit` that travels in a range must behave like one with a task of its own."""

import os
import random
import time
from itertools import groupby
from pathlib import Path

import pytest
from tests.ranges import forced_ranges
from tests.waiting import TIMEOUT_S, wait_until

import tasksprint
from tasksprint import Executor
from tasksprint.executor.outcomes import CallFailed, CallKilled
from tasksprint.executor.ranges.pace import Pace
from tasksprint.view.vocabulary import RANGED_TASKS


@pytest.fixture(scope="module")
def ex():
    with Executor(1) as executor:
        yield executor


@pytest.fixture
def batches(monkeypatch):
    """Return the sizes of the batches. No call is overdue, so that only the tests cut ranges."""
    with forced_ranges(20) as sizes, monkeypatch.context() as patch:
        patch.setattr(Pace, "call_s", property(lambda _: TIMEOUT_S, lambda *_: None))
        patch.setattr(Pace, "has_room", lambda *_: True)
        yield sizes
    assert sizes


def act(folder, number, what):
    """Record the start of a call, and return its number. One function does everything, so that calls share a batch."""
    with open(Path(folder, "starts"), "a") as file:
        file.write(f"{number} ")
    if what == "wait":
        while not Path(folder, "go").exists():
            time.sleep(0.01)
    elif what == "crash":
        os._exit(3)
    elif what == "report":
        tasksprint.report(step=number)
        tasksprint.report(step=-number)
    elif what == "print":
        print(f"call {number}", end=";")
    elif what.startswith("save"):
        tasksprint.checkpoint(tries := (tasksprint.restored() or 0) + 1)
        if tries < 3:
            os._exit(3) if what == "save and crash" else int("no number")
        return f"try {tries}"
    return number


def submit_all(ex, folder, *whats, **options):
    ex._session.directory.for_call()  # This waits for the session's thread, which may need the lock.
    with ex._session.thread.lock:  # The session takes no batch before all calls are there.
        return [ex.options(**options).submit(act, str(folder), *each) for each in enumerate(whats)]


def starts(folder):
    return list(map(int, (folder / "starts").read_text().split())) if (folder / "starts").exists() else []


def results(futures):
    return [future.result(TIMEOUT_S) for future in futures]


def wait_for_start(folder, futures, number):
    """Wait until the call is running, and all later ones are in its range."""
    wait_until(lambda: number in starts(folder) and all(each.range is not None for each in futures[number:]))


def test_a_call_behind_the_running_one_can_be_cancelled(ex, tmp_path, batches):
    futures = submit_all(ex, tmp_path, "", "wait", "", "", "")
    wait_for_start(tmp_path, futures, 1)
    try:
        assert (futures.pop(3).cancel(), futures[1].cancel(), futures[1].running()) == (True, False, True)
    finally:
        (tmp_path / "go").touch()
    assert results(futures) == starts(tmp_path) == [0, 1, 2, 4]


@pytest.mark.parametrize("victim", [1, 2], ids=["running", "waiting"])
def test_a_kill_hits_only_its_call(ex, tmp_path, batches, victim):
    futures = submit_all(ex, tmp_path, "", "wait", "", "")
    wait_for_start(tmp_path, futures, 1)
    ex.kill(killed := futures.pop(victim))
    try:
        assert isinstance(killed.exception(TIMEOUT_S), CallKilled)
    finally:
        (tmp_path / "go").touch()
    assert results(futures) == [each for each in range(4) if each != victim]
    assert starts(tmp_path) == ([0, 1, 2, 3] if victim == 1 else [0, 1, 3])


@pytest.mark.warns
def test_a_crash_fails_only_its_call_and_no_call_starts_twice(ex, tmp_path, batches):
    futures = submit_all(ex, tmp_path, "", "", "crash", "", "")
    crashed = futures.pop(2)
    assert (type(crashed.exception(TIMEOUT_S)), crashed.is_ranged) == (CallFailed, True)
    assert (results(futures), starts(tmp_path)) == ([0, 1, 3, 4], [0, 1, 2, 3, 4])


def test_each_call_has_only_its_own_reports(ex, tmp_path, batches):
    futures = submit_all(ex, tmp_path, "", "report", "report", "")
    assert results(futures) == starts(tmp_path) == [0, 1, 2, 3]
    assert [[values["step"] for values in each.reports] for each in futures] == [[], [1, -1], [2, -2], []]


@pytest.mark.warns
@pytest.mark.parametrize("what", ["save and raise", pytest.param("save and crash", marks=pytest.mark.slow)])
@pytest.mark.parametrize("retries", [1, 2])
def test_a_call_has_all_its_retries_and_only_its_own_checkpoint(ex, tmp_path, batches, what, retries):
    futures = submit_all(ex, tmp_path, "", what, what, "", retries=retries)
    outcomes = [type(error) if (error := each.exception(TIMEOUT_S)) else each.result() for each in futures]
    expected = "try 3" if retries == 2 else CallFailed if "crash" in what else ValueError
    assert outcomes == [0, expected, expected, 3]
    assert sorted(starts(tmp_path)) == sorted([0, 3, *[1, 2] * (retries + 1)])


def test_what_a_call_prints_comes_before_its_result(tmp_path, capfd, batches, monkeypatch):
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    with Executor(1) as ex:
        futures = submit_all(ex, tmp_path, *["print"] * 10, "wait")
        try:
            for number, future in enumerate(futures[:-1]):
                future.result(TIMEOUT_S)
                # `readouterr` would lose what a worker writes while it empties the file.
                assert f"call {number};" in os.pread(1, 1_000, 0).decode()
        finally:
            (tmp_path / "go").touch()


def test_calls_draw_the_same_numbers_as_in_tasks_of_their_own(batches):
    def draws(**options):
        with Executor(2, seed=5) as ex:
            return results([ex.options(**options).submit(lambda: random.random()) for _ in range(30)])

    alone = draws(timeout_s=TIMEOUT_S)
    assert (len(set(alone)), batches) == (30, [])
    assert (draws(), sum(batches) >= 30) == (alone, True)


def test_a_pool_uses_ranges(batches):
    with tasksprint.Pool(2) as pool:
        assert [each.get(TIMEOUT_S) for each in [pool.apply_async(abs, (-it,)) for it in range(30)]] == [*range(30)]
        assert sum(batches) >= 30
        batches.clear()
        assert list(pool.imap(abs, range(0, -30, -1))) == list(range(30))
        assert sum(batches) >= 30


def test_joblib_uses_ranges(batches):
    joblib = pytest.importorskip("joblib")
    pytest.importorskip("tasksprint.joblib").register()
    with joblib.parallel_config("tasksprint"):
        assert joblib.Parallel(2, batch_size=1)(joblib.delayed(abs)(-each) for each in range(30)) == list(range(30))
    assert sum(batches) >= 30


def test_max_tasks_per_child_counts_each_call_of_a_range(tmp_path):
    def note(number):
        with open(tmp_path / "started", "a") as file:
            print(number, file=file)
        return os.getpid()

    with Executor(1, max_tasks_per_child=50) as ex:
        futures = [ex.submit(note, number) for number in range(170)]
    assert [len(list(each)) for _, each in groupby(future.result() for future in futures)] == [50, 50, 50, 20]
    assert (tmp_path / "started").read_text().split() == list(map(str, range(170)))
    assert any(future.task >= RANGED_TASKS for future in futures[50:])


def test_silent_and_ordinary_calls_keep_their_option_in_ranges(capfd):
    with forced_ranges(20), Executor(1) as ex:
        kinds = {"quiet": ex.options(prints=False), "plain": ex}
        futures = [each.submit(print, word) for _ in range(3) for word, each in kinds.items() for _ in range(3)]
    assert capfd.readouterr().out == "plain\n" * 9
    assert all(future.task >= RANGED_TASKS for future in futures)
