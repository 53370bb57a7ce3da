"""Jobs and collections on Arrow tables, compared with plain Python on the same rows."""

import csv
import operator
import random
import subprocess
import sys
from collections import Counter

import pytest

from tasksprint import Executor, MapReduceFailed

pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")


source = random.Random(1)
SALES = [(f"p{source.randrange(400)}", source.randrange(5), source.randrange(1_000)) for _ in range(3_000)]
PRODUCTS = [(f"p{number % 300}", f"kind {number % 7}", [number]) for number in range(320)]


@pytest.fixture(scope="module")
def ex():
    with Executor(2) as executor:
        yield executor


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tables")
    with open(folder / "sales.csv", "w", newline="") as file:
        csv.writer(file).writerows([("product", "shop", "cents"), *SALES])
    columns = dict(zip(("name", "kind", "cents"), zip(*PRODUCTS, (None, "none", []), strict=True), strict=True))
    parquet.write_table(pyarrow.table(columns), folder / "products.parquet", row_group_size=50)
    return folder / "sales.csv", folder / "products.parquet"


def totals(pairs):
    found = Counter()
    for key, value in pairs:
        found[key] += value
    return dict(found)


@pytest.mark.slow
def test_a_returned_table_is_pairs_for_reduce_and_rows_otherwise(ex, files, tmp_path):
    found = ex.mapreduce(
        files[0],
        columns=["shop", "cents"],
        map_table=lambda table: table.group_by("shop").aggregate([("cents", "sum")]),
        reduce=lambda shop, sums: [(shop, sum(sums))],
        sort_outputs=True,
        split_bytes=9_000,
        parts=2,
    )
    assert found == sorted(totals((shop, cents) for _, shop, cents in SALES).items())
    ex.mapreduce(files[0], map_table=lambda table, source: table, output=tmp_path / "out", output_format="parquet")
    assert [tuple(row.values()) for row in parquet.read_table(tmp_path / "out").to_pylist()] == SALES


@pytest.mark.slow
def test_tables_are_joined_with_tables_and_with_rows(ex, files):
    sales = ex.read(files[0], split_bytes=9_000, parts=2).map_tables(lambda table: table, ["product", "cents"])
    products = ex.read(files[1])
    wanted = [(name, cents, *rest) for name, _, cents in SALES for other, *rest in PRODUCTS if name == other]
    renamed = products.map_tables(lambda table: table.rename_columns(["product", *table.column_names[1:]]))
    rows = list(sales.join(renamed).map_tables(lambda table: table))
    assert list(rows[0]) == ["product", "cents", "kind", "cents_right"]
    assert sorted(tuple(row.values()) for row in rows) == sorted(wanted)
    pairs = sales.join(products.map(lambda row: (row["name"], row["kind"]))).map(lambda pair: pair[1][::-1])
    assert dict(pairs.reduce_by_key(operator.add)) == totals((kind, cents) for _, cents, kind, _ in wanted)


@pytest.mark.slow
def test_mistakes_with_tables_are_errors(ex, files):
    sales, products = (ex.read(path, skip=5) for path in files)
    with pytest.raises(MapReduceFailed, match=r"(?s)ZeroDivisionError.*sales\.csv, rows 1 to 3,000"):
        list(sales.map_tables(lambda table: 1 / 0))
    shops = sales.map_tables(lambda it: it.rename_columns(["name"]), ["shop"])
    with pytest.raises(MapReduceFailed, match="keys of a join must have one type"):
        list(shops.join(products.map_tables(lambda it: it)).map_tables(list))
    with pytest.raises(ValueError, match="map_tables must follow read"):
        sales.map(dict).map_tables(list)
    with pytest.raises(ValueError, match="^aggregate and map_tables .* filter and convert rows in map_tables"):
        sales.filter(bool).aggregate("shop", rows=(None, "count"))
    with pytest.raises(TypeError, match="'columns' needs map_table"):
        list(ex.read(files[0], columns=["shop"]))
    with pytest.raises(MapReduceFailed, match="join needs .* but got the row"):
        list(sales.map(lambda row: {"a": 1, "b": 2}).join(products.map(lambda row: ("a", 3))))


@pytest.mark.slow
def test_null_keys_match_nothing_and_empty_strings_of_json_match(ex, tmp_path):
    (tmp_path / "t.jsonl").write_text('{"k": null, "v": 1}\n{"k": "", "v": 2}\n')
    side = ex.read(tmp_path / "t.jsonl").map_tables(lambda table: table)
    assert list(side.join(side)) == [("", (2, 2))]


def test_the_command_line_names_missing_words(tmp_path):
    (tmp_path / "t.csv").write_text("name,n\na,9\nb,-\nc,100\nd,?\n")
    (tmp_path / "job.py").write_text("def map_table(table):\n    return table\n")
    words = ["run", "mapreduce", "job.py", "t.csv", "--missing=-", "--missing", "?", "--output-format", "parquet"]
    command = [sys.executable, "-m", "tasksprint", *words, "--output", "out"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "warning" not in done.stderr.lower(), done.stderr
    assert parquet.read_table(tmp_path / "out")["n"].to_pylist() == [9, None, 100, None]
