"""Tests on bench/roots_more.json: poles, jumps, tails, flat and close roots, unusual scales, and continua.

These tests search every ninth problem. `bench/roots.py --problems bench/roots_more.json` searches all of them. Problems
tagged `hard` usually need more than the tenth of their budget used here, so they must only report no false roots.
Problems tagged `weak` have known wrong results (see the example's README), so only their reference roots are checked.
"""

import json
from pathlib import Path

import numpy as np
import pytest
from tests.sampling import sampled

from tasksprint.apps.roots.command import search
from tasksprint.apps.roots.problem import Problem

ROWS = json.loads((Path(__file__).parents[2] / "bench/roots_more.json").read_text())
ANSWERS = {None: "continuum", 0: "no root"}
SEARCHED = [row for row in ROWS if "weak" not in row["tags"]][::9]


def load_problem(row):
    """Return the row's problem, and its reference roots as an array."""
    problem = Problem(tuple(row["expr"]), tuple(map(float, row["lo"])), tuple(map(float, row["hi"])))
    return problem, np.array(row["roots"] or []).reshape(-1, problem.dimensions)


def test_the_references_are_roots():
    for row in ROWS:
        problem, expected = load_problem(row)
        if len(expected):  # The tolerance is wide because a cube root amplifies rounding errors.
            assert np.abs(problem.compiled()(expected)).max() < 1e-4, row["id"]


@pytest.mark.integration
@pytest.mark.parametrize("row", sampled(SEARCHED, 4), ids=lambda row: row["id"])
def test_all_roots(row):
    problem, expected = load_problem(row)
    state = search(problem, {"budget": row["max_nfe"] // 10, "seed": 1})
    points = problem.points(np.array([root["at"] for root in state.roots]).reshape(-1, problem.dimensions))
    away = np.abs(points[:, None] - expected[None]).max(axis=2)
    if row["n_roots"] is not None:
        assert len(points) == 0 or (away.min(axis=1) < row["delta"]).all()
    if "hard" in row["tags"]:
        return
    assert state.answer() == ANSWERS.get(row["n_roots"], "roots")
    if row["n_roots"] is not None:
        assert len(points) == len(expected)
        assert len(set(away.argmin(axis=1).tolist()) if len(points) else ()) == len(expected)
