"""Tests of the files through which local nodes get large arguments."""

import errno
import itertools
import os
import pickle
import time
from pathlib import Path

import pytest

from tasksprint.executor.pickling.spool import Spool
from tasksprint.pickling import blobs
from tasksprint.pickling.file_memory import MAP_BYTES


@pytest.fixture
def spool(tmp_path):
    numbers = itertools.count()
    spool = Spool(lambda: tmp_path / f"a file {next(numbers)}")
    yield spool
    spool.close()


def written(spool, value):
    return spool.write(*blobs.dumps_simple(blobs.out_of_band(value)))


def test_small_blobs_share_a_file_that_goes_with_the_last_of_them(spool, tmp_path):
    values = [bytes([number]) * (MAP_BYTES // 4) for number in range(4)]
    kept = [written(spool, value) for value in values]
    assert len(list(tmp_path.iterdir())) == 1
    assert [blobs.read_location(each.location, own=True) for each in kept] == values
    del kept[1:]
    assert blobs.read_location(kept[0].location, own=True) == values[0]
    kept.clear()
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("size", [5_000, MAP_BYTES])
def test_a_full_disk_leaves_no_partial_blob_and_the_error_names_the_directory(spool, tmp_path, monkeypatch, size):
    def fills(descriptor, parts):
        os.write(descriptor, b"partial")
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "writev", fills)
    with pytest.raises(OSError, match=f"free space in {tmp_path} .* TMPDIR") as caught:
        written(spool, bytes(size))
    assert caught.value.errno == errno.ENOSPC
    assert not any(path.stat().st_size for path in tmp_path.iterdir())


@pytest.mark.parametrize("size", [5_000, MAP_BYTES])
def test_corruption_is_found_once_the_file_may_have_left_the_page_cache(spool, monkeypatch, size):
    intact, damaged = written(spool, b"a" * size), written(spool, b"b" * size)
    path = Path(damaged.file.path)
    path.write_bytes(path.read_bytes().replace(b"bbbb", b"bcbb", 1))
    later_s = time.time() + 60
    monkeypatch.setattr(time, "time", lambda: later_s)
    assert blobs.read_location(intact.location, own=True) == b"a" * size
    with pytest.raises(OSError, match="is corrupt"):
        blobs.read_location(damaged.location, own=True)


def test_a_truncated_file_is_not_mapped(spool):
    blob = written(spool, bytes(MAP_BYTES))
    os.truncate(blob.file.path, 100)
    with pytest.raises(OSError, match="truncated"):
        blobs.read_location(blob.location, own=True)


def test_a_failed_write_does_not_shift_later_blobs(spool, monkeypatch):
    def fill_disk(descriptor, parts):
        os.write(descriptor, b"a part")
        raise OSError(28, "No space left on device")

    before = written(spool, "before")
    with monkeypatch.context() as patch:
        patch.setattr(os, "writev", fill_disk)
        with pytest.raises(OSError, match="No space"):
            written(spool, "lost")
    after = written(spool, "after")
    assert [blobs.read_location(each.location, own=True) for each in (before, after)] == ["before", "after"]


def test_short_writes_of_very_many_buffers_are_completed(spool, monkeypatch):
    write, writev = os.write, os.writev
    monkeypatch.setattr(os, "writev", lambda descriptor, parts: writev(descriptor, [*parts[:3], parts[3][:7]]))
    monkeypatch.setattr(os, "write", lambda descriptor, data: write(descriptor, data[:5_000]))
    values = [bytes([number % 256]) * (blobs.BUFFER_BYTES + 1) for number in range(600)]
    blob = written(spool, list(map(pickle.PickleBuffer, values)))
    assert list(map(bytes, blobs.read_location(blob.location, own=False))) == values
