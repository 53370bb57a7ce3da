"""Tests that cached tasks do not run again: in the same job, in a later job, or after a restart."""

from typing import Any

import pytest
from tests.view.jobs.caller import Caller
from tests.view.stage import ViewHarness, spec, task

from tasksprint import limits
from tasksprint.view import RULES, Machine
from tasksprint.view.client_changes import CACHED, Keep
from tasksprint.view.operations import Adopt, Calls, CancelJob, Leave, NewRules, pack, pack_actions
from tasksprint.view.results import result_cache


def point(number: int, *inputs: int, x: int = 1, version: str = "v1", **more: Any) -> Any:
    return task(number, *inputs, args=b"%d" % x, keys=["out"], cache=version, **more)


def test_a_task_is_done_at_once_when_an_earlier_job_has_done_it() -> None:
    stage = ViewHarness()
    client = stage.join("a", slots=8)
    first = stage.submit("first")
    stage.start(first, point(1), point(2, x=2))
    client.done(1, 2, values={"out": b"7"})
    stage.apply(CancelJob("first"))
    later = stage.submit("later", seed=99, name="another")
    stage.start(later, point(1), point(2, x=3), point(3, version="v2"), task(4, args=b"1", keys=["out"]))
    assert client.numbers(later) == [2, 3, 4]
    assert stage.ends(later) == [("task_done", 1)]
    assert stage.events(later)[-1].values == {"out": b"7"}
    assert stage.job(first).tasks == {}
    other = stage.submit("other", node=["another"])
    stage.start(other, point(1))
    assert client.numbers(other) == [1], "a different node program does not share the cache entry"


def test_the_seed_of_a_cached_task_is_derived_from_its_identity() -> None:
    stage = ViewHarness()
    jobs = [stage.submit(name, seed=seed) for name, seed in (("one", 1), ("two", 2))]
    for job in jobs:
        stage.start(job, point(1), point(2, x=2))
    one, two = (stage.job(job).tasks for job in jobs)
    assert one[1].seed == two[1].seed
    assert one[1].seed != one[2].seed


def test_a_cached_result_is_recomputed_when_another_task_needs_it() -> None:
    stage = ViewHarness()
    client = stage.join("a", slots=8)
    first = stage.submit("first")
    stage.start(first, point(1))
    client.done(1)
    stage.apply(CancelJob("first"))
    later = stage.submit("later")
    stage.start(later, point(1), point(2, 1, x=5), task(3, 1))
    assert stage.ends(later) == [("task_done", 1)]
    assert client.numbers(later) == [1, 2, 3]
    client.done(1, job=later)
    client.done(2, 3, job=later)
    assert stage.ends(later) == [("task_done", 1), ("task_done", 2), ("task_done", 3)]


def test_a_cached_task_needs_cached_prerequisites() -> None:
    stage = ViewHarness()
    job = stage.submit()
    stage.start(job, task(1), point(2, 1))
    assert "so its prerequisite 1 must do that, too" in stage.job(job).error


def test_the_cache_evicts_the_least_recently_used_and_survives_a_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(result_cache, "RESULT_CACHE_BYTES", 3 * (result_cache.ENTRY_BYTES + len("out") + 1) + 10)
    stage = ViewHarness()
    client = stage.join("a", slots=8)
    job = stage.submit()
    stage.start(job, *[point(number, x=number) for number in (1, 2, 3)])
    client.done(1, 2, 3)
    stage.start(job, point(4, x=1), point(5, x=5))  # Using entry 1 again makes entry 2 the one to be evicted.
    client.done(5)
    world = Machine.restore(stage.machine.snapshot()).world
    assert (list(world.cached.entries.items()), world.cached.size) == (
        list(stage.machine.world.cached.entries.items()),
        stage.machine.world.cached.size,
    )
    stage.start(job, point(6, x=1), point(7, x=2), point(8, x=3))
    assert client.numbers(job) == [7]
    assert world.cached.size < limits.RESULT_CACHE_BYTES


def is_served(stage: ViewHarness, job_id: str, **changes: Any) -> bool:
    job = stage.submit(job_id, **changes)
    stage.start(job, point(1))
    return stage.ends(job) == [("task_done", 1)]


def cached(rules: int, **report: Any) -> ViewHarness:
    """Return a cluster in which "ann" ran a cached task under this version of the rules, before an upgrade."""
    stage = ViewHarness(rules=rules)
    client = stage.join("a", slots=8)
    assert not is_served(stage, "first", owner="ann")
    client.done(1, **report)
    stage.apply(NewRules(RULES.newest))
    return stage


def test_an_entry_serves_only_its_owner() -> None:
    stage = cached(RULES.newest)
    assert not is_served(stage, "bob", owner="bob")
    assert not is_served(stage, "root", owner="root", privileged=True)
    assert not is_served(stage, "nobody", privileged=True)
    assert is_served(stage, "again", owner="ann")


def test_an_entry_without_an_owner_serves_only_holders_of_the_secret() -> None:
    stage = cached(5)
    assert not is_served(stage, "ann", owner="ann")
    assert is_served(stage, "root", owner="root", privileged=True)
    assert len({job.tasks[1].seed for job in stage.machine.running_jobs()}) == 1


@pytest.mark.parametrize("mark", [{"cacheable": False}, {"unfit": "no numpy"}], ids=str)
def test_an_uncacheable_or_unfit_result_is_accepted_but_not_cached(mark: dict[str, Any]) -> None:
    stage = cached(RULES.newest, **mark)
    assert stage.ends() == [("task_done", 1)]
    assert not is_served(stage, "again", owner="ann")


@pytest.mark.parametrize(("value", "served"), [(b'"vgAVLAS4="', True), (b'"egAVLAS4="', False), (b'"bgAV"', False)])
def test_an_exception_that_an_earlier_release_cached_is_not_served(value: bytes, served: bool) -> None:
    stage = ViewHarness(rules=5)
    client, named = stage.join("a"), {"name": "work", "caller": "detached"}
    stage.apply(Adopt("job", 1, spec(**named)), Calls(1, 1, 1, 0, pack_actions([task(1, keys=["value"], cache="v")])))
    client.done(1, values={"value": value})
    stage.apply(NewRules(RULES.newest), Adopt("later", 2, spec(**named, privileged=True)))
    stage.apply(Calls(1, 2, 1, 0, pack_actions([task(2, keys=["value"], cache="v")])))
    assert client.numbers() == ([] if served else [2])


def test_a_task_with_a_quorum_reuses_only_a_result_that_had_the_same_quorum() -> None:
    stage = ViewHarness()
    a, b = stage.join("a", slots=8), stage.join("b", slots=8)
    job = stage.submit()
    stage.start(job, point(1, labels=["a"]))
    a.done(1)
    stage.start(job, point(2, replicas=2, quorum=2))
    assert stage.ends() == [("task_done", 1)]
    a.done(2)
    b.done(2)
    whole_result = task(5, args=b"1", keys=[], cache="v1", replicas=2, quorum=2)
    stage.start(job, point(3, replicas=3, quorum=2), point(4, replicas=3, quorum=3), whole_result)
    assert [number for _, number in stage.ends()] == [1, 2, 3]


def test_a_result_computed_from_an_unverified_input_is_not_reused_for_a_verified_one() -> None:
    stage = ViewHarness()
    job = stage.submit()
    stage.start(job, point(1), point(2, 1, x=2), point(3, replicas=2, quorum=2), point(4, 3, x=2))
    tasks = stage.job().tasks
    assert tasks[2].identity != tasks[4].identity


@pytest.mark.parametrize("case", ["kept", "no room", "client gone", "earlier rules"])
def test_a_large_result_is_served_by_the_client_that_keeps_it(case: str) -> None:
    stage = ViewHarness(rules=6 if case == "earlier rules" else RULES.newest)
    client = stage.join("a")
    stage.apply(Adopt("job", 1, spec(caller="attached")))
    stage.apply(Calls(1, 1, 1, 0, pack_actions([task(1, keys=["value"], cache="v")])))
    client.done(1, values={}, is_cached=case != "no room")
    if case == "client gone":
        stage.apply(Leave("a", stage.machine.client("a").incarnation))
    stage.apply(Calls(1, 1, 2, 0, pack_actions([task(2, keys=["value"], cache="v")])))
    assert (("task_done", 2) in stage.ends()) == (case == "kept")
    if case == "kept":
        assert stage.machine.held(1, 2)[0] == CACHED
        _, is_whole, changes = stage.machine.changes("a", 0)
        assert is_whole
        assert [cached.task for change in changes if isinstance(change, Keep) for cached in change.cached] == [2]


@pytest.mark.parametrize("first", ["old", ""], ids=["with a digest", "of an earlier release"])
def test_an_entry_serves_only_the_code_that_has_computed_it_or_has_first_found_it(first: str) -> None:
    stage = ViewHarness()
    client, job, runs = stage.join("a"), Caller(stage).job, []
    for number, code in enumerate([first, "old", "new", "new", "old"], 1):
        stage.apply(Calls(job.number, job.calls.caller.session, number, 0, pack([point(number, code=code)])))
        runs.append(number in client.numbers())
        if runs[-1]:
            client.done(number, values={"out": b"7"})
    assert runs == [True, False, True, False, True]
    assert len({job.tasks[number].seed for number in range(1, 6)}) == 1


@pytest.mark.parametrize("key", ["old key", "new key"], ids=["the same key", "another key"])
def test_a_call_takes_over_the_entry_of_an_earlier_release(key: str) -> None:
    stage = ViewHarness(rules=10)
    client, job, runs = stage.join("a"), Caller(stage).job, []

    def call(version: str, **more: Any) -> None:
        number = len(runs) + 1
        stage.apply(
            Calls(job.number, job.calls.caller.session, number, 0, pack([point(number, version=version, **more)]))
        )
        runs.append(number in client.numbers())
        if runs[-1]:
            client.done(number, values={"out": b"7"})

    call("old key", code="bytecode")
    stage.apply(NewRules(RULES.newest))
    assert result_cache.has_former_entries(stage.machine.world)
    call(key, code="tree", former_keys=[("other key", "bytecode"), ("old key", "other"), ("old key", "bytecode")])
    assert not result_cache.has_former_entries(stage.machine.world)
    call(key, code="tree")
    call(key, code="edited")
    call(key, code="edited")
    assert runs == [True, False, False, True, False]
    assert len({job.tasks[number].seed for number in range(1, 6)}) == 1
    world = stage.machine.world
    assert world.cached.size == sum(result_cache.size_of(each) for each in world.cached.entries.values())


def test_an_earlier_entry_of_other_code_is_not_taken_over() -> None:
    stage = ViewHarness(rules=10)
    client, job = stage.join("a"), Caller(stage).job
    stage.apply(Calls(job.number, job.calls.caller.session, 1, 0, pack([point(1, version="old", code="bytecode")])))
    client.done(1, values={"out": b"7"})
    stage.apply(NewRules(RULES.newest))
    edited = point(2, version="new", code="tree", former_keys=[("old", "edited")])
    stage.apply(Calls(job.number, job.calls.caller.session, 2, 0, pack([edited])))
    assert 2 in client.numbers()
