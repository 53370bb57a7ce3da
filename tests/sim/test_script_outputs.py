"""The comparison of a script's outputs ignores only what depends on the script's own clock."""

import gzip
import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import PurePath

import pytest

from tasksprint.sim.user_scripts.failures import failure
from tasksprint.sim.user_scripts.outputs import STDOUT, Ignored, Kind, Outputs, Reference, content_of
from tasksprint.sim.user_scripts.trial import read_changes


def printed(text, exit_code=0, **files):
    return Outputs(exit_code, "", {STDOUT: content_of(text.encode()), **files})


REFERENCE = Reference(printed("a\nb\nsum 5 in 0.1 s\n"), printed("a\nb\nsum 5 in 61.8 s\n"))


@pytest.mark.parametrize(
    ("found", "kinds"),
    [
        (printed("a\nb\nsum 5 in 12.0 s\n"), []),
        (printed("a\nb\nsum 6 in 12.0 s\n"), [Kind.CONTENT]),
        (printed("sum 5 in 3 s\nb\na\n"), [Kind.ORDER]),
        (printed("a\na\nb\nsum 5 in 3 s\n"), [Kind.REPEATED]),
        (printed("a\nb\n"), [Kind.CONTENT]),
        (printed("a\nb\nsum 5 in 3 s\n", extra=b"digest"), [Kind.EXTRA_FILE]),
        (printed("a\n", 1), [Kind.EXIT]),
        (printed("a\n", None), [Kind.HANGS]),
    ],
)
def test_a_difference_is_classified(found, kinds):
    assert [difference.kind for difference in REFERENCE.differences(found)] == kinds


def test_a_file_whose_bytes_depend_on_the_clock_is_ignored_and_others_are_not():
    reference = Reference(printed("", zip=b"1", fixed=b"1"), printed("", zip=b"2", fixed=b"1"))
    assert reference.ignored == ["zip"]
    found = reference.differences(printed("", zip=b"3", fixed=b"3"))
    assert [difference.summary for difference in found] == ["fixed is different"]


def test_files_with_a_time_in_their_names_are_compared_by_content():
    reference = Reference(printed("", Jan_1=b"a", Jan_2=b"b"), printed("", Feb_9=b"a", Feb_10=b"b"))
    assert reference.ignored == []
    assert reference.differences(printed("", Jan_2=b"b", Jan_3=b"a")) == []
    found = reference.differences(printed("", Jan_2=b"a", Jan_3=b"c"))
    assert [difference.summary for difference in found] == ["Jan_2 is different"]


def test_only_the_files_whose_names_calls_make_up_are_matched_by_content():
    first = printed("", ab=b"a", cd=b"b", best_3=b"c")
    reference = Reference(first, first, printed("", ef=b"a", gh=b"b", best_3=b"c"))
    assert reference.differences(printed("", ij=b"b", kl=b"a", best_3=b"c")) == []
    found = reference.differences(printed("", ij=b"b", kl=b"a", mn=b"a", best_4=b"c"))
    expected = ["best_3 is not written", "mn is written unexpectedly", "best_4 is written unexpectedly"]
    assert [difference.summary for difference in found] == expected


def test_what_differs_even_with_the_same_clock_is_reported_unless_it_is_the_scripts_pid_or_an_archive():
    def run(pid, answer, took=1):
        files = {"zip": content_of(b"PK\3\4\0%d" % pid), "npy": content_of(b"\0%d" % answer)}
        return replace(printed(f"process {pid} took {took} s\nanswer {answer}", **files), pid=pid)

    reference = Reference(run(100, 7), run(200, 8, took=62))
    assert "the * in 'process * took * s'" in reference.ignored[0]
    assert reference.unrepeatable(run(300, 7)) == []
    found = reference.unrepeatable(run(300, 9))
    assert [(each.output, each.details[1:]) for each in found] == [(STDOUT, ("line 2 is  'answer 9'",)), ("npy", ())]


TRACEBACKS = """Traceback (most recent call last):
  File "/app/a.py", line 2, in work
    cache[key]
KeyError: 1

During handling of the above exception, another exception occurred:

Traceback (most recent call last):
  File "/app/a.py", line 4, in work
    check(key)
  File "/app/env/site-packages/b.py", line 1, in check
ValueError: wrong
  in two lines

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/app/a.py", line 9, in <module>
    future.result()
ValueError: wrong
  in two lines
"""


def test_a_failure_is_shown_with_the_users_line_that_raised_it():
    expected = ('File "/app/a.py", line 4, in work', "  check(key)", "ValueError: wrong", "  in two lines")
    assert failure(TRACEBACKS, PurePath("/app")) == expected
    assert failure("working\ngiving up\n", PurePath("/app")) == ("giving up",)
    assert failure("", PurePath("/app")) == ()


def test_a_reference_knows_whether_it_compares_anything():
    assert REFERENCE.compares_output
    assert not Reference(printed("", zip=b"1"), printed("", zip=b"2")).compares_output
    assert not Reference(printed("0.1"), printed("61.8")).compares_output


def contents(folder):
    return read_changes(folder, {path.name: path for path in folder.iterdir()}, lambda data: data)


def test_a_gzip_file_is_unpacked_unless_it_is_damaged(tmp_path):
    (tmp_path / "whole").write_bytes(gzip.compress(b"a\nb\n"))
    (tmp_path / "cut").write_bytes(cut := gzip.compress(b"a\nb\n")[:-5])
    assert contents(tmp_path) == {"whole": ("a", "b"), "cut": content_of(cut)}


def test_a_database_is_read_as_sorted_rows_including_those_in_its_journal(tmp_path):
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        database.executescript("PRAGMA journal_mode=WAL; CREATE TABLE t(x); INSERT INTO t VALUES (2), (1), (2)")
        assert contents(tmp_path) == {"db": ("CREATE TABLE t(x)", "t: (1,)", "t: (2,)", "t: (2,)")}


def test_a_pattern_ignores_a_path_a_name_or_a_directory():
    ignored = Ignored(files=("out/tmp*", "*.log", "./cache/", "lock"))
    assert all(map(ignored.has_file, ["out/tmp1", "a/b.log", "cache/a/b", "a/lock"]))
    assert not any(map(ignored.has_file, ["out/1", "tmp1", "cached"]))
