"""The resources that actors reserve, and how users learn that an actor has to wait."""

import json
import os
import subprocess
import sys
import time

import pytest
from tests.cluster.actors.classes import Counter, count, machine, note, notes, wait_for
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import ActorFailed, Executor
from tasksprint.executor.actors import watcher

GPUS = "CUDA_VISIBLE_DEVICES"
NAME = "<img src=x onerror=alert(1)> {0} %s"


@pytest.fixture(scope="module")
def cluster_options():
    return {"clients": 1, "slots": 2, "gpus": 2}


def status(cluster, *options):
    command = [sys.executable, "-m", "tasksprint", "status", "--coordinators", cluster.address, *options]
    environment = os.environ | cluster.variables
    return subprocess.check_output(command, env=environment, text=True, timeout=TIMEOUT_S)


@pytest.mark.slow
def test_an_actor_without_a_slot_says_so_and_starts_when_one_is_free(ex, cluster, caplog):
    first = ex.options(cores=2).named_actor(NAME, Counter)
    first.get().result()
    waiting, stream = ex.actor(Counter).add(1), ex.stream(count, 100)
    nowhere = ex.options(labels=["moon"], memory=1 << 20).actor(Counter)
    assert next(stream) == 0
    no_room = "it cannot get a slot: it needs 1 slot, and other actors hold too much"
    no_client = "it cannot get a slot, because no live client has 1 slot and 1 MiB of memory and the label moon"
    wait_until(lambda: no_room in caplog.text and no_client in caplog.text, "there was no warning")

    rows = json.loads(status(cluster, "--json"))["cluster"]["actors"]
    assert [(row["name"], row["class"], row["stream"], row["state"]) for row in rows] == [
        (NAME, "Counter", False, "idle"),
        ("", "Counter", False, "waiting"),
        ("", "count", True, "idle"),
        ("", "Counter", False, "unplaceable"),
    ]
    text = status(cluster)
    assert all(part in text for part in ("3 actors, 1 stream", f"{NAME}  Counter", no_room, no_client))

    assert not waiting.done()
    ex.kill(first)
    assert waiting.result() == 1
    ex.kill(nowhere)


@pytest.mark.slow
def test_ordinary_calls_use_only_the_gpus_that_no_actor_holds(ex, cluster):
    gpu = ex.options(gpus=1)
    first = gpu.actor(Counter)
    held = first.ask(os.getenv, GPUS).result()
    (free,) = {"0", "1"} - {held}
    assert {future.result() for future in [gpu.submit(os.getenv, GPUS) for _ in range(10)]} == {free}

    second = gpu.actor(Counter)
    assert second.ask(os.getenv, GPUS).result() == free
    blocked = gpu.submit(os.getenv, GPUS)
    assert ex.submit(machine).result() == "client-1" and not blocked.done()
    assert [row["gpus"] for row in cluster.status()["clients"]] == [2]
    ex.kill(first)
    assert blocked.result() == held


@pytest.mark.slow
def test_an_actor_gets_its_gpus_before_the_calls_that_are_queued_for_them(ex, cluster, journal, gate):
    def use_gpu():
        note(journal, "call")
        wait_for(gate)

    # After short tasks, a client queues calls on its busy workers, and cannot take those back. So run a long one first.
    ex.submit(note, os.devnull, "").result()
    ex.submit(time.sleep, 1).result()
    calls = [ex.options(gpus=1).submit(use_gpu) for _ in range(6)]
    wait_until(lambda: len(notes(journal)) == 2, "the calls did not start")
    model = ex.options(gpus=2).actor(Counter, journal=journal)
    wait_until(lambda: cluster.hosts() and cluster.status()["clients"][0]["ready"] == 3, "the calls are still queued")
    gate.touch()
    assert model.ask(os.getenv, GPUS).result() == "0,1"
    assert notes(journal) == ["call", "call", "created"]
    ex.kill(model)
    assert [call.result() for call in calls] == [None] * 6


def test_a_pool_works_with_the_actors_that_have_a_slot(ex):
    pool = ex.options(gpus=1).actor_pool(3, Counter)
    found = set()
    wait_until(
        lambda: found.update(each.result() for each in [pool.ask(os.getenv, GPUS) for _ in range(9)]) or len(found) > 1,
        "only one actor got calls",
    )
    assert found == {"0", "1"}


@pytest.mark.slow
def test_an_actor_of_a_local_cluster_fails_instead_of_waiting_forever(monkeypatch, capfd):
    monkeypatch.setattr(watcher, "DEADLOCK_S", 0.5)
    with Executor(1) as ex:
        with pytest.raises(ValueError, match="the actors need 2 slots, but this Executor has 1"):
            ex.options(cores=1).actor_pool(2, Counter)
        first = ex.actor(Counter)
        assert first.run(print, "printed by a method").result() is None
        futures = ex.options(cores=1).actor(Counter).get(), ex.options(labels=["moon"]).actor(Counter).get()
        for future, reason in zip(futures, ("or raise max_workers", "the label moon"), strict=True):
            with pytest.raises(ActorFailed, match=f"cannot get a slot.*{reason}"):
                future.result()
        assert ex.options(cores=0).actor(Counter).add(first.add(1)).result() == 1
    assert capfd.readouterr().out.count("printed by a method") == 1


@pytest.mark.slow
@pytest.mark.warns
def test_local_actors_share_the_cores_only_if_no_slot_will_be_free(journal):
    with Executor(1) as ex:
        futures = [ex.actor(Counter, journal=journal).add(number) for number in range(3)]
        assert [future.result() for future in futures] == [0, 1, 2]
        assert notes(journal) == ["created", "0", "created", "1", "created", "2"]
        late = ex.actor(Counter, 5)
        early = ex.options(cores=1).actor(Counter)
        assert ex.actor(Counter).add(ex.actor(Counter).add(late.get())).result(TIMEOUT_S) == 5
        ex.kill(early)


def test_the_prints_of_methods_reach_the_script(ex, capfd):
    counter = ex.options(prints=True, side_effects=True).actor(Counter)
    for future in [counter.run(print, f"line {number}") for number in range(3)]:
        future.result()
    printed = "".join(capfd.readouterr())
    assert [printed.count(f"line {number}") for number in range(3)] == [1, 1, 1]
