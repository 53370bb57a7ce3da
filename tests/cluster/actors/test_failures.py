"""What happens to actors and pools when real workers and machines die. `tests/sim/scripts` has more cases."""

import shutil
import time

import pytest
from tests.cluster.actors.classes import Counter, Reconnecting, machine, notes
from tests.waiting import wait_until

from tasksprint import ActorFailed
from tasksprint.executor.actors import saving
from tasksprint.wire import queries

LARGE = 100_000


@pytest.fixture(scope="module")
def cluster_options():
    return {"clients": 3}


@pytest.mark.faults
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


def the_actor(cluster):
    """Return what the cluster tells the Executor about its only actor."""
    (row,) = cluster.query(queries.ListActors(cluster.status()["actors"][0]["job"]))
    return row


@pytest.mark.slow
@pytest.mark.warns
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


@pytest.mark.faults
@pytest.mark.parametrize("comes_back", [True, False])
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
        assert caplog.text.count("waits for a client that has its saved state") == 1
    else:
        for name in ("client-1", "client-2"):
            for results in list((cluster.folder / name / "data").glob("**/results")):
                shutil.rmtree(results)
            cluster.restart(name)
        with pytest.raises(ActorFailed, match="every copy of its saved state was lost"):
            future.result()
        assert small.add(1).result() == 9


@pytest.mark.slow
def test_a_pool_gives_each_call_to_a_free_actor(ex, gate):
    pool = ex.actor_pool(2, Counter)
    blocked = pool.add_after(1, gate)
    assert [future.result() for future in [pool.add(10) for _ in range(50)]] == list(range(10, 510, 10))
    gate.touch()
    assert blocked.result() == 1
    with pytest.raises(ValueError, match="not a pool"):
        ex.save(pool)


@pytest.mark.slow
@pytest.mark.warns
def test_a_pool_continues_without_an_actor_whose_constructor_raises(ex):
    def create():
        assert machine() != "client-1", "no model here"
        return Counter()

    pool = ex.actor_pool(3, create)
    assert {future.result() for future in [pool.ask(machine) for _ in range(20)]} <= {"client-2", "client-3"}
    ex.kill(pool)
    with pytest.raises(ActorFailed, match="has been stopped"):
        pool.get().result()
