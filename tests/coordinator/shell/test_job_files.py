"""Job files never block the event loop. A hanging file system, imitated by an unread pipe, only loses log lines."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from tasksprint.coordinator.core.effects import KeepJob
from tasksprint.coordinator.shell.job_files import JobFiles
from tasksprint.limits import JOB_LOG_BYTES
from tasksprint.storage.programs import pack_program

LIMIT_S = 20
Scenario = Callable[[JobFiles], Awaitable[None]]


def run_scenario(folder: Path, scenario: Scenario, **options: int) -> None:
    async def run() -> None:
        files = JobFiles(folder, **options)
        try:
            async with asyncio.timeout(LIMIT_S):
                await scenario(files)
        finally:
            files.close()

    asyncio.run(run())


async def unpacked(files: JobFiles, job_id: str, program: bytes | None = None) -> str:
    done = asyncio.get_running_loop().create_future()
    files.unpack(job_id, program, done.set_result)
    return str(await done)


async def log_of(files: JobFiles, job_id: str, offset: int = 0) -> bytes:
    done = asyncio.get_running_loop().create_future()
    files.read_log(job_id, offset, done.set_result)
    return bytes(await done)


def test_reading_a_log_includes_all_earlier_appends(tmp_path: Path) -> None:
    async def scenario(files: JobFiles) -> None:
        assert await log_of(files, "job") == b""
        files.log("job", "lost: the job has no folder yet\n")
        assert await unpacked(files, "job") == ""
        for number in range(3):
            files.log("job", f"{number}\n")
        assert await log_of(files, "job") == b"0\n1\n2\n"
        assert await log_of(files, "job", 4) == b"2\n"

    run_scenario(tmp_path, scenario)


def test_a_program_is_unpacked_and_removed(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text("print()")
    program = pack_program(tmp_path, ["mine.py"])

    async def scenario(files: JobFiles) -> None:
        assert await unpacked(files, "job", program) == ""
        assert (files.program_folder("job") / "mine.py").read_text() == "print()"
        assert (await unpacked(files, "other", b"no program")).startswith("cannot unpack the job's program files: ")
        files.log("job", "stays\n")
        files.remove_program("job")
        assert await log_of(files, "job") == b"stays\n"
        assert not files.program_folder("job").exists()

    run_scenario(tmp_path / "jobs", scenario)


def test_a_hanging_file_system_blocks_only_file_operations(tmp_path: Path) -> None:
    (tmp_path / "slow").mkdir()
    pipe = tmp_path / "slow" / "scheduler.log"
    os.mkfifo(pipe)

    async def scenario(files: JobFiles) -> None:
        files.log("slow", "one\n")  # Opening the pipe blocks until it has a reader.
        waiting = asyncio.ensure_future(unpacked(files, "job"))
        for _ in range(1_000):
            await asyncio.sleep(0)  # The event loop keeps running.
        assert not waiting.done() and not (tmp_path / "job").exists(), "the worker thread must be blocked"
        reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
        try:
            assert await waiting == ""
            assert os.read(reader, 100) == b"one\n"
        finally:
            os.close(reader)

    run_scenario(tmp_path, scenario)


def test_the_backlog_for_a_slow_disk_is_bounded(tmp_path: Path) -> None:
    (tmp_path / "slow").mkdir()
    pipe = tmp_path / "slow" / "scheduler.log"
    os.mkfifo(pipe)

    async def scenario(files: JobFiles) -> None:
        files.log("slow", "a" * 60)
        files.log("other", "b" * 60)  # This exceeds the backlog limit and is dropped.
        reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
        assert await unpacked(files, "other") == ""
        os.close(reader)
        files.log("other", "after\n")
        log = await log_of(files, "other")
        assert log.endswith(b"after\n") and b"lines are missing" in log and b"b" * 60 not in log

    run_scenario(tmp_path, scenario, waiting_bytes=100)


def test_the_size_of_a_log_is_limited(tmp_path: Path) -> None:
    async def scenario(files: JobFiles) -> None:
        assert await unpacked(files, "job") == ""
        for _ in range(3):
            files.log("job", "x" * JOB_LOG_BYTES)
            await log_of(files, "job")
        assert (tmp_path / "job" / "scheduler.log").stat().st_size <= 2 * JOB_LOG_BYTES

    run_scenario(tmp_path, scenario)


@pytest.mark.parametrize("gone", [True, False])
def test_no_callback_runs_after_close(gone: bool, tmp_path: Path) -> None:
    called: list[str] = []

    async def scenario(files: JobFiles) -> None:
        files.unpack("job", None, called.append)
        if gone:
            files.close()
        await asyncio.to_thread(files._thread.shutdown)
        for _ in range(5):  # The result passes through two futures, each of which may take an iteration of the loop.
            await asyncio.sleep(0)

    run_scenario(tmp_path, scenario)
    assert (tmp_path / "job" / "program").is_dir()
    assert called == ([] if gone else [""])


def test_an_ended_job_is_archived_with_its_record_and_its_log(tmp_path: Path) -> None:
    async def scenario(files: JobFiles) -> None:
        loop = asyncio.get_running_loop()
        assert await unpacked(files, "job") == ""
        files.log("job", "a line\n")
        usage, record, unknown = loop.create_future(), loop.create_future(), loop.create_future()
        files.keep(KeepJob("job", 3, b"record"), usage.set_result)
        files.ended("job", record.set_result)
        files.ended("other", unknown.set_result)
        assert (await usage)["jobs"] == 1
        assert (await record, await unknown) == (b"record", None)
        assert not (tmp_path / "job").exists()
        assert await log_of(files, "job", 2) == b"line\n"

    run_scenario(tmp_path, scenario)
