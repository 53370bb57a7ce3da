"""An actor gives the same results as a plain object, while workers, clients and coordinators are killed."""

import pytest
from tests.cluster.actors import programs, real_programs

pytestmark = pytest.mark.faults


@pytest.fixture(scope="module")
def cluster_options():
    return {"coordinators": 3, "clients": 3}


@pytest.mark.parametrize(
    ("seed", "faults"),
    [
        (2, ["coordinator", "machine"]),
        pytest.param(3, ["client", "worker"], marks=pytest.mark.slow),  # test_failures.py has these faults too.
        *(pytest.param(seed, None, marks=pytest.mark.slow) for seed in (0, 1, 4, 5, 6, 7)),
    ],
)
def test_an_actor_gives_the_results_of_a_plain_object(cluster, seed, faults):
    counts = programs.run(seed, cluster, faults)
    assert counts["calls"] > 20


def test_callers_that_are_killed_change_an_actor_exactly_once(cluster):
    assert real_programs.run(0, cluster, ["machine"])["tickets"] > 10
