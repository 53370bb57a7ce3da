import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from tests.waiting import TIMEOUT_S

from tasksprint import limits
from tasksprint.basics.codec import DIGEST_BYTES
from tasksprint.limits import LEAF_BYTES
from tasksprint.sdk.machine_faults import is_disk_error
from tasksprint.storage import disk, result_log
from tasksprint.storage import result_store as result_store
from tasksprint.storage.result_store import ResultFileError, ResultStore, digest_file, file_in
from tasksprint.wire.results import (
    Piece,
    Result,
    pack_small,
    piece_digest,
    result_digest,
    result_key,
    split_result_key,
    unpack_small,
)


def value(content: bytes) -> Piece:
    return Piece(len(content), piece_digest(content), False, value=content)


def result(**pieces: Piece) -> Result:
    return Result(result_digest(pieces), pieces, sum(piece.size for piece in pieces.values()))


def made_file(folder: Path, task: int, attempt: int, content: bytes, name: str = "out") -> Piece:
    path = folder / "tasks" / f"{task}.{attempt}" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)
    return digest_file(path)


# --- Digests ---


@pytest.mark.parametrize("size", [0, 100, LEAF_BYTES, 3 * LEAF_BYTES, 4 * LEAF_BYTES + 100])
def test_a_file_has_the_same_digest_as_its_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    monkeypatch.setattr(result_store, "READ_BYTES", 2 * LEAF_BYTES)
    content = Random(size).randbytes(size)
    (tmp_path / "file").write_bytes(content)
    piece = digest_file(tmp_path / "file")
    assert (piece.size, piece.is_file, piece.value) == (size, True, None)
    assert piece.digest == piece_digest(content)
    assert len(piece.digest) == DIGEST_BYTES
    assert piece.read() == content


def grow(path: Path) -> None:
    with open(path, "ab") as file:
        file.write(b"more")


@pytest.mark.parametrize(
    ("change", "error"), [(Path.unlink, "it was removed"), (grow, "another process is still writing")]
)
def test_hashing_stops_if_the_file_is_removed_or_grows(
    change: Callable[[Path], None], error: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "file"
    path.write_bytes(bytes(3 * result_store.READ_BYTES))

    def hashes(data: memoryview, size: int) -> bytes:
        if path.exists():
            change(path)
        return b""

    monkeypatch.setattr(result_store.Digest, "of_leaves", staticmethod(hashes))
    with pytest.raises(OSError, match=error):
        digest_file(path)


def test_a_result_digest_depends_on_everything_except_key_order(tmp_path: Path) -> None:
    (tmp_path / "one").write_bytes(b"1")
    a, b, file = value(b"1"), value(b"2"), digest_file(tmp_path / "one")
    digests = [
        result_digest(pieces)
        for pieces in ({}, {"a": a}, {"b": a}, {"a": b}, {"a": a, "b": b}, {"a": b, "b": a}, {"a": file})
    ]
    assert len(set(digests)) == len(digests)
    assert result_digest({"b": b, "a": a}) == result_digest({"a": a, "b": b})


# --- Result files named by a node ---


def test_a_result_file_must_be_a_regular_file_inside_the_task_directory(tmp_path: Path) -> None:
    folder = tmp_path / "1.1"
    (folder / "sub").mkdir(parents=True)
    (folder / "out").write_text("x")
    (folder / "sub" / "out").write_text("x")
    (tmp_path / "outside").write_text("x")
    (folder / "link").symlink_to(tmp_path / "outside")
    (folder / "way").symlink_to(tmp_path)
    assert file_in(folder, "out") == folder / "out"
    assert file_in(folder, "sub/out") == folder / "sub" / "out"
    for name in ("", "/etc/passwd", "../outside", "sub/../../outside", "./out", "sub//out", "out/", "nul\0"):
        with pytest.raises(
            ResultFileError, match="is not a valid file name: use a path relative to the task's directory"
        ):
            file_in(folder, name)
    for name in ("link", "way/outside"):
        with pytest.raises(ResultFileError, match="contains a symbolic link"):
            file_in(folder, name)
    with pytest.raises(ResultFileError, match="'gone' is not in the task's directory .*: No such file"):
        file_in(folder, "gone")
    with pytest.raises(ResultFileError, match="'sub' is not a regular file"):
        file_in(folder, "sub")


@pytest.fixture(autouse=True)
def _in_a_loop() -> Iterator[None]:
    """Pretend that an event loop is running, which a ResultStore requires."""
    loop = asyncio.new_event_loop()
    asyncio._set_running_loop(loop)
    yield
    asyncio._set_running_loop(None)
    loop.close()


def wait_for_spills(store: ResultStore) -> None:
    """Run the event loop until all pending spills have finished."""

    async def spilled() -> None:
        while store._spilling:  # noqa: ASYNC110
            await asyncio.sleep(0)

    loop = asyncio.get_running_loop()
    asyncio._set_running_loop(None)
    loop.run_until_complete(spilled())
    asyncio._set_running_loop(loop)


def run_steps(steps: Iterator[None]) -> None:
    for _ in steps:
        pass


# --- Storing and dropping ---


def test_memory_is_counted_until_a_result_is_dropped(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 1_000_000)
    first, second = result(a=value(b"x" * 10)), result(a=value(b"y" * 20), b=value(b"z"))
    store.put("job", 1, 1, first)
    store.put("job", 2, 1, second)
    store.put("other", 1, 1, first)
    assert store.memory == 10 + 21 + 10
    store.put("job", 1, 1, first)
    assert store.memory == 41, "a result that is stored twice must be counted once"
    store.drop("job", 1, 1)
    store.drop("job", 1, 1)
    assert store.memory == 31
    run_steps(store.drop_job("job"))
    run_steps(store.drop_job("none"))
    assert store.memory == 10
    store.put("job", 1, 1, first, pack_small(first))
    assert store.memory == 10, "the store must not count small results"


def test_dropping_a_result_removes_only_its_own_task_directory(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 1_000)
    store.put("job", 7, 1, result(f=made_file(tmp_path, 7, 1, b"f", "deep/out"), v=value(b"v")))
    store.put("job", 7, 2, result(f=made_file(tmp_path, 7, 2, b"f")))
    (tmp_path / "loose").write_text("x")
    store.put("job", 8, 1, result(f=digest_file(tmp_path / "loose")))
    (tmp_path / "tasks" / "7.1" / "scratch").write_text("left by the node")
    store.drop("job", 7, 1)
    store.settle()
    assert [path.name for path in (tmp_path / "tasks").iterdir()] == ["7.2"]
    store.drop("job", 8, 1)
    store.settle()
    assert not (tmp_path / "loose").exists()
    run_steps(store.drop_job("job"))
    store.settle()
    assert list((tmp_path / "tasks").iterdir()) == []


def test_dropping_does_not_wait_for_the_file_system(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 1_000)
    busy, release = threading.Event(), threading.Event()
    # Simulate a slow file system by blocking the remover's thread.
    store.remover._thread.submit(lambda: (busy.set(), release.wait(TIMEOUT_S)))
    assert busy.wait(TIMEOUT_S)
    made = made_file(tmp_path, 7, 1, b"f")
    store.put("job", 7, 1, result(f=made))
    run_steps(store.drop_job("job"))
    assert made.path is not None and made.path.exists()
    release.set()
    store.close()
    assert not made.path.parent.exists(), "close() must finish the queued removals"


def test_the_largest_values_are_spilled_above_the_limit_and_stay_readable(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 80_000)
    results = [result(a=value(bytes([i]) * (1_000 * i)), b=value(b"small")) for i in range(1, 20)]
    for i, each in enumerate(results):
        store.put("job", i, 1, each)
        wait_for_spills(store)
        assert store.memory <= 80_000
    spilled = [each for each in results if each.pieces["a"].path is not None]
    assert store.spills == len(spilled) > 0
    assert max(each.size for each in results) == max(each.size for each in spilled)
    for i, each in enumerate(results, 1):
        piece = each.pieces["a"]
        assert piece.read() == bytes([i]) * (1_000 * i)
        assert piece.digest == piece_digest(piece.read())
        assert not piece.is_file
        assert (piece.value is None) == (piece.path is not None)
    run_steps(store.drop_job("job"))
    assert store.memory == 0
    store.settle()
    assert not list((tmp_path / "results").iterdir())


def test_a_slow_disk_blocks_only_above_twice_the_memory_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    release, write, written = threading.Event(), Path.write_bytes, []

    def slow(path: Path, data: bytes) -> int:
        if threading.current_thread() is not threading.main_thread():
            assert release.wait(TIMEOUT_S)
        written.append(path)
        return write(path, data)

    monkeypatch.setattr(Path, "write_bytes", slow)
    store = ResultStore(tmp_path / "results", 10_000)
    results = [result(a=value(bytes([i]) * 3_000)) for i in range(8)]
    for i, each in enumerate(results[:6]):
        store.put("job", i, 1, each)
    assert (store.memory, written) == (18_000, []), "put() must not wait for the disk yet"
    store.put("job", 6, 1, results[6])
    assert store.memory <= 20_000 and written, "above twice the limit, put() must spill synchronously"
    for i in range(6):
        store.drop("job", i, 1)  # This includes values that are being spilled.
    release.set()
    wait_for_spills(store)
    store.put("job", 7, 1, results[7])
    assert [each.pieces["a"].read()[0] for each in results[6:]] == [6, 7]
    run_steps(store.drop_job("job"))
    assert store.memory == 0
    store.settle()
    assert not list((tmp_path / "results").iterdir())


def test_values_too_small_to_spill_stay_in_memory(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 100)
    store.put("job", 1, 1, result(a=value(b"x" * 500)))
    assert (store.spills, store.memory) == (0, 500)


def test_dropped_values_are_released_while_their_job_is_still_running(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 100_000)
    for task in range(1, 100):
        store.put("job", task, 1, result(a=value(b"x" * 2_000)))
        store.drop("job", task - 1, 1)
    assert sum(map(len, store._spillable.values())) == 1


def test_the_disk_budget_counts_files_values_and_spills_until_they_are_dropped(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 100, disk_limit=10_000)
    store.put("job", 1, 1, result(a=made_file(tmp_path, 1, 1, bytes(4_000))))
    store.check_budget()
    store.put("job", 2, 1, result(a=value(bytes(3_000))))
    assert (store.spills, store.disk) == (1, 10_000)
    with pytest.raises(OSError, match="--disk allows"):
        store.check_budget()
    store.drop("job", 1, 1)
    store.check_budget()
    list(store.drop_job("job"))
    assert store.disk == 0


def test_values_stay_in_memory_when_the_disk_is_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> int:
        raise OSError(28, "No space left on device")

    store = ResultStore(tmp_path / "results", 100)
    monkeypatch.setattr(Path, "write_bytes", full)
    monkeypatch.setattr(result_log.Writer, "append", full)
    held = result(a=value(b"x" * 5_000))
    store.put("job", 1, 1, held)
    assert held.pieces["a"].read() == b"x" * 5_000
    assert store.memory == 5_000
    monkeypatch.undo()
    store.put("job", 2, 1, result(a=value(b"y" * 2_000)))
    assert store.memory == 0


# --- Recovery after a restart ---


def recovered_tasks(folder: Path) -> dict[str, list[int]]:
    """Reopen the store, and return the task numbers of the recovered results by job id."""
    store = ResultStore(folder / "results", 100_000)
    tasks = {job_id: sorted(split_result_key(name)[0] for name in held) for job_id, held in store.held.items()}
    store.close()
    return tasks


def test_values_and_files_are_recovered_after_a_restart(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 100_000)
    kept = result(f=made_file(tmp_path, 1, 1, b"file"), v=value(b"value" * 1_000))
    small = result(v=value(b"1"))
    store.put("job", 1, 1, kept)
    store.put("job", 2, 1, small, pack_small(small))
    store.put("job", 3, 1, result(f=made_file(tmp_path, 3, 1, b"dropped")))
    store.put("job", 4, 1, small, pack_small(small))
    store.put("job", 5, 1, result(v=value(b"large" * 1_000)))
    store.drop("job", 3, 1)
    store.drop("job", 4, 1)
    store.settle()
    for _ in range(2):  # A second restart must recover the same results.
        again = ResultStore(tmp_path / "results", 100_000)
        held = again.held["job"]
        assert sorted(held) == [result_key(1, 1), result_key(2, 1), result_key(5, 1)]
        large, packed = held[result_key(1, 1)], held[result_key(2, 1)]
        assert isinstance(large, Result) and isinstance(packed, bytes)
        assert (large.digest, large.size) == (kept.digest, kept.size)
        assert {key: piece.read() for key, piece in large.pieces.items()} == {"f": b"file", "v": b"value" * 1_000}
        assert unpack_small(packed) == small
        assert again.memory == 10_000
        again.close()
    again = ResultStore(tmp_path / "results", 100_000)
    run_steps(again.drop_others(["job"]))
    again.settle()
    assert recovered_tasks(tmp_path) == {"job": [1, 2, 5]}
    again = ResultStore(tmp_path / "results", 100_000)
    run_steps(again.drop_others(["another"]))
    again.settle()
    assert recovered_tasks(tmp_path) == {}
    assert not list((tmp_path / "tasks").iterdir())


@pytest.mark.warns
def test_a_changed_or_missing_file_is_not_recovered(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 100_000)
    for task in range(4):
        store.put("job", task, 1, result(f=made_file(tmp_path, task, 1, b"file")))
    store.settle()
    (tmp_path / "tasks" / "0.1" / "out").unlink()
    (tmp_path / "tasks" / "1.1" / "out").write_bytes(b"longer than before")
    (tmp_path / "tasks" / "2.1" / "out").rename(tmp_path / "elsewhere")
    (tmp_path / "tasks" / "2.1" / "out").symlink_to(tmp_path / "elsewhere")
    assert recovered_tasks(tmp_path) == {"job": [3]}


@pytest.mark.warns
def test_files_are_rehashed_after_a_reboot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = ResultStore(tmp_path / "results", 100_000)
    for task in range(2):
        store.put("job", task, 1, result(f=made_file(tmp_path, task, 1, b"file")))
    store.settle()
    lost = tmp_path / "tasks" / "1.1" / "out"
    times = lost.stat()
    lost.write_bytes(bytes(4))
    os.utime(lost, ns=(times.st_atime_ns, times.st_mtime_ns))
    monkeypatch.setattr(result_log, "boot_id", lambda: "another boot")
    assert recovered_tasks(tmp_path) == {"job": [0]}
    assert result_log.read(tmp_path / "results" / "job.log").same_boot, "the log must be rewritten with the new boot id"


@pytest.mark.warns
def test_a_torn_or_damaged_log_yields_its_intact_prefix_and_can_be_appended_to(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 100_000)
    for task in range(3):
        store.put("job", task, 1, result(f=made_file(tmp_path, task, 1, b"file")))
    store.settle()
    log = tmp_path / "results" / "job.log"
    whole = log.read_bytes()
    counts = []
    for cut in range(0, len(whole) + 1, 7):
        log.write_bytes(whole[:cut])
        counts.append(len(result_log.read(log).results))
    assert counts == sorted(counts)
    assert {0, 1, 2} <= set(counts)
    log.write_bytes(whole[:-1])
    again = ResultStore(tmp_path / "results", 100_000)
    again.put("job", 9, 1, result(v=value(b"1")))
    again.settle()
    assert recovered_tasks(tmp_path) == {"job": [0, 1, 9]}
    log.write_bytes(b"\xff" * 100)
    assert recovered_tasks(tmp_path) == {} and not log.exists()


def test_the_log_size_stays_bounded(tmp_path: Path) -> None:
    store = ResultStore(tmp_path / "results", 100_000)
    small = result(v=value(b"1"))
    sizes = []
    for task in range(1, 6_000):
        store.put("job", task, 1, small, pack_small(small))
        if task > 10:
            store.drop("job", task - 10, 1)
        if task % 500 == 0:
            store.settle()
            sizes.append((tmp_path / "results" / "job.log").stat().st_size)
    assert max(sizes) < 3 * sizes[0]
    store.settle()
    assert recovered_tasks(tmp_path) == {"job": list(range(5_990, 6_000))}


def test_unwritten_log_entries_use_bounded_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(result_log, "WAITING_BYTES", 100)
    store = ResultStore(tmp_path / "results", 100_000)
    for task in range(10):
        store.put("job", task, 1, result(v=value(b"x" * 40)))
    store.settle()
    assert recovered_tasks(tmp_path) == {"job": [0, 1]}


def test_a_nearly_full_disk_is_reported_before_a_task_starts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def with_free(free_mib: int, size_mib: int) -> None:
        state = SimpleNamespace(f_bavail=free_mib, f_blocks=size_mib, f_frsize=limits.MIB)
        monkeypatch.setattr(disk.os, "statvfs", lambda _: state)
        disk.check_room(tmp_path)

    with_free(65, 100_000)
    with_free(3, 40)
    for free_mib, size_mib in ((63, 100_000), (1, 40)):
        with pytest.raises(OSError, match=f"only {free_mib} of {size_mib} MiB are free") as caught:
            with_free(free_mib, size_mib)
        assert is_disk_error(caught.value), "the error must be blamed on the client's disk, not on the task"


@pytest.mark.parametrize(("attempt", "is_copy"), [(1 << 32 | 1, False), (1, True)], ids=["checkpoint", "copy"])
def test_a_checkpoint_or_a_copy_is_logged_immediately(tmp_path: Path, attempt: int, is_copy: bool) -> None:
    """A lost result can be recomputed, but a new checkpoint or saved actor makes the cluster drop the previous one."""
    store = ResultStore(tmp_path / "results", 1_000)
    store.put("job", 7, 1, result(f=made_file(tmp_path, 7, 1, b"result")))
    store.close()  # Close before the batch of log entries is flushed.
    assert recovered_tasks(tmp_path) == {}
    store = ResultStore(tmp_path / "results", 1_000)
    store.put("job", 7, attempt, result(f=made_file(tmp_path, 7, 1, b"state")), is_copy=is_copy)
    store.close()
    assert list(recovered_tasks(tmp_path)) == ["job"]
