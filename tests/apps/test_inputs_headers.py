"""Warnings about files that are probably not read as their user expects."""

import pytest
from tests.apps.reading import saved

from tasksprint.apps.inputs.headers import Headers
from tasksprint.apps.mapreduce import command

JOB = "def map(row):\n    yield str(row), None\n"


@pytest.mark.parametrize(
    ("job", "options", "count"), [("sort", {}, 1), (JOB, {"split_bytes": 8}, 1), (JOB, {"header": 1}, 0)]
)
def test_a_job_warns_of_parts_without_a_header(run, tmp_path, job, options, count):
    saved(tmp_path / "in/part-00000.csv", "1,a\n2,b\n")
    saved(tmp_path / "in/part-00001.csv", "3,c\n")
    warnings = run(job, tmp_path / "in", **options)[0].get("warnings", [])
    assert ["have different headers" in each and "--header none" in each for each in warnings] == [True] * count


@pytest.mark.parametrize(
    ("paths", "inputs", "names", "count"),
    [
        (["d/a.csv", "d/b.csv"], [0, 0], ["ab", "cd"], 1),
        (["d/a.csv", "d/b.csv"], [0, 0], ["ab", "ba"], 0),
        (["d/parts.csv", "d/partners.csv"], [0, 1], ["ab", "cd"], 0),
        (["d/part-0.csv", "d/part-1.csv"], [0, 1], ["ab", "cd"], 1),
        (["d/y=1/part-0.csv", "d/y=2/part-0.csv"], [0, 0], ["ab", "cd"], 1),
        (["d/part-0.csv", "e/part-0.csv"], [0, 0], ["ab", "cd"], 0),
    ],
)
def test_headers_are_compared_within_a_table(paths, inputs, names, count):
    warnings = []
    headers = Headers(warnings.append)
    for path, number, letters in zip(paths, inputs, names, strict=True):
        headers.add(path, number, list(letters))
    assert len(warnings) == count


def test_a_json_file_that_is_read_as_lines_gets_a_warning(tmp_path):
    job, path = saved(tmp_path / "job.py", JOB), saved(tmp_path / "part-0.c000.json", "{}\n")
    (warning,) = command.arguments([str(path)], job=command.find_job(str(job)))["io"]["warnings"]
    assert "--input-format jsonl" in warning
