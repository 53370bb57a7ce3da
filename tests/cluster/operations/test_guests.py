"""On machines without bubblewrap, only the cluster's owner runs programs, unless `--sandbox none` is given."""

import shutil

import pytest
from tests.cli.by_hand import done_here
from tests.cluster.running import script
from tests.cluster.token_cluster import TokenCluster

from tasksprint.wire import token as tokens

pytestmark = pytest.mark.integration


@pytest.mark.slow
def test_the_printed_login_works_and_another_submitter_is_refused(tmp_path):
    (tmp_path / "text").write_text("b a b\n")

    def count_words(user, token):
        environment = {"TASKSPRINT_HOME": str(tmp_path / user)}
        assert done_here("login", token, folder=tmp_path, environment=environment).returncode == 0
        done = done_here(
            "submit", "wordcount", "text", "--output", user + "-out", folder=tmp_path, environment=environment
        )
        return done.stdout + done.stderr

    with TokenCluster(tmp_path) as cluster:
        cluster.environment |= {"PATH": str(tmp_path), "TASKSPRINT_SANDBOX": ""}
        cluster.coordinator("a")
        _, owners = (cluster.processes["a"].stdout.readline().split()[-1] for _ in range(2))
        cluster.start("client", "client", "--slots", "1", "--listen", "127.0.0.1:0")
        bobs = cluster.command("token", "--role", "submitter", "--user", "bob").strip()
        assert "3 words" in count_words("owner", owners)
        assert "bob cannot run a job here: the clients of this cluster have no working" in count_words("bob", bobs)
        cluster.start("other", "client", "--data-dir", "other", "--listen", "127.0.0.1:0", "--sandbox", "none")
        assert "the coordinators of this cluster have no working sandbox" in count_words("bob", bobs)
        assert not any("warning" in cluster.log(name).read_text().lower() for name in ("a", "client"))
        cluster.start("a", "coordinator", "--data-dir", "a", "--sandbox", "none")
        assert "3 words" in count_words("bob", bobs)
        assert "is revoked" in cluster.run("token", "revoke", tokens.read(owners).claims.id).stderr


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("bwrap"), reason="needs bubblewrap")
def test_each_worker_that_replaces_another_in_a_sandbox_has_a_new_process_id(tmp_path):
    text = """
        import os, tasksprint
        with tasksprint.Pool(1, maxtasksperchild=1, address="login") as pool:
            print(len(set(pool.starmap(os.getpid, [()] * 4, chunksize=1))))
    """
    with TokenCluster(tmp_path) as cluster:
        cluster.environment["TASKSPRINT_SANDBOX"] = ""
        cluster.coordinator("a")
        cluster.start("client", "client", "--slots", "1", "--listen", "127.0.0.1:0")
        (tmp_path / "project").mkdir()
        assert (
            script(tmp_path / "project", text, TASKSPRINT_HOME=cluster.environment["TASKSPRINT_HOME"]).stdout == "4\n"
        )
