"""Tests that the simulator finds the ways in which a rolled-back disk could lose entries."""

import pytest

from tasksprint.paxos.acceptor import Acceptor
from tasksprint.paxos.only_voter import OnlyVoter
from tasksprint.paxos.rejoin import Rejoining
from tasksprint.selftest.campaign import run_seed
from tasksprint.selftest.paxos_only.agreement import PaxosSimulation

ROLLED_BACK = ("disks forget", "disk rolled back")
BUGS = {
    "proof is ignored": (Acceptor, "record_rollback", lambda self, id, position: None, ROLLED_BACK),
    "no evidence is kept": (Acceptor, "note_matches", lambda self, ballot, matches: None, ROLLED_BACK),
    "a founder's disk is never suspect": (
        Rejoining, "_is_suspect", property(lambda self: self.disk not in self._founders()), ROLLED_BACK,
    ),
    "the only voter checks no peer": (OnlyVoter, "doubts", lambda self, peer: False, ("grown from one",)),
}  # fmt: skip


def failures(about, seeds):
    return (outcome for seed in range(seeds) if not (outcome := run_seed(seed, build=PaxosSimulation, about=about)).ok)


@pytest.mark.integration
@pytest.mark.parametrize("bug", BUGS)
def test_the_simulator_finds_the_bug(bug, monkeypatch):
    kind, name, replacement, about = BUGS[bug]
    with monkeypatch.context() as patch:
        patch.setattr(kind, name, replacement)
        found = next(failures(about, 100), None)
    assert found is not None
    assert run_seed(found.seed, build=PaxosSimulation, about=about).ok
