"""Tests of which clients get copies of a job's input files."""

import asyncio
import contextlib
import json
import subprocess
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest
from tests.waiting import TIMEOUT_S

from tasksprint import File
from tasksprint.apps.files.copies import MANIFEST
from tasksprint.apps.files.layout import KEPT, kept_for
from tasksprint.apps.files.node import Files
from tasksprint.basics.names import NO_SANDBOX
from tasksprint.data.inputs.listing import grouped, listed
from tasksprint.programs.child import expanded
from tasksprint.submitter import client_list, input_files
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.input_files import SubmittedFiles
from tasksprint.view.operations import StartTask


class FakeCluster:
    """A fake `CallerJob` and `ClusterConnection`. Clients are directories, where real tasks run synchronously."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.clients: list[str] = []
        self.blind: set[str] = set()  # The clients that cannot see the submitter's files.
        self.failing: set[str] = set()
        self.silent: set[str] = set()  # The clients that never answer.
        self.done: list[tuple[str, str]] = []
        self.next_task = 1
        self._data: dict[int, Path] = {}
        self._ends: asyncio.Queue[End]
        self._seen: asyncio.Event  # Set whenever a task has run.

    def join(self, *names: str) -> None:
        for name in names:
            (self.folder / name / "jobs" / "job" / "work").mkdir(parents=True)
            self.clients.append(name)

    async def open(self, *_: object) -> FakeCluster:
        self._ends, self._seen = asyncio.Queue(), asyncio.Event()  # Each event loop needs new ones.
        return self

    async def close(self) -> None: ...

    query = ClusterConnection.query

    async def answer(self, _: object) -> bytes:
        return json.dumps({"clients": [{"client": name, "labels": [name]} for name in self.clients]}).encode()

    async def put(self, source: Path) -> tuple[int, str]:
        self.next_task += 1
        self._data[self.next_task - 1] = copied(source, self.folder / f"data-{self.next_task}")
        return self.next_task - 1, "value"

    def start(self, call: StartTask) -> None:
        self.next_task += 1
        (client,) = call.labels
        if client in self.silent:
            return
        self.done.append((call.name, client))
        if client in self.failing:
            self._ends.put_nowait(End(call.task, "failed", {}, "error: its disk is full", 0, client))
            return
        inputs = [File(self._data[task]) for task, _ in call.prerequisites]
        args = json.loads(call.args)
        with contextlib.chdir(self.folder / client / "jobs" / "job" / "work"):
            answer = getattr(Files(), call.name)(*inputs, **args)["answer"]
        if call.name == "look" and client in self.blind:
            answer = [""] * len(answer)
        self._seen.set()
        self._ends.put_nowait(End(call.task, "done", {"answer": json.dumps(answer).encode()}, "", 0, client))

    def kill(self, task: int) -> None:
        self._ends.put_nowait(End(task, "killed", {}, "", 0, ""))

    async def ends(self) -> list[End]:
        return [await self._ends.get()]

    async def has_done(self, name: str, client: str) -> None:
        self._seen.clear()
        while (name, client) not in self.done:
            await self._seen.wait()
            self._seen.clear()

    def copies(self, client: str) -> list[str]:
        kept = self.folder / client / "jobs" / "job" / "work" / KEPT
        return sorted(path.read_text() for path in kept.rglob("*") if path.is_file() and path.name != MANIFEST)


def copied(source: Path, target: Path) -> Path:
    target.write_bytes(source.read_bytes())
    return target


Scenario = Callable[[SubmittedFiles], Coroutine[Any, Any, None]]


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    cluster = FakeCluster(tmp_path)
    monkeypatch.setattr(input_files, "CallerJob", cluster)
    monkeypatch.setattr(client_list, "REFRESH_S", 0.01)
    monkeypatch.setattr(input_files, "REPORT_TIMEOUT_S", 0.03)
    (tmp_path / "texts").mkdir()
    for name in ("a", "b"):
        (tmp_path / "texts" / name).write_text(name)
    return cluster


def run_scenario(
    cluster: FakeCluster, scenario: Scenario, meanwhile: Callable[[], Coroutine[Any, Any, None]] | None = None
) -> None:
    async def main() -> None:
        submitted = SubmittedFiles(cluster, grouped(listed(str(cluster.folder / "texts"))), "count")  # type: ignore[arg-type]
        async with asyncio.timeout(TIMEOUT_S):
            try:
                await asyncio.gather(submitted.settle(), *([meanwhile()] if meanwhile else []))
                await scenario(submitted)
            finally:
                await submitted.close()

    asyncio.run(main())


def test_nothing_is_copied_if_all_clients_see_the_files(cluster: FakeCluster) -> None:
    cluster.join("one", "two")

    async def scenario(submitted: SubmittedFiles) -> None:
        assert (submitted.copies, submitted.same_times) == (False, True)

    run_scenario(cluster, scenario)
    assert {name for name, _ in cluster.done} == {"look"}


def test_all_clients_including_new_ones_get_copies_once_if_one_cannot_see_the_files(cluster: FakeCluster) -> None:
    cluster.join("one", "two")
    cluster.blind = {"two"}

    async def scenario(submitted: SubmittedFiles) -> None:
        assert submitted.copies
        assert cluster.copies("one") == cluster.copies("two") == ["a", "b"]
        cluster.join("late")
        await cluster.has_done("keep", "late")
        assert cluster.copies("late") == ["a", "b"]

    run_scenario(cluster, scenario)
    cluster.done.clear()

    async def again(submitted: SubmittedFiles) -> None:
        assert submitted.with_check(["node"])[-2:] == [f"{KEPT}/{submitted._name}", "node"]

    run_scenario(cluster, again)
    assert "keep" not in {name for name, _ in cluster.done}


def test_a_failing_or_silent_client_does_not_block_the_others(cluster: FakeCluster) -> None:
    cluster.join("good", "full", "silent")
    cluster.blind, cluster.failing, cluster.silent = {"good"}, {"full"}, {"silent"}

    async def leave() -> None:
        await cluster.has_done("keep", "good")
        cluster.clients.remove("silent")  # Copying has no timeout, and is abandoned only when the client dies.

    async def scenario(submitted: SubmittedFiles) -> None:
        assert submitted._served == {"good"}

    run_scenario(cluster, scenario, leave)


def test_a_client_that_refuses_the_user_gets_no_copies(cluster: FakeCluster) -> None:
    cluster.join("safe", NO_SANDBOX)  # A client has its name as a label.
    cluster.blind, cluster.failing = {"safe"}, {NO_SANDBOX}

    async def scenario(submitted: SubmittedFiles) -> None:
        cluster.join("late")
        await cluster.has_done("keep", "late")

    run_scenario(cluster, scenario)
    assert [name for name, client in cluster.done if client == NO_SANDBOX] == ["look"]


def test_it_is_an_error_if_no_client_can_store_the_files(cluster: FakeCluster) -> None:
    cluster.join("one", "two")
    cluster.blind = {"one"}

    async def fill() -> None:
        await cluster.has_done("look", "two")
        cluster.failing = {"one", "two"}

    async def scenario(submitted: SubmittedFiles) -> None:
        raise AssertionError

    with pytest.raises(ClusterError, match=r"no client could take .* client one: error: its disk is full"):
        run_scenario(cluster, scenario, fill)


def test_a_listing_too_large_for_the_arguments_is_uploaded(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(input_files, "ARGS_BYTES", 10)
    cluster.join("one")
    cluster.blind, start = {"one"}, cluster.start

    def checked(call: StartTask) -> None:
        assert b"texts" not in call.args
        start(call)

    async def scenario(submitted: SubmittedFiles) -> None:
        assert cluster.copies("one") == ["a", "b"]

    monkeypatch.setattr(cluster, "start", checked)
    run_scenario(cluster, scenario)


@pytest.mark.parametrize("damage", ["Q", "", "longer", None])
def test_a_damaged_copy_is_replaced_before_a_later_job_uses_it(cluster: FakeCluster, damage: str | None) -> None:
    cluster.join("one", "two")
    cluster.blind = {"one"}

    async def scenario(submitted: SubmittedFiles) -> None:
        assert cluster.copies("one") == cluster.copies("two") == ["a", "b"]

    run_scenario(cluster, scenario)
    (copy,) = (cluster.folder / "two" / "files").rglob("a")
    copy.unlink() if damage is None else copy.write_text(damage)
    cluster.done.clear()
    run_scenario(cluster, scenario)
    assert [client for name, client in cluster.done if name == "keep"] == ["two"]


def test_no_node_starts_on_a_copy_that_was_damaged_after_the_submitters_check(cluster: FakeCluster) -> None:
    cluster.join("one", "two")
    cluster.blind = {"one"}

    def start_node(submitted: SubmittedFiles, client: str) -> bytes:
        work = cluster.folder / client / "jobs" / "job" / "work"
        # The client resolves the path of the copies like this.
        command = [word.replace(KEPT, kept_for("")) for word in expanded(submitted.with_check(["echo", "started"]))]
        return subprocess.run(command, cwd=work, capture_output=True, check=False).stdout

    async def scenario(submitted: SubmittedFiles) -> None:
        next((cluster.folder / "two" / "files").rglob("a")).write_text("Q")
        assert [start_node(submitted, client) for client in cluster.clients] == [b"started\n", b""]
        assert cluster.copies("two") == []

    run_scenario(cluster, scenario)
