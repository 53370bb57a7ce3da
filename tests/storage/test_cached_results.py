"""Tests of the budget of the results that a client keeps beyond their jobs."""

import itertools
import shutil
from types import SimpleNamespace

import pytest

from tasksprint.storage.cached_results import CachedResults
from tasksprint.storage.result_store import digest_file
from tasksprint.wire.results import Result, result_digest

SIZE = 100_000


@pytest.fixture
def result(tmp_path):
    (tmp_path / "value").write_bytes(bytes(SIZE))
    pieces = {"value": digest_file(tmp_path / "value")}
    return Result(result_digest(pieces), pieces, SIZE)


def opened(tmp_path, budget):
    remover = SimpleNamespace(remove=lambda paths: [shutil.rmtree(path, ignore_errors=True) for path in paths])
    return CachedResults(tmp_path / "cache", budget, remover, itertools.count().__next__)


def keys(tmp_path):
    return b"".join(sorted(bytes.fromhex(path.name.split(".")[0]) for path in (tmp_path / "cache").iterdir()))


def test_the_least_recently_used_result_is_evicted(tmp_path, result):
    cache = opened(tmp_path, 3 * SIZE)
    assert all(cache.put(key, result) for key in (b"a", b"b", b"c", b"c"))
    assert cache.get(b"a", result.digest, tmp_path / "task").pieces["value"].read() == bytes(SIZE)
    assert cache.put(b"d", result)
    assert keys(tmp_path) == b"acd"
    assert cache.get(b"c", b"another digest", tmp_path / "task") is None
    assert not opened(tmp_path, SIZE - 1).put(b"e", result)
    assert keys(tmp_path) == b""


def test_results_give_way_when_the_disk_fills_up(tmp_path, result, monkeypatch):
    cache = opened(tmp_path, 100 * SIZE)
    assert all(cache.put(key, result) for key in (b"a", b"b", b"c"))
    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=SIZE))
    cache.make_room()
    assert keys(tmp_path) == b"bc"


def test_uploads_get_only_the_space_that_results_leave(tmp_path, result):
    cache = opened(tmp_path, 3 * SIZE)
    assert cache.put(b"a", result)
    assert all(cache.put(key, result, is_upload=True) for key in (b"x", b"y", b"z"))
    assert keys(tmp_path) == b"ayz"
    cache = opened(tmp_path, 3 * SIZE)
    assert all(cache.put(key, result) for key in (b"b", b"c"))
    assert not cache.put(b"x", result, is_upload=True)
    assert keys(tmp_path) == b"abc"
