"""The option `limit` with real processes. The calls record when they run."""

import asyncio
import time

import pytest
from tests.cluster.harness import running_cluster, shared_cluster
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import Executor


@pytest.fixture(scope="module")
def with_executors(tmp_path_factory):
    def run(use):
        def connect(cluster):
            access = {"cluster": cluster.identity.cluster, "secret_file": cluster.folder / "secret"}
            executors = [Executor(cluster.coordinators[0], **access) for _ in range(2)]
            try:
                use(*executors)
            finally:
                for executor in executors:
                    executor.shutdown(wait=False, cancel_futures=True)

        on_cluster(lambda harness: asyncio.to_thread(connect, harness.cluster))

    with shared_cluster(
        lambda folder: running_cluster(folder, clients=2, slots=2), tmp_path_factory.mktemp("limit")
    ) as on_cluster:
        yield run


@pytest.mark.slow
def test_two_executors_share_a_limit_and_other_calls_use_the_free_slots(with_executors, tmp_path, caplog):
    def query(number):
        began = time.monotonic()
        (tmp_path / f"began-{number}").touch()
        while not (tmp_path / "go").exists():
            time.sleep(0.01)
        time.sleep(0.03)
        return began, time.monotonic()

    def use(one, two):
        caplog.set_level("INFO", "tasksprint")
        mapped = one.options(limit=("db", 2)).map(query, range(12), timeout=TIMEOUT_S)
        wait_until(lambda: len(list(tmp_path.glob("began-*"))) >= 2, "two calls run")
        futures = [two.options(limit=("db", 2)).submit(query, number) for number in range(12, 20)]
        assert [each.submit(abs, -1).result(TIMEOUT_S) for each in (one, two)] == [1, 1]
        wait_until(lambda: "waits for its limit 'db' of 2 at a time: 2 in use" in caplog.text, "the stall is reported")
        (tmp_path / "go").touch()
        spans = [*mapped, *(future.result(TIMEOUT_S) for future in futures)]
        assert max(sum(began <= at < ended for began, ended in spans) for at, _ in spans) == 2

    with_executors(use)


@pytest.mark.slow
def test_nested_calls_and_dependent_calls_need_only_one_permit(with_executors):
    def outer():
        with Executor() as inner:
            return sum(inner.map(lambda number: time.sleep(0.05) or number, range(8)))

    def use(one, _):
        single = one.options(limit=("single", 1))
        assert single.submit(abs, single.submit(outer)).result(TIMEOUT_S) == 28

    with_executors(use)
