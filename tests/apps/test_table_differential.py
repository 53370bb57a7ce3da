"""Generated tables are copied, aggregated and joined, and the results compared with pyarrow's and DuckDB's."""

import csv
import datetime
import json
import random

import pytest
from tests.apps.table_jobs import advised_columns, load_compiled_modules, parquet, pyarrow, table_in, unchanged

from tasksprint.data.inputs.listing import InputError

RESULTS = {
    "rows": (None, "count"), "n": ("amount", "count"), "total": ("amount", "sum"), "mean": ("amount", "mean"),
    "least": ("amount", "min"), "last": ("day", "max"),
}  # fmt: skip
SELECT = "count(*), count(amount), sum(amount), avg(amount), min(amount), max(day)"


def generated(source):
    """Return a table whose amounts may have nulls, begin late, or turn into fractions late."""
    count, keys = source.choice([1, 7, 150]), source.choice([2, 40])
    nulls, late = source.choice([0, 0.3, 0.9]), source.choice(["", "fraction", "start"])
    amounts = [None if source.random() < nulls else source.randint(-99, 999) for _ in range(count)]
    if late == "start":
        amounts[: count // 2] = [None] * (count // 2)
    amounts[-1] = 0.25 if late == "fraction" else 5
    columns = {
        "id": [None if row and source.random() < nulls / 3 else source.randrange(keys) for row in range(count)],
        "city": [*source.choices(["Oslo", "a,b", 'say "é"', "NA"], k=count - 1), "Lima"],
        "amount": amounts,
        "day": [datetime.date(2024, 1, 1) + datetime.timedelta(source.randrange(400)) for _ in range(count)],
    }
    return pyarrow.table(columns)


def save(table, folder, source):
    """Write a table as one or more files of one format. Return it with the types that this format keeps."""
    folder.mkdir()
    form, word = source.choice(["csv", "csv", "jsonl", "parquet"]), source.choice(["", "NA", "\\N"])
    if form == "jsonl" and "day" in table.column_names:
        table = table.set_column(3, "day", table["day"].cast(pyarrow.string()))
    step = -(-len(table) // source.choice([1, 3]))
    for start in range(0, len(table), step):
        part, path = table.slice(start, step), folder / f"{start:03}.{form}"
        rows = [
            {name: int(x) if type(x) is float and x % 1 == 0 else x for name, x in row.items()}
            for row in part.to_pylist()
        ]
        if form == "parquet":
            parquet.write_table(part, path, row_group_size=40)
        elif form == "jsonl":
            path.write_text("".join(json.dumps(row) + "\n" for row in rows))
        else:
            with path.open("w", newline="") as file:
                csv.writer(file).writerows(
                    [table.column_names, *([word if x is None else x for x in row.values()] for row in rows)]
                )
    return table


def copied(read, folder):
    """Copy an input and follow the advice of each message. Return the copy, and the `columns` that it took."""
    columns = None
    for _ in range(6):
        try:
            files = read(folder, split_bytes=2_000).map_tables(unchanged, columns).write("out", output_format="parquet")
            if not read.warnings:
                return table_in(files), columns
            message = read.warnings[0]
        except (AssertionError, InputError) as error:
            message = str(error)
        columns = advised_columns(message)
    raise AssertionError(f"the advice does not end: {message}")


def comparable(rows):
    return sorted((tuple(round(float(x), 6) if type(x) in (int, float) else x for x in row) for row in rows), key=repr)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=pytest.mark.integration if seed < 4 else pytest.mark.slow) for seed in range(40)]
)
def test_generated_tables_agree_with_pyarrow_and_duckdb(read, tmp_path, monkeypatch, seed):
    database, source = pytest.importorskip("duckdb").connect(config={"threads": 1}), random.Random(seed)
    load_compiled_modules()
    monkeypatch.setattr("tasksprint.data.inputs.tables.settling.PLACE_CELLS", source.choice([12, 70_000]))
    monkeypatch.setattr("tasksprint.executor.collection.buckets.BUCKET_BYTES", source.choice([1, 500, 1 << 20]))
    monkeypatch.setattr("tasksprint.executor.collection.aggregate.MERGE_ROWS", source.choice([1, 1 << 18]))
    ids = source.choice([list(range(0, 40, 2)), source.choices(range(5), k=9), [77]])
    sales = save(generated(source), tmp_path / "sales", source)
    kinds = save(pyarrow.table({"id": ids, "kind": [f"k{each % 3}" for each in ids]}), tmp_path / "kinds", source)
    database.register("sales", sales)
    database.register("kinds", kinds)

    copy, columns = copied(read, "sales")
    assert copy.equals(sales)

    left = read("sales", split_bytes=source.choice([1_000, 1 << 20]), parts=2).map_tables(unchanged, columns)
    found = comparable(row.values() for row in left.aggregate(["city", "id"], **RESULTS))
    assert found == comparable(database.sql(f"SELECT city, id, {SELECT} FROM sales GROUP BY ALL").fetchall())
    wanted = sales.group_by(["city", "id"]).aggregate([([], "count_all"), *list(RESULTS.values())[1:]])
    assert found == comparable(row.values() for row in wanted.to_pylist())

    joined = left.join(read("kinds").map_tables(unchanged)).aggregate("kind", **RESULTS)
    wanted = database.sql(f"SELECT kind, {SELECT} FROM sales JOIN kinds USING (id) GROUP BY ALL").fetchall()
    assert comparable(row.values() for row in joined) == comparable(wanted)
    assert not read.warnings
