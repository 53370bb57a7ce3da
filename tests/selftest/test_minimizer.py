"""Tests that a failure is reduced to the faults that it needs, and that the reduced list reproduces it."""

import shlex

import pytest
from click.testing import CliRunner

from tasksprint.cli.debug.simulate import sim
from tasksprint.selftest.campaign import found_by, run_seed
from tasksprint.selftest.minimizer import minimize
from tasksprint.sim.runtime.world import MS_US, SECOND_US, World


class TwoFaults:
    """A scenario that fails when fault `b` follows two faults `a`, among many irrelevant faults."""

    def __init__(self, world):
        self.world, self.count = world, 0

    def run(self):
        for name, act in (("a", self.a), ("b", self.b), ("noise", lambda: self.world.chance(500))):
            self.world.injector.repeat(name, act, (20 if name == "noise" else 500) * MS_US)
        self.world.run(20 * SECOND_US)

    def a(self):
        self.count += 1

    def b(self):
        if self.count >= 2:
            self.world.violate("two", "after two")


def test_only_the_faults_that_matter_are_left():
    for seed in range(3):
        failed = run_seed(seed, build=TwoFaults)
        short = minimize(failed, lambda only, seed=seed: run_seed(seed, build=TwoFaults, only=only))
        assert [fault.label.split("#")[0] for fault in short.faults] == ["a", "a", "b"]
        assert set(short.faults) < set(failed.faults), "the remaining faults should keep their times"


def test_a_fault_draws_the_same_numbers_whichever_others_are_left_out():
    def draws(only):
        world, drawn = World(1, only=only), []
        world.injector.repeat("fault", lambda: drawn.append(world.between(0, 1 << 40)), MS_US)
        world.run(SECOND_US)
        return drawn

    assert draws({"fault#7"}) == [draws(None)[6]]


@pytest.mark.integration
def test_aimed_faults_hit_rare_moments_more_often_than_frequent_ones():
    hits = []
    for seed in range(100):
        world = World(seed)
        world.injector.aim({"one": hits.append, "two": hits.append}, SECOND_US)
        for at_ms in range(2_000):
            name = "frequent" if at_ms % 1_000 else "rare"
            world.after(at_ms * MS_US, world.injector.moment, name, name)
        world.run(3 * SECOND_US)
    assert hits.count("rare") / 2 > 100 * hits.count("frequent") / 1_998 > 0


@pytest.mark.slow
def test_shrink_prints_a_fault_list_that_reproduces_the_failure():
    plant = "promise-not-recovered"
    found = found_by(plant, 0, 100)
    shrunk = CliRunner().invoke(sim, ["--from-seed", str(found.seed), "--plant", plant, "--shrink"]).output
    words = shlex.split(shrunk.split("replay: tasksprint sim ")[1].splitlines()[0])
    assert 0 < len(words[-1].split(",")) < len(found.faults)
    again = CliRunner().invoke(sim, words)
    assert again.exit_code != 0
    assert again.output.splitlines()[0] == shrunk.splitlines()[0], "the replay should have the same trace hash"
    assert CliRunner().invoke(sim, [*words[:-1], ""]).exit_code == 0
