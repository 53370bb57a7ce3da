"""Tests that the large results of cached calls outlive their Executor, and that a damaged one is computed again."""

import shutil

import pytest
from tests.cluster.running import script

from tasksprint import Executor

SIZES = (30_000, 2_000_000, 100_000, 100_001, 100_002, 100_003)


def expensive(size, runs):
    with open(runs, "a") as file:
        print(size, file=file)
    return bytes([size % 251]) * size


def run(tmp_path, sizes=SIZES):
    """Make the calls in a new Executor, and return the sizes of those that were computed."""
    runs = tmp_path / "runs"
    runs.write_text("")
    with Executor(1, folder=tmp_path / "data") as executor:
        futures = [executor.options(cache="v1").submit(expensive, size, str(runs)) for size in sizes]
        counts = [executor.submit(bytes.count, each, size % 251) for each, size in zip(futures, sizes, strict=True)]
        assert [future.result() for future in futures] == [bytes([size % 251]) * size for size in sizes]
        assert [count.result() for count in counts] == list(sizes)
        assert executor.options(cache="v1", fetch=False).submit(expensive, 10, str(runs)).result() == b"\n" * 10
    return sorted(map(int, runs.read_text().split()))


@pytest.mark.slow
def test_large_results_are_reused_by_later_runs_unless_they_are_damaged(tmp_path, caplog):
    assert run(tmp_path) == sorted((10, *SIZES))
    assert run(tmp_path) == []
    files = sorted((tmp_path / "data").glob("client-1/cache/*/0"), key=lambda path: path.stat().st_size)
    intact, flipped, truncated, removed, unlisted, mapped = files
    for path in (flipped, mapped):
        path.chmod(0o600)
        with path.open("r+b") as file:
            file.seek(50_000)
            file.write(b"!")
    truncated.write_bytes(b"")
    shutil.rmtree(removed.parent)
    unlisted.with_name("pieces").write_bytes(b"\x91junk")
    assert run(tmp_path) == sorted(SIZES[1:])
    assert run(tmp_path) == []
    assert intact.exists()
    assert not caplog.records


def test_a_result_beyond_the_budget_causes_one_warning(tmp_path, monkeypatch, caplog):
    monkeypatch.setenv("TASKSPRINT_CACHE", "1M")
    assert run(tmp_path, (2_000_000, 2_000_001, 30_000)) == [10, 30_000, 2_000_000, 2_000_001]
    (warning,) = caplog.messages
    assert "expensive" in warning and "is not cached" in warning and "TASKSPRINT_CACHE" in warning


@pytest.mark.slow
def test_an_edit_recomputes_the_calls_of_a_function_and_those_that_get_their_results(tmp_path):
    text = """
        import tasksprint
        def price(amount): return {} * amount
        with tasksprint.Executor(1, folder="data") as ex:
            cached = ex.options(cache="v1")
            print(cached.submit(str, cached.submit(price, 2)).result(), *cached.map(price, [3], chunksize=2))
    """
    assert [script(tmp_path, text.format(factor)).stdout for factor in (1, 100)] == ["2 3\n", "200 300\n"]
