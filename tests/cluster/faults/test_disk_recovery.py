"""Tests that a coordinator with a lost or corrupt data directory recovers its state from the others."""

import asyncio
import json
import re
import shutil
from pathlib import Path
from typing import Any

import pytest
import uvloop
from tests.cluster import jobs
from tests.cluster.harness import ClusterHarness, running_cluster
from tests.cluster.token_cluster import TokenCluster
from tests.waiting import TIMEOUT_S, wait_until, wait_until_async

pytestmark = pytest.mark.faults


async def wait_for_status(harness: ClusterHarness, number: int, name: str, value: Any) -> None:
    """Wait until the status of coordinator `number` has `value` in the field `name`."""

    async def has_value() -> bool:
        return (await harness.coordinators()).get(number, {}).get(name) == value

    await wait_until_async(has_value, f"{name} of coordinator {number} did not become {value}")


def damage(folder: Path) -> None:
    """Flip one bit in the oldest journal record."""
    (path,) = folder.glob("journal-*")
    data = bytearray(path.read_bytes())
    data[4_096 + 40] ^= 1
    path.write_bytes(data)


def test_an_acknowledged_job_survives_a_lost_and_a_corrupt_data_directory(tmp_path: Path) -> None:
    async def scenario() -> None:
        spec, program = jobs.program("chain", {"chains": 1, "steps": 1, "wait_s": 0})
        async with running_cluster(tmp_path / "cluster", replicas=3, clients=0, supervise=False) as harness:
            folder = harness.cluster.folder
            await harness.leader()
            await wait_for_status(harness, 3, "waits", "")  # The other two can elect a leader while its disk is empty.
            await harness.kill("coordinator-3")
            job = await harness.start(spec, program)  # Only coordinators 1 and 2 store the job.
            await harness.kill("coordinator-1", "coordinator-2")
            shutil.rmtree(folder / "coordinator-2")
            harness.restart_members("coordinator-2", "coordinator-3")
            reason = "its disk is empty, but not that of coordinator 3"
            lost = "it is waiting for coordinator 1 to report the latest state"
            await wait_for_status(harness, 2, "waits", f"does not vote yet: {reason}; {lost}")
            harness.restart_members("coordinator-1")
            assert [row["job"] for row in await harness.status("jobs")] == [job]
            await wait_for_status(harness, 2, "waits", "")

            await harness.kill("coordinator-3")
            damage(folder / "coordinator-3")
            harness.restart_members("coordinator-3")
            await wait_for_status(harness, 3, "waits", "")
            assert list((folder / "coordinator-3" / "damaged-1").iterdir())
            await harness.kill("coordinator-1")
            assert [row["job"] for row in await harness.status("jobs")] == [job]

            harness.restart_members("coordinator-1")
            await wait_for_status(harness, 1, "waits", "")
            shutil.rmtree(folder / "coordinator-2")  # This time the coordinator is still running.
            await harness.cluster.members["coordinator-2"].stopped.wait()
            harness.restart_members("coordinator-2")
            await wait_for_status(harness, 2, "waits", "")
            assert [row["job"] for row in await harness.status("jobs")] == [job]

    uvloop.run(asyncio.wait_for(scenario(), 3 * TIMEOUT_S))


def test_an_old_copy_of_the_first_coordinator_yields_and_names_its_jobs(tmp_path: Path) -> None:
    cluster = TokenCluster(tmp_path)
    (tmp_path / "words.txt").write_text("one two two\n")

    def kill(*names: str) -> None:
        for name in names:
            cluster.processes[name].kill()
            cluster.processes.pop(name).communicate()

    def wait_for_log(name: str, text: str) -> None:
        wait_until(lambda: text in cluster.log(name).read_text(), cluster.log(name).read_text)

    try:
        token = cluster.coordinator("a")
        cluster.members()
        shutil.copytree(tmp_path / "a", tmp_path / "copy")
        cluster.coordinator("b", "--join", token)
        cluster.coordinator("c", "--join", token)
        cluster.wait_for_voters("a", "b", "c")
        cluster.start("client", "client", "--slots", "1", "--data-dir", "client")
        cluster.command("submit", "wordcount", "--detach", "--name", "before", "words.txt")
        cluster.command("fetch", "before", "--output", "first")
        kill("a", "b", "c")
        shutil.rmtree(tmp_path / "a")
        shutil.copytree(tmp_path / "copy", tmp_path / "a")
        cluster.coordinator("a")
        cluster.command("submit", "wordcount", "--detach", "--name", "meanwhile", "words.txt")
        wait_for_log("client", "if its data directory was restored on purpose")
        cluster.coordinator("b")
        cluster.coordinator("c")
        wait_for_log("a", "the lost data will be fetched")
        assert "(meanwhile)" in (tmp_path / "a" / "damaged-1" / "wrong-state").read_text()
        assert re.search(r"error .*old copy.*\(meanwhile\)", (tmp_path / "a.log").read_text())
        cluster.wait_for_voters("a", "b", "c")
        assert [row["name"] for row in json.loads(cluster.command("jobs", "--json"))] == ["before"]
        cluster.command("submit", "wordcount", "--output", "later", "words.txt")  # The client is back after this.
        cluster.command("fetch", "before", "--output", "again")
        first, again = ([path.read_text() for path in (tmp_path / name).glob("part*")] for name in ("first", "again"))
        assert first == again != []
    finally:
        cluster.close()


def test_a_client_that_keeps_running_works_for_a_single_coordinator_that_was_restored(tmp_path: Path) -> None:
    (tmp_path / "words.txt").write_text("one two two\n")
    with TokenCluster(tmp_path) as cluster:
        cluster.coordinator("a", "--client-timeout", "30")  # The client's session must outlive the restart.
        cluster.start("client", "client", "--slots", "1", "--data-dir", "client")
        cluster.kill("a")
        shutil.copytree(tmp_path / "a", tmp_path / "copy")
        cluster.coordinator("a")
        cluster.command("submit", "wordcount", "--output", "forgotten", "words.txt")
        cluster.kill("a")
        shutil.rmtree(tmp_path / "a")
        shutil.copytree(tmp_path / "copy", tmp_path / "a")
        cluster.coordinator("a")
        cluster.command("submit", "wordcount", "--output", "later", "--timeout", "20", "words.txt")
        assert "two\t2" in "".join(path.read_text() for path in (tmp_path / "later").glob("part*"))
