"""Tests that the soak test's checkers accept a correct history, and notice each corruption of it."""

import json
from functools import partial

import pytest
from tests.soak import calls, checkers, history
from tests.soak.corruptions import CORRUPTIONS, DOCUMENTED, Copy, is_noticed
from tests.soak.run import RECORD
from tests.soak.verdict import judge


def write_correct_history(folder):
    recorder = history.Recorder(folder)

    def record(kind, argument, value):
        recorder.end(recorder.begin(kind, argument), lambda: value)

    for kind, expected in checkers.EXPECTED.items():
        argument = [0, 3] if expected is checkers.mixed else 0
        record(kind, argument, expected(argument))
    for kind in ("undisturbed", "command"):
        record(kind, {"program": "counter", "name": f"{kind}0"}, ["190", {}])
    for kind in ("small", "large"):
        actor = calls.Appender(0)
        for number in range(3):
            record(kind, number, actor.append(number))
        record(f"{kind} read", None, actor.read())
    record("effect", 0, "first")
    record("effect", 1, "second")
    (folder / history.EFFECTS).write_text("0 first c 1.0\n0 first c 2.0\n1 second d 2.5\n1 second d 3.5\n")
    record("job list", None, [["job0", "done"], ["command0", "done"]])
    (folder / RECORD).write_text(json.dumps({"seed": 1, "faults": [], "anomalies": [], "memory": {}, "disk": {}}))


@pytest.fixture(scope="module")
def correct(tmp_path_factory):
    folder = tmp_path_factory.mktemp("history")
    write_correct_history(folder)
    return history.read_operations(folder), history.read_attempts(folder)


def test_a_correct_history_has_no_anomaly(correct):
    assert checkers.check(*correct) == []


@pytest.mark.parametrize("corruption", CORRUPTIONS)
def test_a_corruption_is_noticed(correct, corruption):
    assert is_noticed(corruption, *correct)


def test_a_call_may_fail_after_three_machines_have_died(correct):
    changed = Copy(*correct)
    changed.operations.append({**changed.first("submit"), "id": 100})
    changed.fail("submit", DOCUMENTED)
    assert checkers.check(changed.operations, changed.attempts) == []


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("client-d.log", "Traceback (most recent call last):"),
        ("coordinator-a.log", "error coordinator 1: has diverged"),
        (history.EFFECTS, "0 first c 1.0\n1 second d 2.5\n0 first c 3.0\n"),
        (RECORD, json.dumps({"seed": 1, "faults": [], "anomalies": ["stall: map"], "memory": {}, "disk": {}})),
    ],
    ids=["traceback", "divergence", "overlap", "stall"],
)
def test_an_anomaly_in_any_file_fails_the_run(tmp_path, name, text):
    write_correct_history(tmp_path)
    assert judge(tmp_path)
    (tmp_path / name).write_text(text)
    assert not judge(tmp_path)


def test_only_a_new_and_successful_operation_is_progress(tmp_path):
    recorder, progress = history.Recorder(tmp_path), history.Progress(tmp_path)
    old = recorder.begin("map", None)
    stalled = partial(progress.stalled, ["map"], old["began"])
    recorder.end(old, list)
    recorder.end(recorder.begin("map", None), lambda: 1 / 0)
    new = recorder.begin("map", None)
    assert stalled() == ["map"]
    recorder.end(new, list)
    assert stalled() == []
