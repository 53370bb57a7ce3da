"""After `rm`, no client and no new backup has anything of a job, except what another job has used too."""

import os
from pathlib import Path

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.waiting import wait_until

from tasksprint.submitter.large_uploads import KEPT_BYTES

pytestmark = pytest.mark.integration

PROGRAM = """
from tasksprint import Node, Scheduler, task

class Job(Scheduler):  # mark-of-program
    def init(self, args):
        self.start_task("read", args, labels=["client-1"])

    def task_done(self, task, values):
        self.finish()

class Work(Node):
    @task
    def read(self, path, word):
        print("mark-of-" + word, len(open(path).read()))
        return {}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("cluster"), hidden=[tmp_path_factory.getbasetemp()]) as it:
        if not it.isolation.hides_files:
            pytest.skip("hiding files from the clients needs mount namespaces")
        yield it


def marks(*paths, among=("program", "input", "first", "second", "upload", "variable")):
    """Return which kinds of the jobs' data are in these files and directories."""
    found = set()
    for path in [*paths, *(Path(where, name) for top in paths for where, _, names in os.walk(top) for name in names)]:
        try:
            data = path.read_bytes()
        except OSError:  # It is a directory, or has just been deleted.
            continue
        found |= {kind for kind in among if f"mark-of-{kind}".encode() in data}
    return found


@pytest.mark.slow
def test_the_clients_delete_a_removed_job_even_if_they_were_down(cluster, tmp_path):
    busy, idle = (cluster.folder / name / "data" for name in cluster.clients)
    (tmp_path / "job.py").write_text(PROGRAM)
    (tmp_path / "input").write_text("mark-of-input")
    for word in ("first", "second"):
        options = "--name", word, "--env", "KEY=mark-of-variable", *cluster_options(cluster)
        cluster.run("submit", str(tmp_path / "job.py"), f"path={tmp_path}/input", f"word={word}", *options)
    assert (marks(busy), marks(idle)) == ({"program", "input", "first", "second"}, {"input"})

    cluster.run("rm", "first", *cluster_options(cluster))
    wait_until(lambda: "first" not in marks(busy), "the log is still there")
    assert (marks(busy), marks(idle)) == ({"program", "input", "second"}, {"input"})

    cluster.kill("client-1")
    cluster.run("rm", "second", *cluster_options(cluster))
    cluster.run("backup", str(tmp_path / "backup"), *cluster_options(cluster))
    assert not marks(tmp_path / "backup")
    wait_until(lambda: not marks(idle), "a client that ran no task still has the input")
    wait_until(lambda: not marks(*(cluster.folder / "coordinator-1/data/jobs").iterdir()), "it is still archived")

    cluster.kill("coordinator-1")
    cluster.heal()
    wait_until(lambda: not marks(busy), lambda: marks(busy))
    wait_until(lambda: not [*(busy / "logs").iterdir(), *(idle / "logs").iterdir()], "a log is still there")


def test_an_upload_is_deleted_with_the_last_job_that_has_used_it(cluster):
    folders, data = [cluster.folder / name / "data" for name in cluster.clients], b"mark-of-upload" + bytes(KEPT_BYTES)
    before = {job.id for job in cluster.api.jobs()}
    for _ in range(2):
        with cluster.executor() as executor:
            assert executor.submit(len, executor.put(data)).result() == len(data)
    first, second = (cluster.api.job(job.id) for job in cluster.api.jobs() if job.id not in before)
    first.remove()
    wait_until(lambda: not any((folder / "logs" / first.id).exists() for folder in folders), "its log is still there")
    assert marks(*(folder / "cache" for folder in folders)) == {"upload"}
    second.remove()
    wait_until(lambda: "upload" not in marks(*folders), "the upload is still there")


def cluster_options(cluster):
    return "--secret-file", str(cluster.isolation.secret_file)
