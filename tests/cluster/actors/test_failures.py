"""What happens to actors and pools when their worker or machine dies, or is drained."""

import os
import shutil
import time

import pytest
from tests.cluster.actors.classes import Counter, Locked, Reconnecting, machine, notes
from tests.waiting import wait_until

from tasksprint import ActorFailed
from tasksprint.executor.actors import saving
from tasksprint.wire import queries

pytestmark = pytest.mark.cluster

LARGE = 100_000


@pytest.fixture(scope="module")
def cluster_options():
    return {"clients": 3}


@pytest.mark.parametrize(("cls", "padding"), [(Reconnecting, 0), (Counter, LARGE)], ids=["small", "large"])
def test_only_the_interrupted_call_runs_again_after_a_save(ex, cluster, journal, gate, cls, padding):
    counter = ex.actor(cls, padding=padding, journal=journal)
    counter.add(1), counter.add(2)
    assert ex.save(counter).result() is None
    (host,) = cluster.hosts()
    interrupted, last = counter.add_after(10, gate), counter.add(100)
    wait_until(lambda: "10" in notes(journal), "the call did not start")
    cluster.kill(host, with_disk=True)
    gate.touch()
    assert (interrupted.result(), last.result()) == (13, 113)
    assert notes(journal) == ["created", "1", "2", "10", "10", "100"]
    assert [row["moves"] for row in cluster.status()["actors"]] == [1]


def test_an_unpicklable_object_replays_its_changes_with_their_seeds(ex, cluster, journal):
    counter = ex.actor(Locked, journal=journal)
    counter.add_random(), counter.get(), counter.add_and_raise(1), counter.get()
    total = counter.add_random().result()
    changes = [line for line in notes(journal) if line != "get"]
    journal.unlink()
    assert cluster.kill_workers(*cluster.hosts())
    assert counter.get().result() == total
    assert notes(journal) == [*changes, "get"]


@pytest.mark.slow
def test_an_argument_is_the_same_in_a_replay_even_if_its_call_is_not_deterministic(ex, cluster):
    counter = ex.actor(Locked)
    host = counter.ask(machine).result()
    for size in (8, LARGE):
        noise = ex.options(labels=[host]).submit(os.urandom, size)
        counter.run(len, noise), counter.run(bytes, noise).result()
    cluster.kill(host, with_disk=True)
    assert counter.add(1).result() == 1


def test_a_replay_that_differs_fails_only_its_actor(ex, cluster):
    here = ex.options(cores=0, labels=["client-1"])
    unstable, stable = here.actor(Locked), here.actor(Locked)
    for future in (unstable.add(1), unstable.clock(), unstable.add(1), stable.add(1), stable.ask(os.getpid)):
        future.result()
    assert cluster.kill_workers("client-1")
    for _ in range(2):
        with pytest.raises(ActorFailed, match=r"Locked\.clock gave a different result when it was replayed"):
            unstable.add(1).result()
    assert stable.add(1).result() == 2
    assert ex.submit(abs, -1).result() == 1


@pytest.mark.slow
def test_a_large_state_gets_a_new_copy_when_one_is_lost(ex, cluster, journal):
    counter = ex.actor(Counter, 7, padding=LARGE, journal=journal)
    ex.save(counter).result()
    first_holders = holders(cluster)
    assert len(first_holders) == 2
    cluster.kill(first_holders[0], with_disk=True)
    wait_until(lambda: set(holders(cluster)) - set(first_holders), "the state was not copied again")
    cluster.kill(first_holders[1], with_disk=True)
    assert counter.add(1).result() == 8
    assert notes(journal) == ["created", "1"]


def the_actor(cluster):
    """Return what the cluster tells the Executor about its only actor."""
    (row,) = cluster.query(queries.ListActors(cluster.status()["actors"][0]["job"]))
    return row


def holders(cluster):
    """Return the names of the clients that hold the actor's saved state."""
    row = the_actor(cluster)
    ids = [client for client, _ in cluster.query(queries.ResultHolders(row["job"], row["safe"]))[1]]
    return [name for name, client in cluster.client_ids().items() if client in ids]


def test_a_change_is_saved_by_itself_and_a_read_is_not(ex, cluster, journal):
    counter = ex.actor(Counter, journal=journal)
    counter.add(1).result()
    saved = wait_until(lambda: (row := the_actor(cluster))["safe"] == row["last"] and row["safe"], "it was not saved")
    counter.get().result()
    time.sleep(saving.INTERVAL_S * 1.2)
    assert the_actor(cluster)["last"] == saved
    assert cluster.kill_workers(*cluster.hosts())
    assert counter.add(2).result() == 3
    assert notes(journal) == ["created", "1", "get", "2"]


@pytest.mark.parametrize("comes_back", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_an_actor_that_has_lost_every_copy_waits_for_one_and_then_fails(ex, cluster, caplog, comes_back):
    cluster.kill("client-3")  # Otherwise it might copy the state between the deaths of the other two.
    large, small = (ex.options(cores=0).actor(Counter, 7, padding=padding) for padding in (LARGE, 0))
    ex.save(large).result(), ex.save(small).result()
    for name in ("client-1", "client-2"):
        cluster.clients[name].terminate()  # A client that stops in order has written its results to disk.
    for name in ("client-1", "client-2"):
        cluster.clients[name].wait()
    cluster.restart("client-3")
    future = large.add(1)
    assert small.add(1).result() == 8
    wait_until(lambda: "waits for a client that has its saved state" in caplog.text, "there was no warning")
    if comes_back:
        cluster.restart("client-2")
        assert future.result() == 8
    else:
        for name in ("client-1", "client-2"):
            for results in list((cluster.folder / name / "data").glob("**/results")):
                shutil.rmtree(results)
            cluster.restart(name)
        with pytest.raises(ActorFailed, match="every copy of its saved state was lost"):
            future.result()
        assert small.add(1).result() == 9


def test_a_drained_client_finishes_the_running_call_and_hands_over_its_actor(ex, cluster, journal, gate):
    counter = ex.actor(Counter, padding=LARGE, journal=journal)
    running, saved = counter.add_after(1, gate), ex.save(counter)
    wait_until(lambda: "1" in notes(journal), "the call did not start")
    (host,) = cluster.hosts()
    cluster.api.drain(cluster.client_ids()[host], wait=False)
    gate.touch()
    assert cluster.clients[host].wait(90) is not None
    assert (running.result(), saved.result(), counter.add(10).result()) == (1, None, 11)
    assert notes(journal) == ["created", "1", "10"]


def test_a_pool_gives_each_call_to_a_free_actor(ex, gate):
    pool = ex.actor_pool(2, Counter)
    blocked = pool.add_after(1, gate)
    assert [future.result() for future in [pool.add(10) for _ in range(50)]] == list(range(10, 510, 10))
    gate.touch()
    assert blocked.result() == 1
    with pytest.raises(ValueError, match="not a pool"):
        ex.save(pool)


def test_a_pool_that_loses_a_machine_gives_its_calls_to_the_other_actors(ex, cluster, journal, gate):
    pool = ex.actor_pool(3, Counter, journal=journal)
    futures = [pool.add_after(0, gate) for _ in range(3)] + [pool.ask(abs, -number) for number in range(200)]
    wait_until(lambda: notes(journal).count("0") == 3, "the actors did not all get a call")
    cluster.kill("client-2", with_disk=True)
    gate.touch()
    assert [future.result() for future in futures] == [0, 0, 0, *range(200)]

    cluster.heal()
    wait_until(lambda: "client-2" in {each.result() for each in [pool.ask(machine) for _ in range(9)]}, "it is unused")


def test_a_pool_continues_without_an_actor_whose_constructor_raises(ex):
    def create():
        assert machine() != "client-1", "no model here"
        return Counter()

    pool = ex.actor_pool(3, create)
    assert {future.result() for future in [pool.ask(machine) for _ in range(20)]} <= {"client-2", "client-3"}
    ex.kill(pool)
    with pytest.raises(ActorFailed, match="has been stopped"):
        pool.get().result()
