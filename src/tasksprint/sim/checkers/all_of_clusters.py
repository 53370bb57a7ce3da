"""The list of checkers for simulations of a whole cluster."""

from __future__ import annotations

from tasksprint.sim.checkers.acceptance import AcceptanceChecker
from tasksprint.sim.checkers.alone import SideEffectChecker
from tasksprint.sim.checkers.attempts import AttemptChecker
from tasksprint.sim.checkers.base import Checker
from tasksprint.sim.checkers.bounds import BoundsChecker
from tasksprint.sim.checkers.chosen import ChosenValueChecker
from tasksprint.sim.checkers.cluster_time import ClusterTimeChecker
from tasksprint.sim.checkers.deaths import ClientTimeoutChecker
from tasksprint.sim.checkers.decisions import DecisionChecker
from tasksprint.sim.checkers.digests import DigestChecker
from tasksprint.sim.checkers.kills import KillChecker
from tasksprint.sim.checkers.leader_log import LeaderLogChecker
from tasksprint.sim.checkers.leaders import LeaderChecker
from tasksprint.sim.checkers.leftovers import LeftoverChecker
from tasksprint.sim.checkers.limits import LimitChecker
from tasksprint.sim.checkers.order import IndexOrderChecker
from tasksprint.sim.checkers.parting import DivergenceChecker
from tasksprint.sim.checkers.progress import ProgressChecker
from tasksprint.sim.checkers.promises import PromiseChecker
from tasksprint.sim.checkers.quorum import QuorumChecker
from tasksprint.sim.checkers.reasons import ExplanationChecker
from tasksprint.sim.checkers.rollbacks import RollbackChecker
from tasksprint.sim.checkers.sessions import SessionChecker
from tasksprint.sim.checkers.slow_leaders import SlowLeaderChecker
from tasksprint.sim.checkers.state import StateChecker
from tasksprint.sim.checkers.synced import SyncChecker
from tasksprint.sim.checkers.thrown_away import DiscardChecker


def cluster_checkers() -> list[Checker]:
    return [
        RollbackChecker(),  # It comes first, because it ends the runs to which the others do not apply.
        ChosenValueChecker(), QuorumChecker(), LeaderChecker(), PromiseChecker(), AcceptanceChecker(),
        LeaderLogChecker(), IndexOrderChecker(), DigestChecker(), BoundsChecker(), SyncChecker(), ClusterTimeChecker(),
        ClientTimeoutChecker(), SideEffectChecker(), AttemptChecker(), DecisionChecker(), SessionChecker(),
        KillChecker(), DivergenceChecker(), StateChecker(), DiscardChecker(), LeftoverChecker(), ProgressChecker(),
        ExplanationChecker(), SlowLeaderChecker(), LimitChecker(),
    ]  # fmt: skip
