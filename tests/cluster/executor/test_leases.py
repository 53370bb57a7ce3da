"""Leased calls, and outcomes that pass between calls without the script's reading them, with real processes."""

import subprocess
import sys
from pathlib import Path

import numpy
import pytest
from tests.cluster.isolated import isolated_cluster
from tests.waiting import TIMEOUT_S

from tasksprint import Executor
from tasksprint.executor.pickling import late_copies, spool
from tasksprint.executor.runtime import lease_links, leases
from tasksprint.replay import comparison, task_history
from tasksprint.wire import task_times
from tasksprint.wire.leases import FIRST_TASK


@pytest.fixture(autouse=True)
def leasing_on_a_busy_machine(monkeypatch, tmp_path):
    monkeypatch.setattr(leases, "QUICK_S", 10)
    monkeypatch.setattr(leases, "PAUSE_S", 10)
    monkeypatch.setattr(lease_links, "STREAK_MAX", lease_links.STREAK_MIN)
    monkeypatch.chdir(tmp_path)


def leased(ex, function, quick, *arguments):
    """Return the future of a call that has been sent to a lease, after calls with the argument `quick`."""
    for _ in range(1_000):
        (future := ex.submit(function, quick)).result()
        if future.task >= FIRST_TASK and (future := ex.submit(function, *arguments)).exception() is None:
            assert future.stand_in is not None
            return future
    raise AssertionError("no call has bypassed the log")


def test_an_answered_call_is_in_the_timeline_and_can_be_replayed(tmp_path):
    with Executor(1, folder=tmp_path / "kept") as ex:
        while (future := leased(ex, abs, 0, -4_711)).task < FIRST_TASK:
            pass
    (times,) = tmp_path.glob("kept/client-1/logs/*/log.times")
    assert [span.name for span in task_times.decode(times.read_bytes()) if span.task == future.task] == ["abs"]
    command = [sys.executable, "-m", "tasksprint", "replay", "last", str(future.task), "--data-dir", "kept"]
    replayed = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=True)
    assert "4711" in replayed.stdout
    assert "not deterministic" not in replayed.stderr


@pytest.mark.slow
def test_a_call_has_the_same_digest_with_and_without_a_lease(tmp_path, monkeypatch):
    def run(folder):
        with Executor(1, folder=folder, seed=1) as ex:
            futures = [(future := ex.submit(bytes, 50_000 * (each % 9 == 8)), future.result())[0] for each in range(99)]
        job = task_history.from_folder(folder, task_history.job_in_folder(folder, "last"))
        return job, any(each.stand_in for each in futures)

    one, is_leased = run(tmp_path / "one")
    monkeypatch.setattr(leases, "QUICK_S", -1)
    other, is_other_leased = run(tmp_path / "other")
    assert (is_leased, is_other_leased, comparison.first_difference(one, other)[1]) == (True, False, None)


def act(what):
    if what == "write":
        with open("lines.txt", "a") as file:
            file.write("a line\n")
    elif what == "print":
        print("from a lease")
    return what


@pytest.mark.slow
def test_files_and_output_of_a_leased_call_come_from_another_machine(tmp_path_factory, capfd):
    folder, hidden = tmp_path_factory.mktemp("cluster"), [tmp_path_factory.getbasetemp()]
    with isolated_cluster(folder, hidden=hidden) as cluster, cluster.executor() as ex:
        leased(ex, act, "", "write")
        assert Path("lines.txt").read_text() == "a line\n"
        leased(ex, act, "", "print")
        assert capfd.readouterr().out == "from a lease\n"


class Weights:
    def __init__(self):
        self.values = numpy.zeros(300_000)

    def add(self, *others):
        self.values = self.values + sum(others) + 1
        return self.values


def test_a_large_value_passes_between_an_actor_and_calls_and_is_copied_only_if_it_can_be_read(monkeypatch):
    copied, copy = [], spool.verified_copy
    monkeypatch.setattr(spool, "verified_copy", lambda *arguments: copied.append(1) or copy(*arguments))
    monkeypatch.setattr(late_copies, "DELAY_S", TIMEOUT_S)
    with Executor(2) as ex:
        actor, job = ex.actor(Weights), ex._submission.session.job
        weights = kept = actor.add()
        for _ in range(6):
            weights = actor.add(ex.submit(numpy.negative, weights))
        assert set(weights.result()) == {1}
        assert (len(copied), job.calls.next_task < 24) == (1, True)
    assert set(kept.result()) == {1}
    assert kept.result().flags.writeable
    assert kept.result() is kept.result()
