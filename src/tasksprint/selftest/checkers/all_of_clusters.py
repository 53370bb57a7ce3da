"""The list of checkers for simulations of a whole cluster."""

from tasksprint.selftest.checkers.acceptance import AcceptanceChecker
from tasksprint.selftest.checkers.alone import SideEffectChecker
from tasksprint.selftest.checkers.attempts import AttemptChecker
from tasksprint.selftest.checkers.bounds import BoundsChecker
from tasksprint.selftest.checkers.chosen import ChosenValueChecker
from tasksprint.selftest.checkers.cluster_time import ClusterTimeChecker
from tasksprint.selftest.checkers.deaths import ClientTimeoutChecker
from tasksprint.selftest.checkers.decisions import DecisionChecker
from tasksprint.selftest.checkers.digests import DigestChecker
from tasksprint.selftest.checkers.erasure import ErasureChecker
from tasksprint.selftest.checkers.kills import KillChecker
from tasksprint.selftest.checkers.leader_log import LeaderLogChecker
from tasksprint.selftest.checkers.leaders import LeaderChecker
from tasksprint.selftest.checkers.leftovers import LeftoverChecker
from tasksprint.selftest.checkers.limits import LimitChecker
from tasksprint.selftest.checkers.order import IndexOrderChecker
from tasksprint.selftest.checkers.parting import DivergenceChecker
from tasksprint.selftest.checkers.progress import ProgressChecker
from tasksprint.selftest.checkers.promises import PromiseChecker
from tasksprint.selftest.checkers.quorum import QuorumChecker
from tasksprint.selftest.checkers.reasons import ExplanationChecker
from tasksprint.selftest.checkers.rollbacks import RollbackChecker
from tasksprint.selftest.checkers.sessions import SessionChecker
from tasksprint.selftest.checkers.slow_leaders import SlowLeaderChecker
from tasksprint.selftest.checkers.stalls import StalledClientChecker
from tasksprint.selftest.checkers.state import StateChecker
from tasksprint.selftest.checkers.synced import SyncChecker
from tasksprint.selftest.checkers.thrown_away import DiscardChecker
from tasksprint.sim.observers.checker import Checker


def cluster_checkers() -> list[Checker]:
    return [
        RollbackChecker(),  # It comes first, because it ends the runs to which the others do not apply.
        ChosenValueChecker(), QuorumChecker(), LeaderChecker(), PromiseChecker(), AcceptanceChecker(),
        LeaderLogChecker(), IndexOrderChecker(), DigestChecker(), BoundsChecker(), SyncChecker(), ClusterTimeChecker(),
        ClientTimeoutChecker(), SideEffectChecker(), AttemptChecker(), DecisionChecker(), SessionChecker(),
        KillChecker(), DivergenceChecker(), StateChecker(), DiscardChecker(), LeftoverChecker(), ProgressChecker(),
        ExplanationChecker(), SlowLeaderChecker(), LimitChecker(), StalledClientChecker(), ErasureChecker(),
    ]  # fmt: skip
