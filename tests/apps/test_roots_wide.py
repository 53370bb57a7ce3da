"""Tests of node utilization in virtual time, which matters for functions that are expensive to evaluate."""

import pytest
from bench.simulated.root_nodes import Nodes, efficiency

from tasksprint.apps.roots.command import search
from tasksprint.apps.roots.problem import Problem
from tasksprint.apps.roots.search import Search

pytestmark = pytest.mark.slow

DEMO = Problem(("sin(3*x)*cos(x/2)",), (-20.0,), (20.0,))
SYSTEM = Problem(("x1**2 + x2**2 - 2", "sin(3*x1*x2) - x2**2/4"), (-2.0, -2.0), (2.0, 2.0))


@pytest.mark.parametrize(("problem", "budget"), [(DEMO, 1000), (DEMO, 3000), (SYSTEM, 1500), (SYSTEM, 4000)])
def test_two_nodes_are_at_least_90_percent_utilized(problem, budget):
    """Two nodes are then at least 1.8 times as fast as one, if evaluations dominate the cost."""
    assert efficiency(problem, {"budget": budget, "seed": 1}, 2) >= 0.9


def test_more_cells_keep_more_nodes_busy():
    assert efficiency(SYSTEM, {"budget": 40_000, "seed": 1, "width": 16}, 4) >= 0.9


def test_the_number_of_nodes_does_not_change_the_result():
    options = {"budget": 1500, "seed": 3}
    expected = search(DEMO, options)
    for count in (1, 3):
        nodes = Nodes(DEMO, options, count, overhead=5.0)
        nodes.run()
        assert nodes.search.roots == expected.roots
        assert nodes.search.curve == expected.curve


@pytest.mark.parametrize(("budget", "cells"), [(500, 2), (20_000, 4), (100_000, 8), (1_000_000, 128), (10**9, 512)])
def test_the_width_follows_the_budget(budget, cells):
    assert len(Search(SYSTEM.as_arguments(), {"budget": budget, "polish": True}).cells) == cells
