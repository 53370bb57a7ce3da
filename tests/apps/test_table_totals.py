"""A total row fails the aggregates that would count it, and no other job."""

import gzip
import operator
import zipfile

import pytest
from tests.apps.mapreduce_jobs import failure, lines_of
from tests.apps.table_jobs import load_compiled_modules, pyarrow, unchanged
from tests.data.reading import saved

pytestmark = pytest.mark.integration
SALES = "city,cents\n" + "Oslo,3\nLima,7\n" * 100 + "Total,1000\n"
REFUSAL = "sales.csv ends in a row labelled 'Total', the sum of the rows above: use --total-row drop"
JOB = """
columns = ["cents"]

def map_table(table):
    yield "all", sum(table["cents"].to_pylist())

def reduce(key, sums):
    yield key, sum(sums)
"""


@pytest.fixture
def sales(tmp_path):
    load_compiled_modules()
    return str(saved(tmp_path / "sales.csv", SALES))


def total_of(tables):
    return next(iter(tables.aggregate(total=("cents", "sum"))))["total"]


def cities(table):
    return table.filter(pyarrow.compute.not_equal(table["city"], "Total"))


def test_a_job_with_reduce_fails_until_the_row_is_dropped_or_kept(run, sales):
    assert REFUSAL in failure(run, JOB, sales, split_bytes=500)
    assert lines_of(run(JOB, sales, split_bytes=500, total_row="drop")[1]) == ["all\t1000"]
    assert lines_of(run(JOB, sales, total_row="keep")[1]) == ["all\t2000"]


def test_the_aggregates_of_a_collection_fail(read, sales):
    tables = read(sales).map_tables(unchanged)
    for result in read(sales).aggregate(rows=(None, "count")), tables.reduce_by_key(operator.add):
        with pytest.raises(AssertionError, match=REFUSAL):
            list(result)
    assert total_of(read(sales, total_row="drop")) == 1000


def cents(row):
    return "all", int(row["cents"] or 0)


def sum_of(rows):
    return dict(rows.map(cents).reduce_by_key(operator.add))["all"]


def is_city(row):
    return row["city"] != "Total"


@pytest.mark.parametrize(
    "aggregate",
    [sum_of, lambda rows: rows.count_by(len), lambda rows: rows.top(1, cents), lambda rows: rows.group(len)],
    ids=["reduce_by_key", "count_by", "top", "group"],
)
def test_the_aggregates_of_rows_fail_too(read, sales, aggregate):
    with pytest.raises(AssertionError, match=REFUSAL):
        list(aggregate(read(sales)))


def test_rows_may_drop_keep_filter_or_sort_the_total(read, sales):
    assert sum_of(read(sales, total_row="drop")) == sum_of(read(sales).filter(is_city)) == 1000
    assert sum_of(read(sales, total_row="keep")) == 2000
    assert len(list(read(sales).sort(cents))) == 201


@pytest.mark.parametrize("total", [total_of, sum_of])
def test_each_compressed_file_has_its_own_total(read, tmp_path, sales, total):
    with zipfile.ZipFile(archive := tmp_path / "a.zip", "w") as file:
        file.write(sales, "sales.csv")
    paths = str(archive), str(saved(tmp_path / "b.csv.gz", gzip.compress(f"{SALES}\n".encode())))
    for path in paths:
        with pytest.raises(AssertionError, match="ends in a row labelled 'Total'"):
            total(read(path))
    assert total(read(*paths, total_row="drop")) == 2000


@pytest.mark.parametrize("total", [total_of, sum_of])
@pytest.mark.parametrize(("last", "wanted"), [("Total,4", 12), ("Rome,8", 16)])
def test_a_row_without_the_label_or_the_sum_is_counted(read, tmp_path, sales, total, last, wanted):
    path = saved(tmp_path / "a.csv", f"id,city,cents\n1,Oslo,3\n2,Lima,5\n3,{last}\n")
    assert total(read(str(path))) == wanted


@pytest.mark.parametrize("total", [total_of, sum_of])
@pytest.mark.parametrize("split_bytes", [16, 1000])
def test_notes_below_the_total_do_not_hide_it(read, tmp_path, sales, total, split_bytes):
    path = str(saved(tmp_path / "a.csv", "year,cents\n2023,3\n2024,4\nTotal,7\nSource: the survey of 2024,\n"))
    with pytest.raises(AssertionError, match="labelled 'Total', the sum of the rows above"):
        total(read(path, split_bytes=split_bytes))
    assert total(read(path, split_bytes=split_bytes, total_row="drop")) == 7


@pytest.mark.parametrize(
    "rows",
    [
        "N,Oslo,3 N,Lima,4 N,Subtotal,7 S,Pune,5 S,Subtotal,5 Grand_Total,,12",
        "N,Oslo,3 N,Lima,4 N_Total,,7 S,Pune,5 S_Total,,5 Total,,12",
        "N,Oslo,3 N,Lima,4 N_Total,,7 S,Pune,5 S_Total,,5",
        "N,,7 ,Oslo,3 ,Lima,4 S,,5 ,Pune,5 Grand_Total,,12",
    ],
)
@pytest.mark.parametrize("total", [total_of, sum_of])
def test_subtotals_fail_an_aggregate(read, tmp_path, sales, total, rows):
    path = saved(tmp_path / "a.csv", "region,city,cents\n" + rows.replace(" ", "\n").replace("_", " "))
    with pytest.raises(AssertionError, match="has subtotals: use --total-row keep, and filter"):
        total(read(str(path)))


def test_a_row_that_is_filtered_out_or_only_copied_does_no_harm(read, sales):
    assert total_of(read(sales).map_tables(cities)) == 1000
    assert len(list(read(sales).map_tables(unchanged).sort(operator.itemgetter("cents")))) == 201


def test_a_company_called_total_is_counted(read, tmp_path, sales):
    path = saved(tmp_path / "oil.csv", "name,year,cents\nShell,2024,5\nTotal,2024,7\n")
    assert total_of(read(str(path))) == 12


def test_a_join_fails_only_if_both_sides_have_the_row(read, tmp_path, sales):
    people = "city,people\nOslo,1\nLima,2\n"
    assert total_of(read(sales).join(read(str(saved(tmp_path / "a.csv", people))), on="city")) == 1000
    with pytest.raises(AssertionError, match=REFUSAL):
        total_of(read(sales).join(read(str(saved(tmp_path / "b.csv", people + "Total,3\n"))), on="city"))
