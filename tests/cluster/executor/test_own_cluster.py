"""An Executor on a `Cluster` that its script has started, as with `Cluster.slurm`, and on one that it has not."""

import base64
import linecache
import os
import re
import secrets
from pathlib import Path

import pytest
from tests.waiting import wait_until

from tasksprint import Cluster, Executor, Pool
from tasksprint.dashboard import timeline
from tasksprint.legacy.worker.files_0_6 import working_directory
from tasksprint.pickling import notices
from tasksprint.trees.survey import Survey

SIZE = "fifty-five thousand"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("STUDY_SIZE", SIZE)
        patch.setenv("SLURM_ARRAY_TASK_ID", "4")
        patch.setenv("OMP_NUM_THREADS", "1")  # The client sets the same value.
        started = Cluster.local(slots=1, folder=tmp_path_factory.mktemp("cluster"))
    with started:
        yield started


def as_long_running(cluster):
    return {"address": cluster.address, "cluster": cluster.name, "secret_file": cluster.secret_file}


@pytest.mark.slow
def test_calls_run_in_the_directory_of_the_script(cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("given").write_text("42")
    with Executor(cluster) as ex:
        assert list(ex.map(lambda name: Path(name).write_text(Path("given").read_text()), "ab")) == [2, 2]
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == dict.fromkeys(["given", "a", "b"], "42")


@pytest.mark.parametrize("name", ["other", "missing"])
def test_another_directory_under_the_same_path_is_not_entered(tmp_path, monkeypatch, name):
    (tmp_path / "other").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(notices, "warn", (warned := []).append)
    working_directory.enter_shared(str(tmp_path / name), tmp_path.stat().st_ino)
    assert (Path.cwd(), len(warned)) == (tmp_path.resolve(), 1)


@pytest.mark.parametrize("is_own", [False, True])
def test_machines_that_share_the_directory_work_in_place(cluster, tmp_path, monkeypatch, is_own):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Survey, "walk", None)
    Path(".hidden").write_text("1")
    with Executor(cluster) if is_own else Executor(**as_long_running(cluster)) as ex:
        assert ex.submit(os.stat, ".hidden").result().st_ino == os.stat(".hidden").st_ino
        ex.submit(Path("result.csv").touch).result()
    assert sorted(os.listdir()) == [".hidden", "result.csv"]


@pytest.mark.slow
@pytest.mark.parametrize("length", [None, 0, 30])
def test_calls_get_the_variables_of_the_script_without_the_log(cluster, monkeypatch, length):
    names, later = ["STUDY_SIZE", "ADDED", "SLURM_ARRAY_TASK_ID"], secrets.token_hex(15)
    values = [SIZE if length is None else later[:length], later, "4"]
    with Executor(cluster) as ex:
        for name, value in zip(names, values, strict=True):
            if value:
                monkeypatch.setenv(name, value)
        assert ex.submit(lambda: [len(os.getenv(it, "")) for it in names]).result() == list(map(len, values))
    logged = [path.read_bytes() for path in cluster.secret_file.parent.glob("coordinator*/**/*") if path.is_file()]
    # The log has pickles in base 64, whose text depends on the position of a value.
    forms = [SIZE.encode(), later.encode(), *(base64.b64encode(later[at : at + 24].encode()) for at in range(3))]
    assert logged and not any(form in each for form in forms for each in logged)


def test_a_later_variable_replaces_neither_that_of_the_machine_nor_that_of_the_executor(cluster, monkeypatch):
    names = ["OMP_NUM_THREADS", "SLURM_ARRAY_TASK_ID"]
    for name in names:
        monkeypatch.setenv(name, "7")
    with Executor(cluster, environment={"SLURM_ARRAY_TASK_ID": "4"}) as ex:
        assert list(ex.map(os.getenv, names)) == ["1", "4"]


@pytest.mark.slow
def test_calls_that_crash_alike_cause_one_warning_at_the_line_of_the_executor(cluster, tmp_path, caplog):
    def crash_once(number):
        if number % 100 == 0 and not (marker := tmp_path / str(number)).exists():
            marker.touch()
            os._exit(3)

    with Executor(cluster) as ex:
        list(ex.options(retries=1).map(crash_once, range(101)))
    (record,) = caplog.records
    assert re.fullmatch(r"call 1 \(.*crash_once\).* because a try has failed: .* code 3", record.getMessage())
    assert linecache.getline(record.pathname, record.lineno).strip() == "with Executor(cluster) as ex:"


def test_a_cluster_is_not_the_number_of_processes(cluster):
    with pytest.raises(TypeError, match=r"write Pool\(address=cluster\)"):
        Pool(cluster)


@pytest.mark.slow
def test_a_pool_makes_enough_chunks_for_the_machines_that_may_come(cluster):
    def chunks(pool):
        """Count the copies of the function, since the items of a chunk share one."""
        return pool.map(lambda _, seen=[]: seen.append(0) or len(seen), range(100)).count(1)

    with Pool(address=cluster) as own, Pool(**as_long_running(cluster)) as fixed, Pool(2, address=cluster) as limited:
        assert (chunks(own), chunks(fixed), chunks(limited)) == (100, 4, 8)


def test_an_ended_job_still_shows_its_failed_calls(cluster):
    with Executor(cluster) as ex:
        assert ex.submit(int, "x").exception() and ex.submit(int, "1").result()
    job = cluster.jobs()[-1]
    assert job.tasks_failed == 1
    assert re.search(r"1 of 2 calls failed \(call 1 \(int\) raised ValueError", cluster.job(job.id).why())


@pytest.mark.slow
def test_a_timeline_says_that_a_client_has_left():
    with Cluster.local(clients=2, slots=1) as cluster, Executor(cluster) as ex:
        ex.submit(int).result()
        (job,) = cluster.jobs()

        def gaps():
            return cluster._call(lambda connection: timeline.of_cluster(connection, job.id)).gaps

        assert gaps() == []
        cluster.drain(cluster.clients()[0].id)
        wait_until(lambda: gaps() == ["1 client left the cluster, so calls may be missing"], "the client has left")
