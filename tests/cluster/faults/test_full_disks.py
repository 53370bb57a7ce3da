"""Tests that a client's full disk never becomes an outcome. One of two clients keeps its jobs on a disk of 16 MB."""

import errno
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from textwrap import dedent

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.waiting import TIMEOUT_S, wait_until

import tasksprint
from tasksprint import CallFailed

pytestmark = pytest.mark.faults
LARGE = 17_000_000
slow = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("full")) as cluster:
        mount_small_disk(cluster)
        yield cluster


@pytest.fixture(autouse=True)
def _own_directory(tmp_path, monkeypatch):
    """The files that calls write come back to the script's directory."""
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def first_on_small(cluster):
    """Yield an Executor, and a function that frees the healthy client once the small disk has failed a task."""
    log, gate = cluster.log("coordinator-1"), cluster.shared / os.urandom(4).hex()

    def hold():
        gate.touch()
        while gate.exists():
            time.sleep(0.02)

    def release():
        wait_until(lambda: log.read_text().count("gets no task") > before, "the small disk failed no task")
        gate.unlink()

    with cluster.executor() as executor:
        executor.options(labels=["client-1"]).submit(int).result(TIMEOUT_S)
        holder = executor.options(labels=["client-2"])
        holder.submit(hold), holder.submit(int)
        wait_until(gate.exists, "the healthy client is not busy")
        before = log.read_text().count("gets no task")
        try:
            yield executor, release
        finally:
            gate.unlink(missing_ok=True)


def small_disk(cluster):
    return Path(f"/proc/{cluster.clients['client-1'].pid}/root{cluster.folder}/client-1/data/jobs")


def mount_small_disk(cluster):
    if not cluster.isolation.hides_files:
        pytest.skip("this test needs mount namespaces")
    mount = ["mount", "-n", "-t", "tmpfs", "-o", "size=16M", "small", str(cluster.folder / "client-1/data/jobs")]
    small_disk(cluster).mkdir(exist_ok=True)
    as_user = ["--user", "--preserve-credentials", "--keep-caps"] if os.geteuid() else []
    if subprocess.call(["nsenter", "--target", str(cluster.clients["client-1"].pid), "--mount", *as_user, *mount]):
        pytest.skip("this user may not mount a file system here")


def small_files(cluster):
    command = ["find", small_disk(cluster), "-type", "f", "-size", "+4M"]
    return subprocess.run(command, capture_output=True, check=False).stdout.split()


@pytest.mark.parametrize("side_effects", [False, pytest.param(True, marks=slow)])
def test_a_result_that_does_not_fit_is_computed_elsewhere(cluster, first_on_small, side_effects):
    executor, release = first_on_small
    future = executor.options(side_effects=side_effects).submit(bytes, LARGE)
    release()
    assert future.result(TIMEOUT_S) == bytes(LARGE)
    wait_until(lambda: not small_files(cluster), "the partial result was not removed")


def test_an_error_about_the_users_own_path_is_the_outcome(cluster):
    def refuses():
        raise OSError(errno.ENOSPC, "full", "/data/mine")

    with cluster.executor() as executor:
        named, unnamed = executor.submit(refuses), executor.submit(Path("/dev/full").write_text, "x")
        assert type(named.exception(TIMEOUT_S)) is OSError and named.exception().filename == "/data/mine"
        assert type(unnamed.exception(TIMEOUT_S)) is OSError and unnamed.exception().errno == errno.ENOSPC


@slow
def test_a_call_that_fills_its_working_directory_runs_elsewhere(first_on_small):
    executor, release = first_on_small

    def fills():
        Path("scratch").write_bytes(bytes(LARGE))
        return "written"

    future = executor.submit(fills)
    release()
    assert future.result(TIMEOUT_S) == "written"


@slow
def test_a_checkpoint_that_does_not_fit_is_skipped(cluster):
    wait_until(lambda: not small_files(cluster), "earlier jobs have left files")
    with cluster.executor() as executor:
        future = executor.options(labels=["client-1"]).submit(lambda: tasksprint.checkpoint(bytes(LARGE)) or "done")
        assert future.result(TIMEOUT_S) == "done"
        assert not small_files(cluster)


@slow
def test_the_items_of_a_map_are_computed_elsewhere(cluster):
    sizes = [LARGE if number % 500 == 499 else 5_000 for number in range(2_000)]
    with cluster.executor() as executor:
        assert list(map(len, executor.map(bytes, sizes, timeout=TIMEOUT_S))) == sizes


@slow
def test_files_that_cannot_be_unpacked_fail_no_call(cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("zeros").write_bytes(bytes(LARGE))
    with cluster.executor(files=["zeros"]) as executor:
        futures = [executor.submit(os.path.getsize, "zeros") for _ in range(8)]
        assert [each.result(TIMEOUT_S) for each in futures] == [LARGE] * 8


@slow
def test_actors_move_when_their_results_and_states_do_not_fit(cluster):
    class Growing:
        def __init__(self):
            self.data = b""

        def grow(self):
            self.data += bytes(LARGE)
            return self.data

    with cluster.executor() as executor:
        actors = [executor.options(cores=0).actor(Growing) for _ in range(2)]
        for size in (LARGE, 2 * LARGE):
            assert [len(actor.grow().result(TIMEOUT_S)) for actor in actors] == [size] * 2


@slow
def test_jobs_and_commands_finish_on_the_other_client(cluster, tmp_path):
    (tmp_path / "job.py").write_text(
        dedent(f"""
        from tasksprint import File, Node, Scheduler, task

        class Many(Scheduler):
            def init(self, args):
                self.left = 6
                for _ in range(6):
                    self.start_task("write", {{}}, retries=0)

            def task_done(self, task, values):
                self.left -= 1
                if not self.left:
                    self.finish("written")

        class Writing(Node):
            @task
            def write(self):
                (self.folder / "out").write_bytes(bytes({LARGE}))
                return {{"out": File("out")}}
    """)
    )

    def command(name, *words):
        line = [sys.executable, "-m", "tasksprint", name, "--coordinators", cluster.address, *words]
        environment = os.environ | cluster.variables
        return subprocess.check_output(line, cwd=tmp_path, env=environment, timeout=TIMEOUT_S)

    assert command("submit", "job.py").strip() == b'"written"'
    assert command("map", "head -c {} /dev/zero", ":::", *[str(LARGE)] * 4) == bytes(4 * LARGE)
    (cluster.shared / "text").write_text("a\n" * 2)
    with cluster.executor() as executor:
        pairs = executor.mapreduce(
            [cluster.shared / "text"],
            map=lambda line: [(line, os.urandom(LARGE))],
            reduce=lambda key, values: [(key, sum(map(len, values)))],
        )
    assert pairs == [("a", 2 * LARGE)]


@slow
def test_a_result_that_fits_nowhere_names_the_directory_and_breaks_no_later_call(cluster):
    wait_until(lambda: shutil.disk_usage(small_disk(cluster)).free > 8_000_000, "earlier jobs have left files")
    with cluster.executor() as executor:
        small = executor.options(labels=["client-1"])
        error = small.submit(bytes, LARGE).exception(TIMEOUT_S)
        assert isinstance(error, CallFailed) and isinstance(error, OSError) and error.errno == errno.ENOSPC
        assert str(cluster.folder / "client-1/data") in str(error) and "--data-dir" in str(error)
        assert small.submit(bytes, 500_000).result(TIMEOUT_S) == bytes(500_000)


def test_a_call_that_fills_the_only_disk_gets_a_note_with_the_directory(cluster):
    with cluster.executor() as executor:
        fill = lambda: Path("scratch").write_bytes(bytes(LARGE))  # noqa: E731
        error = executor.options(labels=["client-1"]).submit(fill).exception(TIMEOUT_S)
        assert error.errno == errno.ENOSPC
        assert str(cluster.folder / "client-1/data") in "".join(getattr(error, "__notes__", [str(error)]))


@slow
def test_a_directory_that_fits_nowhere_names_the_disk(tmp_path):
    with isolated_cluster(tmp_path, clients=1) as cluster:
        mount_small_disk(cluster)
        Path("data").write_bytes(os.urandom(LARGE))
        with cluster.executor(files=["data"]) as executor:
            error = executor.submit(int).exception(2 * TIMEOUT_S)
    assert isinstance(error, OSError) and str(cluster.folder / "client-1/data") in str(error)
