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


def as_one_group(table):
    return table.set_column(0, "city", [["all"] * len(table)])


def cities(table):
    return table.filter(pyarrow.compute.not_equal(table["city"], "Total"))


def test_a_job_with_reduce_fails_until_the_row_is_dropped_or_kept(run, sales):
    assert REFUSAL in failure(run, JOB, sales, split_bytes=500)
    assert lines_of(run(JOB, sales, split_bytes=500, total_row="drop")[1]) == ["all\t1000"]
    assert lines_of(run(JOB, sales, total_row="keep")[1]) == ["all\t2000"]


def test_the_aggregates_of_a_collection_fail(read, sales):
    tables = read(sales).map_tables(as_one_group)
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


SUM = "def reduce(key, values):\n    yield key, sum(values)\n"
MAPS = {  # Each has the key `KEY(row)`.
    "map": "def map(row):\n    yield KEY(row), int(row['cents'])\n",
    "batch": "def map_batch(rows):\n    return [(KEY(row), int(row['cents'])) for row in rows]\n",
    "table": "def map_table(table):\n    return [(KEY(row), row['cents']) for row in table.to_pylist()]\n",
}


def own_job(kind, key):
    return f"KEY = lambda row: {key}\n{MAPS[kind]}{SUM}combine = reduce\n"


@pytest.mark.parametrize("kind", MAPS)
@pytest.mark.parametrize("split_bytes", [500, 5000])
def test_a_total_fails_a_job_only_if_it_shares_a_key(run, sales, kind, split_bytes):
    everything, by_city = own_job(kind, "'all'"), own_job(kind, "row['city']")
    assert REFUSAL in failure(run, everything, sales, split_bytes=split_bytes)
    assert lines_of(run(everything, sales, split_bytes=split_bytes, total_row="drop")[1]) == ["all\t1000"]
    values, files = run(by_city, sales, split_bytes=split_bytes, parts=3)
    assert sorted(lines_of(files)) == ["Lima\t700", "Oslo\t300", "Total\t1000"] and not values.get("warnings")


@pytest.mark.parametrize("kind", MAPS)
@pytest.mark.parametrize("split_bytes", [100, 5000])
def test_the_rows_of_other_files_count_but_not_their_totals(run, tmp_path, sales, kind, split_bytes):
    job = own_job(kind, "row['city']")
    same = str(saved(tmp_path / "more.csv", SALES))
    assert "Total\t2000" in lines_of(run(job, sales, same, split_bytes=split_bytes)[1])
    company = str(saved(tmp_path / "oil.csv", "city,cents\nTotal,1\nShell,2\n"))
    assert REFUSAL in failure(run, job, company, sales, split_bytes=split_bytes, parts=3)


def test_a_total_is_found_in_a_group_whose_maximum_it_is(run, sales):
    assert REFUSAL in failure(run, own_job("map", "'all'").replace("sum(", "max("), sales)


@pytest.mark.parametrize("key", ["1.0 if row['city'] == 'Total' else 1", "(float('nan'), 1)"])
def test_keys_are_compared_as_in_the_shuffle(run, sales, key):
    assert REFUSAL in failure(run, own_job("map", key), sales)


def test_a_group_of_totals_may_be_sorted_but_not_aggregated_again(read, sales):
    tables = read(sales, split_bytes=500).aggregate("city", cents=("cents", "sum"))
    assert [each["cents"] for each in tables.sort(operator.itemgetter("cents"))] == [300, 700, 1000]
    rows = read(sales).count_by(operator.itemgetter("city"))
    assert dict(rows) == {"Oslo": 100, "Lima": 100, "Total": 1}
    for again in tables.aggregate(cents=("cents", "sum")), rows.count_by(len):
        with pytest.raises(AssertionError, match=REFUSAL):
            list(again)


def test_a_total_with_an_empty_key_is_refused_if_a_row_lacks_that_key_too(read, tmp_path, sales):
    path = saved(tmp_path / "a.csv", "city,kind,cents\nOslo,,3\n" + "Lima,a,1\n" * 50 + "Total,,53\n")
    with pytest.raises(AssertionError, match="labelled 'Total'"):
        list(read(str(path), split_bytes=100).aggregate("kind", cents=("cents", "sum")))


@pytest.mark.parametrize("kind", ["map", "batch"])
def test_a_total_that_is_skipped_as_a_bad_record_does_no_harm(run, sales, kind):
    job = own_job(kind, "{'Oslo': 'all', 'Lima': 'all'}[row['city']]")
    assert lines_of(run(job, sales, skip=1)[1]) == ["all\t1000"]


def test_the_bundled_sort_keeps_the_row(run, sales):
    assert len(lines_of(run("sort", sales)[1])) == 202
