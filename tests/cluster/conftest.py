"""Clusters that several modules use."""

import pytest
from tests.cluster.token_cluster import TokenCluster


@pytest.fixture(scope="module")
def listed_cluster(tmp_path_factory):
    """Three coordinators with a fixed list of peers, and the client "first" with two slots."""
    with TokenCluster(tmp_path_factory.mktemp("listed"), peers=3) as cluster:
        cluster.environment["TASKSPRINT_LOG_LEVEL"] = "warning"
        cluster.work = cluster.folder / "work"
        cluster.work.mkdir()
        for number in (1, 2, 3):
            cluster.launch(f"coordinator-{number}", "coordinator", "--id", str(number), "--peers", cluster.peers)
        for name in cluster.processes:
            cluster.ready(name)
        cluster.start("first", "client", "--data-dir", "../first", "--slots", "2")
        yield cluster
