"""Tests that output reads back unchanged with our reader and an independent one, or else a message names the key."""

import csv
import io
import json
import math
import tempfile
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path

import msgpack
import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from tests.apps.mapreduce_jobs import failure, lines_of
from tests.data.reading import read, saved

from tasksprint.apps.mapreduce import command, tables
from tasksprint.apps.mapreduce.output_parts import OutputParts
from tasksprint.apps.mapreduce.writing import Unwritable, WriteOptions
from tasksprint.data.inputs.csv_header import folded

quick = settings(max_examples=60)
texts = st.text(max_size=6) | st.lists(st.sampled_from([*',;|\t\n\r"\\ #a1', "sep=;"]), max_size=4).map("".join)
floats = st.floats(allow_nan=False, allow_infinity=False)
decimals = st.decimals(-(10**20), 10**20, places=3)
json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | floats | texts,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(texts, inner, max_size=3),
    max_leaves=6,
)
TYPED = {
    "text": texts,
    "large": st.integers(-(10**50), 10**50) | st.integers(-9, 9),
    "number": floats | st.integers(-9, 9),
    "price": decimals,
    "day": st.dates(),
    "at": st.datetimes(),
    "utc": st.datetimes(timezones=st.just(UTC)),
    "time": st.times(),
    "span": st.timedeltas(timedelta(-999), timedelta(999)),
    "id": st.uuids(),
}


def in_parts(items):
    return st.lists(st.lists(items, max_size=4), min_size=1, max_size=3)


def written(parts, form, **options):
    """Write lists of pairs as a job's tasks do. Return each part's bytes, the items read back, and the warnings."""
    with tempfile.TemporaryDirectory() as name:
        folder, warnings = Path(name), []
        outputs = OutputParts(folder, {"output": form, "compression": ""}, options, True, warnings.append)
        for place, pairs in enumerate(parts):
            with outputs.open(place) as output:
                assert output.add(pairs) == len(pairs)
        if form in ("csv", "parquet"):
            table = tables.table_format(form)
            columns = table.merged_columns(path.read_bytes() for path in sorted(folder.glob("columns-*")))
            for place in range(len(parts)):
                with (folder / f"part-{place}.{form}").open("wb") as file:
                    table.write(tables.spooled(folder / f"spool-{place}"), columns, file, WriteOptions(**options))
        paths = sorted(folder.glob("part-*"))
        items = read(*paths, split=50, header=1 if form == "csv" else None).items
        return [path.read_bytes() for path in paths], items, warnings


def csv_rows(files):
    return [row for data in files for row in csv.DictReader(io.StringIO(data.decode(), newline=""))]


def parquet_rows(files):
    parquet = pytest.importorskip("pyarrow.parquet")
    parts = [parquet.ParquetFile(io.BytesIO(data)).read(use_threads=False) for data in files]
    assert all(part.schema == parts[0].schema for part in parts)
    return [row for part in parts for row in part.to_pylist()]


@pytest.mark.slow
@given(st.lists(st.tuples(texts.map("k".__add__), texts.map("{}v".format)), max_size=4))
@quick
def test_text_reads_back_or_gets_a_warning(pairs):
    (data,), ours, warnings = written([pairs], "text")
    assert data.decode() == "".join(f"{key}\t{value}\n" for key, value in pairs)
    if any("\n" in key + value or "\t" in key for key, value in pairs):
        assert warnings and all("first for the key" in each and "--output-format" in each for each in warnings)
        return
    for lines in (ours, data.decode().split("\n")[:-1]):
        assert [tuple(line.split("\t", 1)) for line in lines] == pairs


@pytest.mark.integration
@given(in_parts(st.tuples(json_values, json_values)))
@quick
def test_json_lines_and_messagepack_read_back(parts):
    pairs = [list(pair) for part in parts for pair in part]
    files, ours, _ = written(parts, "jsonl")
    theirs = [json.loads(line) for data in files for line in data.split(b"\n")[:-1]]
    assert repr(ours) == repr(theirs) == repr([key if value is None else [key, value] for key, value in pairs])
    files, ours, _ = written(parts, "msgpack")
    large = lambda code, data: int.from_bytes(data, signed=True)  # noqa: E731
    assert repr(ours) == repr(list(msgpack.Unpacker(io.BytesIO(b"".join(files)), ext_hook=large))) == repr(pairs)


@pytest.mark.slow
@given(
    st.lists(
        texts.filter(lambda name: name == name.strip() != "" and "\0" not in name and "sep=" not in name),
        min_size=1,
        max_size=3,
        unique=True,
    ),
    st.data(),
)
@settings(quick, max_examples=200)
def test_csv_rows_read_back(names, data):
    parts = data.draw(in_parts(st.dictionaries(st.sampled_from(names), texts, min_size=1)))
    rows = [row for part in parts for row in part]
    wanted = [{name: row.get(name, "") for each in rows for name in each} for row in rows]
    assume(all(folded(list(row)) != folded(list(row.values())) for row in wanted))  # That would repeat the header.
    files, ours, _ = written([[(row, None) for row in part] for part in parts], "csv")
    assert ours == csv_rows(files) == wanted


@pytest.mark.integration
@given(in_parts(st.tuples(texts, texts)))
@quick
def test_csv_pairs_read_back_below_a_header(parts):
    files, ours, _ = written(parts, "csv")
    assert ours == csv_rows(files) == [{"key": key, "value": value} for part in parts for key, value in part]


@pytest.mark.slow
@given(in_parts(st.fixed_dictionaries({"n": st.none()}, optional={**TYPED, "list": st.lists(decimals, max_size=2)})))
@quick
def test_parquet_has_one_schema_and_reads_back(parts):
    pytest.importorskip("pyarrow")
    rows = [row for part in parts for row in part]
    files, ours, _ = written([[(row, None) for row in part] for part in parts], "parquet")
    assert ours == parquet_rows(files) == [{name: row.get(name) for each in rows for name in each} for row in rows]


def test_dates_decimals_and_large_integers_are_written_without_loss():
    row = {"day": date(2024, 1, 2), "at": datetime(2024, 1, 2, 3, tzinfo=UTC), "time": time(4, 5)}
    row |= {"span": -timedelta(seconds=90.5), "price": Decimal("1.10"), "n": 10**30}
    shown = ["2024-01-02", "2024-01-02T03:00:00+00:00", "04:05:00", "-PT90.5S", "1.10"]
    assert [*written([[(row, None)]], "jsonl")[1][0].values()] == [*shown, 10**30]
    assert [*written([[(row, None)]], "csv")[1][0].values()] == [*shown, str(10**30)]
    assert written([[(row, None)]], "msgpack")[1] == [[row, None]]
    assert written([[(row["day"], row["price"])]], "text")[1] == ["2024-01-02\t1.10"]


def test_parquet_widens_a_column_over_batches_and_parts(monkeypatch):
    pytest.importorskip("pyarrow")
    monkeypatch.setattr(tables, "BATCH_ROWS", 2)
    parts = [[], [("a", None), ("b", 0), ("c", 0), ("d", 2.75)], [("e", 1)]]
    assert [row["value"] for row in parquet_rows(written(parts, "parquet")[0])] == [None, 0, 0, 2.75, 1]
    parts = [[("a", {"x": 1})], [("b", {"y": [math.inf]})], [({"counts": {1: 2}}, None)]]
    assert [row["value"] or row["counts"] for row in parquet_rows(written(parts, "parquet")[0])] == [
        {"x": 1, "y": None},
        {"x": None, "y": [math.inf]},
        [(1, 2)],
    ]
    row = {"maps": [[("a", [(1, True)]), ("b", None)], []]}
    assert written([[(row, None)]], "parquet")[1] == [row], "maps in the Parquet reader's representation round-trip"


@pytest.mark.parametrize(
    ("form", "fine", "unfit"),
    [
        ("jsonl", 1, b"bytes"),
        ("msgpack", 1, object()),
        ("parquet", 1, "text"),
        ("parquet", 0.5, True),
        ("parquet", 0.5, 2**60 + 1),
        ("parquet", 1, 10**80),
        ("parquet", b"bytes", "text"),
        ("parquet", None, {}),
        ("parquet", [1], [1, "a"]),
        ("parquet", date(2024, 1, 1), datetime(2024, 1, 1, 12)),
        ("parquet", datetime(2024, 1, 1), datetime(2024, 1, 1, tzinfo=UTC)),
        ("parquet", time(1), time(1, tzinfo=UTC)),
    ],
    ids=lambda value: value if value in ("jsonl", "csv", "msgpack", "parquet") else type(value).__name__,
)
def test_a_value_that_a_format_cannot_hold_is_rejected_with_its_key(form, fine, unfit):
    if form == "parquet":
        pytest.importorskip("pyarrow")
    for parts in ([[("fine", fine), ("unfit", unfit), ("last", fine)]], [[("fine", fine)], [("unfit", unfit)]]):
        with pytest.raises(Unwritable, match="the pair with the key 'unfit'"):
            written(parts, form)


@pytest.mark.parametrize(
    ("form", "pair", "text"),
    [
        ("jsonl", ("a", math.nan), b'["a", NaN]\n'),
        ("jsonl", ("a", {"x": [-math.inf]}), b'["a", {"x": [-Infinity]}]\n'),
        ("csv", ("a", b"x"), b"a,b'x'\r\n"),
        ("text", ("a\nb", None), b"a\nb\n"),
        ("text", ("a", "b\nc"), b"a\tb\nc\n"),
    ],
)
def test_what_release_0_2_wrote_is_written_with_one_warning(form, pair, text):
    files, _, (warning,) = written([[pair, pair]], form, header=False)
    assert f"first for the key {pair[0]!r}" in warning
    assert files == [text * 2]


@pytest.mark.parametrize("pair", [("a\tb", "\r"), ("a\nb", None), ("a", "b\nc"), ("a", "b\r"), ("\ufeffa", "b")])
@pytest.mark.parametrize("end", ["", "sort_outputs = True"], ids=["map only", "merged"])
def test_text_that_reads_back_differently_fails_unless_text_was_chosen(run, tmp_path, pair, end):
    job, path = f"def map(line):\n    yield {pair!r}\n{end}", saved(tmp_path / "in.txt", "x\n")
    error = failure(run, job, path, skip=1)
    assert f"the key {pair[0]!r} is refused" in error and "--output-format text" in error
    values, files = run(job, path, output_format="text")
    assert files == ["\t".join(str(each) for each in pair if each).encode() + b"\n"] and values["warnings"]


@pytest.mark.parametrize("end", ["", "def reduce(key, ones):\n    yield key, sum(ones)", "sort_outputs = True"])
def test_lines_with_tabs_may_be_keys(run, tmp_path, end):
    values, files = run(f"def map(line):\n    yield line, 1\n{end}", saved(tmp_path / "in.txt", "a\tb\nc\td\te\n"))
    assert files == [b"a\tb\t1\nc\td\te\t1\n"] and not values.get("warnings")


def test_a_carriage_return_or_u_feff_that_reads_back_needs_no_warning(run, tmp_path):
    pairs = [("a\r", "b\rc"), ("\ufeffd", "e")]
    values, (text,) = run(f"def map(line):\n    return {pairs}\n", saved(tmp_path / "in.txt", "x\n"))
    again = run("def map(line):\n    yield line.split('\\t')\n", saved(tmp_path / "out.txt", text))[1]
    assert again == [text] and not values.get("warnings")


def test_json_warns_when_it_converts_dict_keys_to_strings():
    _, items, (warning,) = written([[("a", {"x": 1}), ("b", [{1: 2}]), ("c", {2: 3})]], "jsonl")
    assert items[1] == ["b", [{"1": 2}]] and "first for the key 'b'" in warning


def test_csv_spreads_lists_over_columns_and_applies_the_header_and_escape_options():
    parts = [[(("a", 1), -2), ("=1+2", ["@x", {"y": None}])], []]
    header = b"key_1,key_2,value_1,value_2\r\n"
    assert written(parts, "csv")[0] == [header + b'a,1,-2,\r\n=1+2,,@x,"{""y"": null}"\r\n', header]
    assert written([[("=1+2", "-x"), ("+a", -2), ("@b", "c")]], "csv", header=False, escape_formulas=True)[0] == [
        b"'=1+2,'-x\r\n'+a,-2\r\n'@b,c\r\n"
    ]


def test_a_final_carriage_return_is_written_with_a_warning(run, tmp_path):
    values, outputs = run("sort", saved(tmp_path / "x", "c\nb\r\r\na\n"), output_format="text")
    assert outputs == [b"a\nb\r\nc\n"] and "first for the key 'b\\r'" in values["warnings"][0]


def test_a_line_break_in_a_key_gets_a_warning_without_a_reduce_function_too(run, tmp_path):
    path = saved(tmp_path / "x.jsonl", '"a"\n"b\\nc"\n')
    values, files = run("sort_outputs = True\n", path, output_format="text")
    assert b"".join(files) == b"a\nb\nc\n"
    assert ["several lines, first for the key 'b\\nc'" in warning for warning in values["warnings"]] == [True]


def test_every_part_of_a_job_has_the_whole_schema(run, tmp_path):
    pytest.importorskip("pyarrow")
    job = """
from datetime import date
from decimal import Decimal
def map(line):
    yield date.fromisoformat(line[:10]), Decimal(line[11:])
def reduce(day, prices):
    yield day, sum(prices)
sort_outputs = True
"""
    path = saved(tmp_path / "x", "2024-01-02 1.10\n2023-12-31 1000\n2024-01-02 1.105\n")
    _, files = run(job, path, parts=4, split_bytes=20, output_format="parquet")
    wanted = [(date(2023, 12, 31), 1000), (date(2024, 1, 2), Decimal("2.205"))]
    assert [tuple(row.values()) for row in parquet_rows(files)] == wanted


@pytest.mark.parametrize("option", [{"output_format": "json"}, {"compression": "zip"}, {"input_format": "xlsx"}])
def test_unknown_format_names_are_refused(tmp_path, option):
    with pytest.raises(command.InputError, match=f"unknown .* {next(iter(option.values()))!r}: choose one of"):
        command.arguments([str(tmp_path)], job=command.find_job("sort"), **option)


# --- The shipped jobs on rows ---

TABLE = 'id;text\n2;"b\nb"\n1;a\n2;"b\nb"\n'
OBJECTS = '{"id":2,"v":1.10}\n\n{"id":1,"v":null}\n{"v":1.1,"id":2.0}\n'


def test_sort_distinct_and_grep_write_csv_for_csv_input(run, tmp_path):
    path, (one, two) = saved(tmp_path / "x.csv", TABLE), ({"id": "1", "text": "a"}, {"id": "2", "text": "b\nb"})
    assert csv_rows(run("sort", path, parts=2, split_bytes=9)[1]) == [one, two, two]
    assert csv_rows(run("distinct", path, parts=2, split_bytes=9)[1]) == [one, two]
    assert csv_rows(run("grep", path, options={"pattern": "^a$"})[1]) == [one]


def test_sort_distinct_and_grep_keep_json_lines_verbatim(run, tmp_path):
    path, (two, _, one, again) = saved(tmp_path / "x.jsonl", OBJECTS), OBJECTS.splitlines()
    assert lines_of(run("sort", path, parts=2, split_bytes=9)[1]) == [one, two, again]
    assert lines_of(run("distinct", path, parts=2, split_bytes=9)[1]) == [one, two]
    assert lines_of(run("grep", path, options={"pattern": "1.10"})[1]) == [two]
    assert run("grep", path, options={"pattern": "null"}, output_format="csv")[1] == [b"id,v\r\n1,\r\n"]


def test_join_matches_rows_by_a_named_or_the_first_column(run, tmp_path):
    table, objects = saved(tmp_path / "x.csv", "v,id\nx,1\ny,3\n"), saved(tmp_path / "x.jsonl", OBJECTS)
    assert lines_of(run("join", table, objects, options={"column": "id"})[1]) == ['{"id": "1", "v": "x", "v_2": null}']
    assert run("join", table, table)[1] == [b"v,id,id_2\r\nx,1,1\r\ny,3,3\r\n"]
    assert "x.csv, the line at byte 5: a row has no column 'k'" in failure(
        run, "join", table, table, options={"column": "k"}
    )


@pytest.mark.parametrize(("keys", "count"), [(["\ufeffa", "b"], 1), (["a", "\ufeffb"], 0)])
def test_text_that_starts_like_a_byte_order_mark_gets_a_warning(keys, count):
    warnings = written([[(key, None) for key in keys]], "text")[2]
    assert ["U+FEFF" in warning for warning in warnings] == [True] * count


def test_parquet_reports_an_integer_that_does_not_fit_a_float_column():
    pytest.importorskip("pyarrow")
    with pytest.raises(Unwritable, match="9007199254740993.* of type double"):
        written([[({"a": 2**53 + 1}, None), ({"a": 0.5}, None)]], "parquet")
