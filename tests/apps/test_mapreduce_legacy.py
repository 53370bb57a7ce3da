"""Tests that a job submitted before release 0.3, which has no argument `io`, gives the same output as in its release.

The expected outputs are those of that release for the same arguments.
"""

import pytest
from tests.data.reading import saved

from tasksprint.apps.mapreduce import command

KEYS = """
def map(line):
    for key in 1, 1.0, -0.0, "a\\tb":
        yield key, 1
def reduce(key, ones):
    yield key, sum(ones)
"""


@pytest.fixture(autouse=True)
def earlier_arguments(monkeypatch):
    arguments = command.arguments
    monkeypatch.setattr(
        command,
        "arguments",
        lambda *paths, **options: {name: each for name, each in arguments(*paths, **options).items() if name != "io"},
    )


@pytest.mark.parametrize(
    ("form", "wanted"),
    [
        ("text", [b"a\tb\t1\n", b"-0.0\t1\n1\t1\n", b"1.0\t1\n"]),
        ("csv", [b"a\tb,1\r\n", b"-0.0,1\r\n1,1\r\n", b"1.0,1\r\n"]),
    ],
)
def test_legacy_jobs_keep_their_partitioning_and_output_format(run, tmp_path, form, wanted):
    path = saved(tmp_path / "x", "one\rline\r")
    assert run(KEYS, path, parts=3, split_bytes=4, output_format=form) == ({"records": 4, "skipped": 0}, wanted)


def test_legacy_jobs_keep_their_handling_of_csv_headers_empty_rows_and_bad_records(run, tmp_path):
    path = saved(tmp_path / "x.csv", "Title;\n;\na;b\nshort\n1;2\n")
    values, outputs = run("def map(row):\n    yield row, None\n", path, skip=1, output_format="csv")
    assert (values, outputs) == ({"records": 3, "skipped": 1}, [b"Title,\r\n,\r\na,b\r\n1,2\r\n"])
