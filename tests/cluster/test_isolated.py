"""Tests that the clients of the isolated cluster share no files. Other tests rely on this."""

import os
import tempfile
from pathlib import Path

import pytest
from tests.cluster.isolated import isolated_cluster

from tasksprint import limits


@pytest.mark.slow
def test_clients_share_only_one_directory(tmp_path, monkeypatch):
    def directories():
        return [str(Path.home()), tempfile.gettempdir()]

    monkeypatch.setenv("ONLY_THE_CALLER", "1")
    (tmp_path / "script.py").touch()
    with isolated_cluster(tmp_path) as cluster, cluster.executor(files=[]) as executor:
        monkeypatch.delenv("ONLY_THE_CALLER")  # The Executor would send it with the calls.
        first, second = (executor.options(labels=[name]) for name in cluster.clients)
        of_first, of_second = first.submit(directories).result(), second.submit(directories).result()
        assert len({*directories(), *of_first, *of_second}) == 6
        assert first.submit(os.getenv, "ONLY_THE_CALLER").result() is None

        first.submit(Path.write_text, cluster.shared / "note", "hello").result()
        assert second.submit(Path.read_text, cluster.shared / "note").result() == "hello"

        if cluster.isolation.hides_files:
            for path in (tmp_path / "script.py", __file__, *of_first):
                assert os.path.exists(path)
                looked = second.submit(os.path.exists, path)  # It raises if the script can tell the difference.
                assert "does not have" in str(looked.exception()) or not looked.result(), path


def test_a_cluster_without_faults_has_the_longest_timeouts(tmp_path):
    with isolated_cluster(tmp_path, clients=0) as cluster:
        status = cluster.status()
    assert status["client_timeout_ms"] == limits.CLIENT_TIMEOUT_MAX_MS
    assert status["coordinator"]["election_ms"] == limits.ELECTION_MAX_MS
