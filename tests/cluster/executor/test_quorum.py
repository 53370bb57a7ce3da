"""Calls with `replicas`, `quorum` and `side_effects`, on a cluster of three clients."""

import asyncio
import os
import time

import pytest
from tests.cluster.harness import running_cluster, shared_cluster
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import Executor
from tasksprint.worker import current_call


@pytest.fixture(scope="module")
def with_executor(tmp_path_factory):
    def run(use):
        def connect(cluster):
            secret = cluster.folder / "secret"
            executor = Executor(cluster.coordinators[0], cluster=cluster.identity.cluster, secret_file=secret)
            try:
                use(executor)
            finally:
                executor.end()

        on_cluster(lambda harness: asyncio.to_thread(connect, harness.cluster))

    with shared_cluster(
        lambda folder: running_cluster(folder, clients=3, slots=1), tmp_path_factory.mktemp("quorum")
    ) as on_cluster:
        yield run


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, 1_000_000], ids=["in the log", "in a file"])
def test_a_quorum_outvotes_the_client_that_answers_first(with_executor, size):
    def wrong_on_one_client(delay_s):
        if "client-3" in str(current_call.current.task.job_folder):
            return b"x" * size
        time.sleep(delay_s)
        return b"a" * size

    def use(executor):
        # Without a quorum, the first result counts. This also starts the worker process of client 3.
        assert executor.options(replicas=3).submit(wrong_on_one_client, 60).result(TIMEOUT_S) == b"x" * size
        voting = executor.options(replicas=3, quorum=2)
        assert voting.submit(wrong_on_one_client, 0.5).result(TIMEOUT_S) == b"a" * size

    with_executor(use)


def test_a_quorum_agrees_on_an_exception(with_executor):
    def use(executor):
        with pytest.raises(ZeroDivisionError):
            executor.options(replicas=2, quorum=2).submit(divmod, 1, 0).result(TIMEOUT_S)

    with_executor(use)


def test_replicas_and_side_effects_return_the_result(with_executor):
    def use(executor):
        assert list(executor.options(replicas=3).map(abs, [-1, -2])) == [1, 2]
        assert list(executor.options(side_effects=True).map(abs, [-1, -2])) == [1, 2]

    with_executor(use)


def test_a_local_executor_refuses_a_quorum():
    with Executor(1) as executor, pytest.raises(ValueError, match="needs that many machines"):
        executor.options(replicas=2, quorum=2)


@pytest.mark.slow
def test_a_result_cached_without_a_quorum_does_not_satisfy_a_quorum(with_executor, tmp_path):
    def read(path):
        return path.read_text()

    def use(executor):
        path = tmp_path / "answer"
        path.write_text("unverified")
        assert executor.options(cache="v").submit(read, path).result(TIMEOUT_S) == "unverified"
        path.write_text("verified")
        voting = executor.options(cache="v", replicas=2, quorum=2)
        assert voting.submit(read, path).result(TIMEOUT_S) == "verified"
        assert executor.options(cache="v").submit(read, path).result(TIMEOUT_S) == "unverified"

    with_executor(use)


def test_a_disagreement_causes_a_warning(with_executor, caplog):
    def use(executor):
        executor.options(replicas=2, quorum=2).submit(os.getpid)
        wait_until(lambda: "cannot reach its quorum: the clients disagree, with 3 different results" in caplog.text)

    with_executor(use)
