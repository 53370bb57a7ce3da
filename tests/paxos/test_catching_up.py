"""A majority commits again even if one of its members lacks most of the log."""

import pytest
from tests.paxos.cluster import Cluster

from tasksprint.paxos import proposer


def test_a_new_leader_commits_once_the_follower_that_it_needs_has_caught_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposer, "MESSAGE_BYTES", 16)
    monkeypatch.setattr(proposer, "UNANSWERED_BYTES", 64)
    cluster = Cluster()
    leader, _, lagging = cluster.begin()
    cluster.stop(lagging)
    entries = [b"entry %d" % number for number in range(500)]
    for entry in entries:
        cluster.choose(entry)
    cluster.stop(leader)
    cluster.start(lagging)
    cluster.choose(b"last")
    cluster.run(100)
    assert [each for each in cluster.committed[lagging] if each] == [b"first", *entries, b"last"]
