"""Files that are read as Arrow tables, compared with the row reader and with pyarrow's own readers."""

import csv
import datetime
import gzip
import io
import json
import random

import pytest
from tests.apps.table_jobs import advised_columns
from tests.data.reading import read, saved
from tests.data.table_reading import JOB, table_of, tables_of

from tasksprint.apps.mapreduce import command
from tasksprint.data.inputs import plan
from tasksprint.data.inputs.listing import InputError
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.sdk import TaskFailed

pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")
reading = pytest.importorskip("tasksprint.data.inputs.tables.reading")

ROWS = 200_000  # With this many rows, the sample has gaps.


@pytest.fixture
def small_sample(monkeypatch):
    monkeypatch.setattr("tasksprint.data.inputs.tables.settling.PLACE_CELLS", 1_000)


def generated_csv(source, *, is_regular):
    cells = ["", "a", "b c", "x,y", 'say "hi"', "two\nlines", '"\n"', "é", "\r\n", "long " * 30, "1"]
    lines = []
    for _ in range(source.randint(40, 120)):
        text = io.StringIO()
        csv.writer(text, lineterminator="\n").writerow([source.choice(cells[1:]), *source.choices(cells, k=2)])
        lines.append(text.getvalue())
    others = ["\n", '5" nail,a,b\n', "a,b,c\r\n"] if is_regular else [",,\n", "a,b\n", '"a"b,c,d\n', "a,b,c,\n"]
    others += [] if is_regular else ["One,two ,three\n", " \n"]
    for line in source.choices(others, k=2):
        lines.insert(source.randint(35, len(lines)), line)
    return "one,two,three\n" + "".join(lines).removesuffix(source.choice(["", "\n"]))


@pytest.mark.slow
@pytest.mark.parametrize("is_regular", [True, False])
@pytest.mark.parametrize("seed", range(12))
def test_csv_tables_hold_the_rows_of_the_row_reader(tmp_path, monkeypatch, seed, is_regular):
    source = random.Random(seed)
    text = generated_csv(source, is_regular=is_regular).encode()
    path = saved(tmp_path / "t.csv", text) if seed % 4 else saved(tmp_path / "t.csv.gz", gzip.compress(text))
    monkeypatch.setattr("tasksprint.data.inputs.tables.parsing.BLOCK_BYTES", source.choice([20, 300, 1 << 20]))
    options = {"delimiter": ",", "header": 1, "split": source.choice([60, 500, 1 << 20])}
    wanted = read(path, **options)
    if is_regular:
        monkeypatch.setattr(reading, "item_blocks", None)  # pyarrow must parse all of it.
    tables, bad, warnings = tables_of(path, {"three": str, "one": str}, **options)
    rows = [{"three": row["three"] or None, "one": row["one"]} for row in wanted.items]
    assert (pyarrow.concat_tables(tables).to_pylist(), bad, warnings) == (rows, [], wanted.warnings)


def test_a_quote_that_would_swallow_a_row_is_refused(tmp_path):
    path = saved(tmp_path / "t.csv", "a,b\n" + "1,x\n" * ROWS + '2,"5 inch\n3,"6 inch\n' + "1,x\n" * 50_000)
    with pytest.raises((TaskFailed, InputError), match="is not valid CSV"):
        table_of(path, ["a"])


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        (["1", "", "-20", "0"], [1, None, -20, 0]),
        (["1", "0.5", "1e3"], [1.0, 0.5, 1000.0]),
        (["true", "False"], [True, False]),
        (["2024-02-29"], [datetime.date(2024, 2, 29)]),
        (["2024-02-29 10:00:01.5"], [datetime.datetime(2024, 2, 29, 10, 0, 1, 500_000)]),
        (["2024-02-29T10:00+01:00"], [datetime.datetime(2024, 2, 29, 9, tzinfo=datetime.UTC)]),
        *((["1", code], ["1", code]) for code in ("00501", "+4930123", "0x1F", "9" * 20, "12E3")),
        (["", "x", "NA"], [None, "x", "NA"]),
    ],
)
def test_a_type_is_inferred_only_if_it_changes_no_value(tmp_path, cells, values):
    path = saved(tmp_path / "t.csv", "name,value\n" + "".join(f"n,{cell}\n" for cell in cells))
    found = table_of(path, header=1)["value"].to_pylist()
    assert (found, list(map(type, found))) == (values, list(map(type, values)))


@pytest.mark.parametrize(
    ("name", "head", "line", "late"),
    [("t.csv", "n,m\n", "%s,x\n", late) for late in ("1.5", "007")] + [("t.jsonl", "", '{"n": %s}\n', "1.5")],
)
@pytest.mark.usefixtures("small_sample")
def test_a_value_outside_the_sample_is_a_bad_record_until_its_type_is_declared(tmp_path, name, head, line, late):
    path = saved(tmp_path / f"{name}.gz", gzip.compress((head + line % 1 * 5_000 + line % late + line % 2).encode()))
    tables, (message,), _ = tables_of(path, ["n"])
    assert pyarrow.concat_tables(tables)["n"].to_pylist() == [1] * 5_000 + [2]
    better = "string" if late == "007" else "float64"
    assert (
        "the line at byte" in message and "type int64" in message and message.endswith(f"columns={{'n': '{better}'}}")
    )
    assert table_of(path, {"n": "float64"})["n"][5_000].as_py() == float(late)
    assert table_of(path, {"n": str})["n"][5_000].as_py() == late


@pytest.mark.integration
def test_the_sample_includes_the_end_of_a_large_input(tmp_path):
    path = saved(tmp_path / "t.csv", "n,m\n" + "1234,x\n" * ROWS + "0.5,x\n")
    assert table_of(path, split=300_000).schema.types == [pyarrow.float64(), pyarrow.string()]


@pytest.mark.parametrize("odd", ["", "\n\n", ' {"id": 7}\n', '{"id": 7, "id": 8}\n'])
def test_json_tables_hold_the_objects_of_the_row_reader(tmp_path, odd):
    rows = [{"id": n, "day": "2024-01-01", "tags": ["a"] * (n % 3), "at": {"x": n / 2}} for n in range(200)]
    lines = [json.dumps(row) + "\n" for row in rows]
    path = saved(tmp_path / "t.jsonl", "".join([*lines[:100], odd, '{"at": {"y": 1}}\n', *lines[100:]]))
    assert table_of(path, split=999).to_pylist() == pyarrow.array(read(path).items).to_pylist()


@pytest.mark.usefixtures("small_sample")
def test_json_columns_outside_the_sample_are_refused(tmp_path):
    lines = '{"a": {"x": 1}}\n' * 5_000 + '{"a": {"x": 1}, "b": 2}\n{"a": {"y": 1}}\n[1]\n'
    path = saved(tmp_path / "t.jsonl.gz", gzip.compress(lines.encode()))
    with pytest.raises(TaskFailed, match="has the column 'b', which a sample of the input does not have: list the col"):
        tables_of(path)
    bad = tables_of(path, ["a"])[1]
    assert "{'y': 1} in the column 'a'" in bad[0] and "is not a row" in bad[1]
    with pytest.raises(InputError, match="has no column 'b', but 'a'. If only later rows have it, .* write columns="):
        tables_of(path, ["b"])
    assert pyarrow.concat_tables(tables_of(path, {"b": int})[0])["b"].drop_null().to_pylist() == [2]


def test_parquet_is_divided_by_row_group(tmp_path):
    table = pyarrow.table({"n": range(1_000), "text": pyarrow.array(map(str, range(1_000))).dictionary_encode()})
    parquet.write_table(table, path := tmp_path / "t.parquet", row_group_size=100)
    for split, count in ((path.stat().st_size, 1), (path.stat().st_size // 2 + 1, 2), (100, 10)):
        tables = tables_of(path, ["text", "n"], split)[0]
        assert len(tables) == count
        assert pyarrow.concat_tables(tables).to_pydict() == table.to_pydict()


@pytest.mark.parametrize("int96", [False, True])
def test_nanoseconds_are_kept_or_refused(tmp_path, monkeypatch, int96):
    monkeypatch.setattr("tasksprint.data.inputs.parquet.ROWS", 1)
    last = datetime.datetime(9999, 12, 31)  # pyarrow's nanoseconds overflow at this date.
    columns = {"late": [last, None], "whole": pyarrow.array([-86_400 * 10**9, 2_000], "timestamp[ns]")}
    columns["fine"] = pyarrow.array([1_000, 1_001], "timestamp[ns]")
    parquet.write_table(pyarrow.table(columns), path := tmp_path / "t.parquet", use_deprecated_int96_timestamps=int96)
    with pytest.raises(TaskFailed, match="the column 'fine' have nanoseconds.*round them in map_table"):
        read(path)
    assert table_of(path, ["late", "whole"])["late"].to_pylist() == [last, None]
    declared = None
    if int96:
        with pytest.raises(TaskFailed, match="the column 'fine' have nanoseconds") as error:
            table_of(path)
        declared = advised_columns(str(error.value))
        assert table_of(path, {"fine": "timestamp[us]"})["fine"].cast("int64").to_pylist() == [1, 1]
    assert table_of(path, declared)["fine"].cast("int64").to_pylist() == [1_000, 1_001]


@pytest.mark.parametrize("suffix", ["parquet", "csv"])
def test_the_files_of_an_input_get_one_schema(tmp_path, suffix):
    from pyarrow.csv import write_csv

    for year, columns in {2023: {"a": [1], "b": ["x"]}, 2024: {"B ": ["y"], "A": [0.5]}, 2025: {"a": [2]}}.items():
        path = saved(tmp_path / "in" / f"year={year}" / f"t.{suffix}", b"")
        (parquet.write_table if suffix == "parquet" else write_csv)(pyarrow.table(columns), path)
    assert table_of(tmp_path / "in", ["A"]).to_pydict() == {"A": [1.0, 0.5, 2.0]}
    with pytest.raises(TaskFailed, match=f"year=2025/t.{suffix} has no column 'b'") as error:
        table_of(tmp_path / "in")
    wanted = {"a": [1.0, 0.5, 2.0], "b": ["x", "y", None], "year": [2023, 2024, 2025]}
    assert table_of(tmp_path / "in", advised_columns(str(error.value))).to_pydict() == wanted


@pytest.mark.parametrize("columns", [None, ["city"], {"cents": str}])
@pytest.mark.parametrize("header", ["city,cents", "\ufeffCity, CENTS"])
def test_a_repeated_header_is_no_row_of_a_table(tmp_path, columns, header):
    assert len(table_of(saved(tmp_path / "t.csv", f"city,cents\nOslo,1\n{header}\nLima,2\n"), columns)) == 2


def test_a_stored_job_gets_the_tables_of_its_release(tmp_path):
    path = saved(tmp_path / "t.csv", "a,b,c\n,12E3,1\n")
    fields = pyarrow.schema({"a": pyarrow.string(), "b": pyarrow.float64(), "d": pyarrow.int64()})
    options = ReadOptions(schema=reading.TableSchema(fields, [], False).encoded())
    (block,) = (it for it in reading.table_blocks(plan.Range(str(path), 0, 14, 14, ""), options, 99, print) if it.items)
    assert block.items[0].to_pylist() == [{"a": "", "b": 12000.0, "d": None}]


@pytest.mark.parametrize(
    ("name", "text", "columns", "message"),
    [
        ("t.csv", "a,b\n1,2\n", ["c"], "has no column 'c', but 'a', 'b'"),
        ("t.csv", "a,b\n1,2\n", "a", "must be a list of names"),
        ("t.csv", "a,b\n1,2\n", {"a": "number"}, "unknown type 'number'"),
        ("t.txt", "a b\n", None, "has lines, but no columns"),
        ("t.jsonl", '{"a": 1}\n{"a": "x"}\n', None, "values of different types"),
        ("t.jsonl", '{"a": 1.5}\n{"a": true}\n', None, "values of different types"),
    ],
)
def test_impossible_columns_are_refused_before_the_job_starts(tmp_path, name, text, columns, message):
    with pytest.raises(InputError, match=message):
        tables_of(saved(tmp_path / name, text), columns)


def test_a_cell_that_could_mislead_another_task_of_a_remote_file_is_refused(tmp_path, monkeypatch):
    pytest.importorskip("fsspec")
    monkeypatch.setattr("tasksprint.data.inputs.csv_rows.REMOTE_REACH_BYTES", 20_000)
    monkeypatch.setattr("tasksprint.data.inputs.tables.settling.PLACE_CELLS", 10)
    monkeypatch.setattr("tasksprint.data.inputs.tables.settling.PLACE_BYTES", 100)
    monkeypatch.setattr("tasksprint.data.inputs.tables.settling.PLACES", 2)
    for lines in (1_000, 40_000):
        text = "a,b\n" + "0,0\n" * 300 + '1,"' + "2,3\n" * lines + '"\n' + "6,7\n" * 50_000
        url = f"file://{saved(tmp_path / 'x.csv', text)}"
        if lines == 1_000:
            assert len(table_of(url, {"b": str}, split=200_000)) == 50_301
    with pytest.raises(TaskFailed, match="cannot be divided among tasks"):
        tables_of(url, {"b": str}, split=200_000)


@pytest.mark.integration
def test_nullable_columns_of_pandas_stay_exact(tmp_path):
    pandas = pytest.importorskip("pandas")
    frame = pandas.DataFrame({"n": pandas.array([2**60 + 1, None], "Int64"), "m": [1, 2]}, index=["a", "b"])
    frame.to_parquet(path := tmp_path / "t.parquet")
    assert table_of(path, ["n"]).to_pandas().equals(frame[["n"]].reset_index(drop=True))
    assert table_of(path, {"n": str}).to_pandas()["n"][0] == str(2**60 + 1)


def advice_for(path, columns=None, **options):
    """Return the message with which reading fails."""
    with pytest.raises(TaskFailed) as error:
        table_of(path, columns, **options)
    return str(error.value)


@pytest.mark.usefixtures("small_sample")
def test_the_advice_for_late_numbers_names_the_word_among_them(tmp_path):
    path = saved(tmp_path / "t.csv.gz", gzip.compress(("m,n\n" + "x,\n" * 600 + "x,7\nx,-\n").encode()))
    assert "--missing='-'" in (message := advice_for(path, header=1))
    assert table_of(path, advised_columns(message), header=1, missing="-")["n"][600:].to_pylist() == [7, None]


@pytest.mark.usefixtures("small_sample")
@pytest.mark.parametrize(("usual", "late", "value"), [("1", "NA", None), ("1", " 2", 2), ("", "text", "text")])
def test_a_late_value_that_fits_needs_no_declaration(tmp_path, usual, late, value):
    path = saved(tmp_path / "t.csv.gz", gzip.compress(("m,n\n" + f"x,{usual}\n" * 600 + f"x,{late}\n").encode()))
    assert table_of(path, header=1)["n"][600:].to_pylist() == [value]


def test_named_words_are_missing_except_in_text(tmp_path):
    path = saved(tmp_path / "t.csv", "a,b,c\n1,x,0.5\n-999,-,-\n")
    assert table_of(path, missing=["-", "-999"]).to_pydict() == {"a": [1, None], "b": ["x", "-"], "c": [0.5, None]}
    with pytest.raises(InputError, match="--missing is an option for tables"):
        command.arguments([str(path)], job=JOB, missing="-")


@pytest.mark.usefixtures("small_sample")
@pytest.mark.parametrize(
    ("usual", "late", "value"),
    [
        ("1", "1.5", 1.5), ("1", "x", "x"), ("1", "007", "007"), ("", "7", 7), ("NA", "7", 7), ("true", "2.5", "2.5"),
        ("2024-01-01", "2024-01-01 10:00", datetime.datetime(2024, 1, 1, 10)), ("0.5", "12E3", "12E3"),
        ("1.9", "1.10", "1.10"),
        ("1", "9,5", 9.5), ("1", "1.200", 1.2), ("1'000", "1'000.5", 1000.5), ("", "1,200", 1200),
        ("", "31.01.2024", datetime.date(2024, 1, 31)), ("31/01/2024", "01/31/2024", "01/31/2024"),
    ],
)  # fmt: skip
def test_the_advice_for_a_late_value_keeps_all_rows_and_columns(tmp_path, usual, late, value):
    path = saved(tmp_path / "t.csv.gz", gzip.compress(("m|n\n" + f"x|{usual}\n" * 600 + f"x|{late}\n").encode()))
    for columns in None, ["m", "n"]:
        tables, *messages = tables_of(path, advised_columns(advice_for(path, columns, header=1)), header=1)
        assert messages == [[], []] and pyarrow.concat_tables(tables)[600:].to_pylist() == [{"m": "x", "n": value}]


@pytest.mark.parametrize(("odd", "values"), [('"NA"', [1, None]), ('"x"', ["1", "x"])])
def test_the_advice_for_mixed_json_keeps_all_columns(tmp_path, odd, values):
    path = saved(tmp_path / "t.jsonl", f'{{"a": 1, "b": 2}}\n{{"a": {odd}, "b": 3}}\n')
    with pytest.raises(InputError) as error:
        tables_of(path)
    assert table_of(path, advised_columns(str(error.value))).to_pydict() == {"a": values, "b": [2, 3]}


@pytest.mark.parametrize("late", ["large_string", "float64", "column"])
def test_a_parquet_file_outside_the_sample_fits_or_gets_advice(tmp_path, monkeypatch, late):
    monkeypatch.setattr("tasksprint.data.inputs.tables.settling._places", lambda files: files[:1])
    first = pyarrow.table({"text": ["a"], "n": [1]})
    second = {
        "large_string": first.cast(pyarrow.schema({"text": pyarrow.large_string(), "n": pyarrow.int64()})),
        "float64": pyarrow.table({"text": ["a"], "n": [0.5]}),
        "column": first.append_column("more", [["b"]]),
    }[late]
    for name, table in ("1", first), ("2", second):
        parquet.write_table(table, saved(tmp_path / "in" / f"{name}.parquet", b""))
    try:
        messages = tables_of(tmp_path / "in")[2]
    except TaskFailed as error:
        messages = [str(error)]
    assert bool(messages) == (late != "large_string")
    found = table_of(tmp_path / "in", advised_columns(messages[-1]) if messages else None)
    assert found[1:].to_pylist() == second.to_pylist()


@pytest.mark.parametrize(
    ("name", "content", "columns", "advice", "options"),
    [
        ("t.txt", "a,b\n1,é\n", None, "name its --input-format", {"input_format": "csv"}),
        ("t.csv", "a,b\n1,é\n".encode("cp1252"), None, "name the file's --encoding", {"encoding": "cp1252"}),
        ("t.csv", "a,b\n-,x\n1,é\n", {"a": int, ...: None}, "add --missing='-'", {"missing": "-"}),
    ],
)
def test_an_advised_option_gives_the_whole_table(tmp_path, name, content, columns, advice, options):
    with pytest.raises((TaskFailed, InputError), match=advice):
        table_of(path := saved(tmp_path / name, content), columns)
    tables, *messages = tables_of(path, columns, **options)
    assert messages == [[], []] and pyarrow.concat_tables(tables).to_pylist()[-1] == {"a": 1, "b": "é"}
