"""Tests of `Executor.mapreduce` on a real cluster."""

import collections

import pytest
from tests.cluster.remote_functions import Point

from tasksprint import Executor
from tasksprint.executor.mapreduce import MapReduceFailed


@pytest.mark.slow
def test_mapreduce_runs_the_callers_functions_over_files(tmp_path):
    words = ["to", "be", "or", "not", "to", "be", "that", "is", "the", "question"]
    for number in range(3):
        (tmp_path / f"text-{number}").write_text("\n".join(words * (number + 1)))
    factor = 2

    def count(word):
        yield Point(word + "!").x, factor

    def total(word, counts):
        yield word, sum(counts)

    def fails(line):
        raise ValueError("no line is good")

    expected = {f"{word}!": 6 * factor * times for word, times in collections.Counter(words).items()}
    with Executor(max_workers=2) as executor:
        pairs = executor.mapreduce(tmp_path, map=count, reduce=total, combine=total)
        assert dict(pairs) == expected
        files = executor.mapreduce(
            [tmp_path / "text-*"], map=count, reduce=total, output=tmp_path / "out", sort_outputs=True, parts=2
        )
        assert [file.name for file in files] == ["part-00000.txt", "part-00001.txt"]
        lines = "".join(file.read_text() for file in files).splitlines()
        assert lines == [f"{word}\t{times}" for word, times in sorted(expected.items())]
        grouped = executor.read(tmp_path / "text-*").map(Point).group(lambda point: point.x)
        most = grouped.map(lambda group: (len(group[1]) * factor, group[0] + "!")).top(2)
        assert list(most) == sorted(((times, word) for word, times in expected.items()), reverse=True)[:2]
        with pytest.raises(MapReduceFailed, match="no line is good"):
            executor.mapreduce(tmp_path / "text-0", map=fails)
        assert executor.submit(pow, 2, 3).result() == 8, "the Executor must still run calls after a failed job"
