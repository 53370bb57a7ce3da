"""Each type of a pandas column reaches Parquet output. The oracle is release 0.4, which wrote the rows of a table."""

import inspect
import io
from datetime import date
from decimal import Decimal

import pytest
from tests.apps.table_jobs import load_compiled_modules, parquet, pyarrow, table_in, unchanged

from tasksprint.apps.mapreduce import parquet_table
from tasksprint.apps.mapreduce.tables import Spool, spooled
from tasksprint.apps.mapreduce.writing import WriteOptions

pandas = pytest.importorskip("pandas")
compute = pytest.importorskip("pyarrow.compute")
returned = pytest.importorskip("tasksprint.apps.mapreduce.returned_tables")
pytestmark = pytest.mark.integration


def own_columns():
    days = pandas.to_datetime(["2024-01-01", "2024-03-05", None]).as_unit("us")
    numbers = ("Int8", "UInt64", "Float32", "boolean")
    columns = {
        **{name: pandas.array([1, 0, None], name) for name in numbers},
        **{name: pandas.Series(["a", "b", None], dtype=name) for name in ("object", "string", "string[pyarrow]")},
        "datetime": days,
        "zoned": days.tz_localize("Europe/Oslo"),
        "timedelta": days - days[0],
        "period": days.to_period("M"),
        "interval": pandas.arrays.IntervalArray.from_tuples([(0, 1), (1, 2.5), None]),
        "date": [date(2024, 1, 1), date(2024, 1, 2), None],
        "decimal": [Decimal("1.5"), Decimal("2.5"), None],
        "tuple": [(1, 2), (3, 4), None],
    }
    columns |= {f"categories of {name}": pandas.Series(each).astype("category") for name, each in columns.items()}
    return columns | {"cut": pandas.cut([1, 5, 99], [0, 3, 9]), "offset": [pandas.DateOffset(months=1)] * 3}


def arrow_columns():
    codes, numbers = pyarrow.array([0, 1, 0], "int8"), pyarrow.array([1, 1, None])
    lists = pyarrow.DictionaryArray.from_arrays(codes, [[1], [2]])
    arrays = {
        "list": pyarrow.array([[1], [], None]),
        "struct": pyarrow.array([{"a": 1}, {"a": None}, None]),
        "fixed binary": pyarrow.array([b"a", b"b", None], pyarrow.binary(1)),
        "hundreds": pyarrow.array([Decimal(100), Decimal(200), None], pyarrow.decimal128(5, -2)),
        "union": pyarrow.UnionArray.from_sparse(codes, [numbers, pyarrow.array([1.5, 2.5, 3.5])]),
        "runs": compute.run_end_encode(numbers),
        "null category": pyarrow.DictionaryArray.from_arrays(codes, ["a", None]),
        "categories in a struct": pyarrow.StructArray.from_arrays([lists], ["a"]),
        "categories in a list": pyarrow.ListArray.from_arrays([0, 1, 2, 3], lists),
    }
    return {name: pandas.arrays.ArrowExtensionArray(array) for name, array in arrays.items()}


COLUMNS = own_columns() | arrow_columns()
WAYS = {  # What each task of a job returns.
    "whole": lambda frame: [[frame]],
    "pieces": lambda frame: [[frame[:0]], [frame[2:], frame[:1]], [frame[1:2]]],
    "lacking": lambda frame: [[frame, frame[["id"]], ({"id": 4}, None)]],
    "arrow": lambda frame: [[pyarrow.Table.from_pandas(frame)]],
}


def written(tasks, folder, *, keeps_tables):
    paths = [folder / str(number) for number in range(len(tasks))]
    for path, results in zip(paths, tasks, strict=True):
        with path.open("wb") as file:
            pairs = returned.as_keys(returned.results_of(results), keeps_tables=keeps_tables)
            Spool(file, "parquet", pytest.fail).add(pairs)
    columns = parquet_table.merged_columns(parquet_table.columns_of(spooled(path)) for path in paths)
    files = [io.BytesIO() for _ in paths]
    for path, file in zip(paths, files, strict=True):
        parquet_table.write(spooled(path), columns, file, WriteOptions())
    return table_in(file.getvalue() for file in files)


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_a_table_is_written_with_the_values_of_its_rows(way, tmp_path):
    for name, column in COLUMNS.items():
        tasks = WAYS[way](pandas.DataFrame({"id": [1, 2, 3], name: column}))
        table, rows = (written(tasks, tmp_path, keeps_tables=each) for each in (True, False))
        assert table.to_pylist() == rows.to_pylist()
        assert len(table.to_pandas()) == len(rows)


@pytest.mark.parametrize("name", ["zoned", "timedelta", "period"])
def test_pandas_reads_the_values_of_categories_back_with_their_type(name, tmp_path):
    table = written([[pandas.DataFrame({"x": COLUMNS[f"categories of {name}"]})]], tmp_path, keeps_tables=True)
    pandas.testing.assert_frame_equal(table.to_pandas(), pandas.DataFrame({"x": COLUMNS[name]}))


def with_bands(table):
    frame = table.to_pandas()
    return frame.assign(band=pandas.cut(frame.n, [0, 3, 9]))


@pytest.mark.slow
def test_a_job_and_a_collection_write_the_intervals_of_cut(run, read, tmp_path):
    load_compiled_modules()
    parquet.write_table(pyarrow.table({"n": [1, 5]}), path := tmp_path / "t.parquet")
    job = f"import pandas\n{inspect.getsource(with_bands)}\nmap_table = with_bands\n"
    bands = read(path).map_tables(with_bands)
    joined = bands.join(read(path).map_tables(unchanged)).map_tables(unchanged)
    outputs = [run(job, path, output_format="parquet")[1]]
    for files in outputs + [each.write("out", output_format="parquet") for each in (bands, joined)]:
        found = sorted(table_in(files).to_pylist(), key=str)
        assert found == [{"n": 1, "band": {"left": 0, "right": 3}}, {"n": 5, "band": {"left": 3, "right": 9}}]
