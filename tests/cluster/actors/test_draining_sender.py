"""A call that holds an actor's handle, on a client that is being drained."""

import pytest
from tests.cluster.actors.classes import Counter, machine, note, notes, wait_for
from tests.waiting import wait_until


@pytest.mark.slow
def test_a_call_on_a_draining_client_still_reaches_its_actor(ex, cluster, journal, gate):
    def add_later(counter):
        note(journal, machine())
        wait_for(gate)
        return [counter.add(1).result() for _ in range(3)]

    future = ex.submit(add_later, ex.options(cores=0).actor(Counter))
    wait_until(lambda: notes(journal), "the call did not start")
    (host,) = notes(journal)
    cluster.api.drain(cluster.client_ids()[host], wait=False)
    gate.touch()
    assert future.result() == [1, 2, 3] and notes(journal) == [host]
    wait_until(lambda: cluster.clients[host].poll() == 0, "the drained client did not exit")
