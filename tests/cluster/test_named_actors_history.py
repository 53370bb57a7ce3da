"""Tests that a named Executor keeps the outcomes of its calls for later scripts, but not those of its actors' steps."""

import pytest
from tests.cluster.harness import wait_until
from tests.cluster.isolated import isolated_cluster

from tasksprint.submitter.caller_job import CallerJob

pytestmark = pytest.mark.cluster


def test_a_later_script_gets_the_calls_but_not_the_steps_of_an_earlier_one(tmp_path, monkeypatch):
    with isolated_cluster(tmp_path, clients=1, slots=2) as cluster:
        with cluster.executor(name="shop") as executor:
            executor.submit(abs, -1).result()
            orders = executor.named_actor("orders", list)
            for number in range(200):
                orders.append(number).result()
                if number == 100:
                    executor.submit(abs, -2).result()

        names, ends = [], CallerJob.ends

        async def recording(self, **options):
            found = await ends(self, **options)
            names.extend(end.name for end in found)
            return found

        monkeypatch.setattr(CallerJob, "ends", recording)
        with cluster.executor(name="shop") as executor:
            assert [future.result() for future in executor.futures()] == [1, 2]
            assert len(names) < 10
            assert executor.get_actor("orders").copy().result() == list(range(200))
            assert len(executor.futures()) == 2


def test_the_large_arguments_of_an_actor_are_released_once_it_is_saved(tmp_path):
    class Sizes:
        total = 0

        def add(self, data):
            self.total += len(data)

    def stored_bytes():
        return sum(
            path.stat().st_size for path in tmp_path.glob("isolated-*/client-1/data/jobs/**/*") if path.is_file()
        )

    with isolated_cluster(tmp_path, clients=1) as cluster, cluster.executor(name="sizes") as executor:
        sizes = executor.named_actor("sizes", Sizes)
        for _ in range(5):
            sizes.add(bytes(4 << 20)).result()
        executor.save(sizes).result()
        wait_until(lambda: stored_bytes() < 4 << 20, "the arguments were not released")
