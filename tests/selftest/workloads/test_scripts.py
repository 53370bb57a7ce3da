"""Tests of the scripted jobs' expected answers, computed without a cluster."""

import json

import pytest

from tasksprint.selftest.workloads.scripts import ALL_SCRIPTS, undisturbed


@pytest.mark.integration
@pytest.mark.parametrize("script", sorted(ALL_SCRIPTS.keys() - {"listener"}))  # `listener` waits for messages.
def test_the_expected_answer_depends_only_on_the_seed(script: str) -> None:
    answers = [undisturbed(script, {"n": 9}, seed) for seed in (1, 1, 2)]
    assert answers[0] == answers[1]
    fails = script in ("cursed", "hopeless", "illegal_scheduler", "mistaken")
    assert answers[0].state == ("failed" if fails else "done")
    if script != "noise" and not fails:
        assert answers[0].values != answers[2].values


def test_killed_and_failed_tasks_are_not_in_the_answer() -> None:
    killer = json.loads(undisturbed("killer", {"n": 9}, 1).values)
    assert sorted(killer, key=int) == ["1", "2", "4", "5", "7", "8"]
    failing = json.loads(undisturbed("failing", {"n": 8}, 1).values)
    assert [task for task, result in failing.items() if result == "failed"] == ["2", "3", "6", "7"]


def test_a_script_restores_its_saved_state() -> None:
    for kind in ALL_SCRIPTS.values():
        script, other = kind(), kind()
        script.done["1"] = {"value": 3}
        script.size = 4
        other.restore(script.save())
        assert other.save() == script.save()


def test_the_expected_answer_includes_the_jobs_outputs() -> None:
    answer = undisturbed("shuffle", {"n": 4}, 1)
    assert sorted(answer.outputs) == [(1, "part-0"), (8, "table")]
