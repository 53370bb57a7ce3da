"""Joins on named columns and aggregates give the results of pandas, and a likely mistake causes a warning."""

import random
from datetime import date, timedelta

import pytest
from tests.apps.table_jobs import SAME, advised_columns, load_compiled_modules, pyarrow, table_in, unchanged
from tests.data.reading import saved

from tasksprint.apps.mapreduce.task_state import STATE, TaskState
from tasksprint.data.inputs.notices import Warnings
from tasksprint.executor.collection.aggregate import Aggregate
from tasksprint.executor.collection.table_join import TableJoin
from tasksprint.sdk import TaskFailed

pandas = pytest.importorskip("pandas")
pytestmark = pytest.mark.integration
ORDERS, CUSTOMERS = "order_id,customer_id,cents\n1,2,100\n2,1,50\n3,2,7\n", "customer_id,name\n1,Ann\n2,Bo\n"


@pytest.fixture(autouse=True)
def warnings():
    load_compiled_modules()
    token, found = STATE.set(TaskState(input_bytes=30 << 20)), Warnings()
    found.make_current()
    yield found
    STATE.reset(token)


def shuffled(gathering, *sides):
    """Return the rows that a shuffle makes of frames, each of which arrives in three tables."""
    buckets = {}
    for side, frame in enumerate(sides):
        tables = [pyarrow.Table.from_pandas(frame[start::3], preserve_index=False) for start in range(3)]
        for number, value in gathering.records(tables, side):
            buckets.setdefault(number, []).append(value)
    tables = [each for values in buckets.values() for each in gathering.items(values)]
    return [row for table in tables if type(table) is pyarrow.Table for row in table.to_pylist()]


def rows_of(frame):
    return pyarrow.Table.from_pandas(frame, preserve_index=False).to_pylist()


def random_frame(seed, count, **choices):
    source = random.Random(seed)
    return pandas.DataFrame({name: source.choices(values, k=count) for name, values in choices.items()})


@pytest.mark.parametrize("on", [["shop"], ["day", "shop"], ["shop", "kind", "day"]])
@pytest.mark.parametrize("is_unique", [False, True])
@pytest.mark.parametrize("has_values", [False, True])
def test_a_join_on_named_columns_is_that_of_pandas(on, is_unique, has_values):
    left = random_frame(1, 90, n=range(99), day=range(5), shop=["a", "b", "c", None], kind=[True, False])
    right = random_frame(2, 40, kind=[True, False], shop=["b", "c", "d", None], n=range(99), day=[0.0, 1.0, 1.5, 4.0])
    right = (right.drop_duplicates(on) if is_unique else right)[right.columns if has_values else on]
    matchable = right[right.day != 1.5].astype({"day": int}) if "day" in on else right
    wanted = left.merge(matchable.dropna(subset=on), on=on, suffixes=("", "_right"))  # pandas would match nulls.
    assert len(wanted) and sorted(map(str, shuffled(TableJoin(tuple(on)), left, right))) == sorted(
        map(str, rows_of(wanted))
    )


@pytest.mark.slow
def test_a_join_of_unrelated_first_columns_fails_and_the_advice_works(read, tmp_path):
    orders, customers = read(saved(tmp_path / "o.csv", ORDERS), parts=1), read(saved(tmp_path / "c.csv", CUSTOMERS))
    pairs = orders.map_tables(unchanged).join(customers.map_tables(unchanged))
    for joined in (pairs, pairs.map_tables(unchanged)):
        with pytest.raises(AssertionError, match="on='customer_id'"):
            list(joined)
    with pytest.raises(AssertionError, match="different columns, 'order_id' and 'id'.*on="):
        list(orders.map_tables(unchanged).join(read(saved(tmp_path / "i.csv", "id\n1\n")).map_tables(unchanged)))
    sums = orders.join(customers, on="customer_id").aggregate("name", total=("cents", "sum"))
    assert {row["name"]: row["total"] for row in sums} == {"Ann": 50, "Bo": 107} and not read.warnings
    with pytest.raises(AssertionError, match="needs one column 'cents', but its right side has"):
        list(orders.join(customers, on="cents"))
    for other, on in [(customers, []), (customers, 1), (customers.map(str), "name")]:
        with pytest.raises(ValueError, match="on must be|with on= must"):
            orders.join(other, on=on)


def trips():
    frame = random_frame(3, 60, zone="AB", fare=[1, 20, 70, 500], took=[60, 600, 7_200, None], day=range(90))
    frame["took"] = pandas.to_timedelta(frame.took, unit="s").dt.as_unit("ns")
    days = pandas.Series(pandas.Timestamp(2024, 1, 1) + pandas.to_timedelta(frame.day, unit="D")).where(frame.day > 9)
    return frame.assign(band=pandas.cut(frame.fare, [0, 50, 100]), month=days.dt.to_period("M"))


def as_key(value):
    if isinstance(value, pandas.Interval):
        return {"left": int(value.left), "right": int(value.right)}
    return None if pandas.isna(value) else str(value) if isinstance(value, pandas.Period) else value


@pytest.mark.parametrize("keys", [[], ["zone"], ["band"], ["month"], ["took"], ["zone", "band", "month"]])
def test_durations_bins_and_periods_are_aggregated_as_in_pandas(keys):
    frame, functions = trips(), ("sum", "mean", "min", "max", "count")
    results = (*((each, "took", each) for each in functions), ("bands", "band", "count"))
    found = shuffled(Aggregate(tuple(keys), results), frame)
    groups = list(iter(frame.groupby(keys, dropna=False, observed=True))) if keys else [((), frame)]
    assert len(found) == len(groups)
    for values, group in groups:
        (row,) = (each for each in found if [each[key] for key in keys] == list(map(as_key, values)))
        assert (row["count"], row["bands"]) == (group.took.count(), group.band.count())
        for name in functions[:4]:
            assert abs(row[name] - group.took.agg(name)) <= timedelta(microseconds=1) if row["count"] else not row[name]


@pytest.mark.parametrize(
    ("keys", "column", "function"),
    [(("list",), "n", "sum"), ((), "list", "max"), ((), "band", "min"), ((), "band", "sum"), ((), "half", "max")],
)
def test_what_aggregate_cannot_do_gets_advice(keys, column, function):
    frame = pandas.DataFrame(
        {"n": [1], "list": [[1]], "band": pandas.cut([1], 2), "half": pandas.Series([1], dtype="f2")}
    )
    with pytest.raises(TaskFailed, match="in map_tables"):
        shuffled(Aggregate(keys, (("r", column, function),)), frame)


@pytest.mark.slow
def test_a_total_and_a_csv_header_need_no_rows(run, read, tmp_path):
    orders, empty = read(saved(tmp_path / "o.csv", ORDERS), parts=1), saved(tmp_path / "e.csv", "order_id,n\n")
    assert list(orders.aggregate(rows=(None, "count"))) == [{"rows": 3}]
    unmatched = orders.join(read(saved(tmp_path / "u.csv", "order_id\n9\n")), on="order_id")
    header = b"order_id,customer_id,cents\r\n"
    for nothing in (orders.map_tables(lambda table: table[:0]), unmatched):
        assert list(nothing.aggregate(total=("cents", "sum"), rows=(None, "count"))) == [{"total": None, "rows": 0}]
        assert nothing.write("out", output_format="csv") == [header]
    assert list(read(empty).aggregate(rows=("n", "count"))) == [{"rows": 0}]
    assert run(SAME, empty, output_format="csv")[1] == [b"order_id,n\r\n"]


@pytest.mark.parametrize(
    ("cells", "fails"),
    [
        *((each, True) for each in ("12|<5|100", "12|about 5|100", "5 kg|10 kg", "5|10", "1/5/2024|12/1/2023")),
        *((each, False) for each in ("Oslo|Lima", "00501|10001", "09:05|10:30", "2024-01|2023-12", "p9|p10")),
    ],
)
def test_min_and_max_fail_if_text_is_in_another_order_than_its_values_unless_it_is_declared(cells, fails):
    frame, results = pandas.DataFrame({"x": cells.split("|") * 7}).sort_values("x"), (("r", "x", "max"),)
    if fails:
        with pytest.raises(TaskFailed, match="would be alphabetical.*write columns="):
            shuffled(Aggregate((), results), frame)
    assert shuffled(Aggregate((), results, ("x",) * fails), frame) == [{"r": frame.x.max()}]


def test_max_fails_if_text_is_out_of_order_only_across_tables():
    with pytest.raises(TaskFailed, match="would be alphabetical.*'x': 'int64'"):
        shuffled(Aggregate((), (("r", "x", "max"),)), pandas.DataFrame({"x": ["9", "10"]}))


def test_min_and_max_do_not_ignore_the_order_of_categories(read, tmp_path):
    frame = pandas.DataFrame({"size": pandas.cut([1, 9], 2, labels=["small", "large"])})
    with pytest.raises(TaskFailed, match="order of its categories"):
        shuffled(Aggregate((), (("r", "size", "max"),)), frame)
    frame.to_parquet(path := tmp_path / "t.parquet")
    with pytest.raises(AssertionError, match="order of its categories"):
        list(read(path).aggregate(r=("size", "max")))


DAYS = "shop,day\nOslo,02/01/2024\nOslo,01/02/2024\n"


def latest_by_pyarrow(table):
    return table.group_by("shop").aggregate([("day", "max")])


def latest_by_pandas(table):
    return table.to_pandas().groupby("shop").day.max()


@pytest.mark.slow
@pytest.mark.parametrize("function", [None, latest_by_pyarrow, latest_by_pandas])
def test_the_maximum_of_ambiguous_dates_fails_and_names_the_declaration(read, tmp_path, function):
    def latest(**options):
        days = read(saved(tmp_path / "t.csv", DAYS), parts=1, **options)
        (row,) = days.map_tables(function) if function else days.aggregate("shop", last=("day", "max"))
        return list(row.values())[1]

    with pytest.raises(AssertionError, match="'day' is text because of cells such as '02/01/2024'") as error:
        latest()
    assert latest(columns=advised_columns(str(error.value))) == date(2024, 2, 1)
    assert latest(columns={"shop": None, "day": "string"}) == "02/01/2024"


def test_a_copy_of_an_ambiguous_column_keeps_its_text(run, tmp_path):
    (table,) = run(SAME, saved(tmp_path / "t.csv", DAYS), output_format="parquet")[1]
    assert table_in([table])["day"] == pyarrow.chunked_array([["02/01/2024", "01/02/2024"]])
