import pytest
from tests.cluster.isolated import isolated_cluster
from tests.differential.comparison import differences, generate

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("differential")) as cluster:
        yield cluster


@pytest.mark.slow  # The simulator compares generated programs with plain Python too.
@pytest.mark.parametrize("seed", [1, 2])
def test_a_generated_program_has_the_outcomes_of_a_process_pool(cluster, tmp_path, seed):
    assert differences(generate(seed, 20, is_large=False), tmp_path, cluster) == []
