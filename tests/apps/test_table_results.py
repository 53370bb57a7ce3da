"""Tables keep their types and values through Parquet output, joins and aggregates, in a simulated cluster."""

import operator
import re
from contextlib import nullcontext
from datetime import date
from decimal import Decimal

import pytest
from tests.apps.mapreduce_jobs import failure, lines_of
from tests.apps.table_jobs import SAME, load_compiled_modules, parquet, pyarrow, table_in, unchanged
from tests.data.reading import saved

from tasksprint.apps.mapreduce.join_keys import KeyTypes, mismatches

in_cluster = pytest.mark.integration
SALES = "city,shop,cents\nOslo,a,300\nLima,a,450\nOslo,b,400\nOslo,b,100\n"


@pytest.fixture
def compiled():
    load_compiled_modules()


def typed_table():
    columns = {
        pyarrow.decimal128(12, 2): [Decimal("9.50"), None],
        pyarrow.timestamp("ns", "Europe/Oslo"): [1, 2**60 + 1],
        pyarrow.time64("ns"): [1, None],
        pyarrow.duration("ms"): [1, 2],
        pyarrow.int8(): [None, None],
        pyarrow.uint64(): [2**64 - 1, 0],
        pyarrow.float32(): [0.1, None],
        pyarrow.binary(2): [b"ab", b"\xff\0"],
        pyarrow.large_string(): ["", None],
        pyarrow.list_(pyarrow.int16()): [[], None],
        pyarrow.map_(pyarrow.string(), pyarrow.int32()): [[("a", 1)], []],
        pyarrow.struct([("x", pyarrow.date32())]): [{"x": None}, None],
    }
    return pyarrow.table({f"c{n}": pyarrow.array(values, kind) for n, (kind, values) in enumerate(columns.items())})


@pytest.mark.slow
@in_cluster
@pytest.mark.usefixtures("compiled")
@pytest.mark.parametrize(("stored", "kept"), [(2, 2), (2, 0), (0, 0)])
def test_parquet_output_has_the_types_of_the_table(run, read, tmp_path, monkeypatch, stored, kept):
    monkeypatch.setattr("tasksprint.apps.mapreduce.parquet_table.STREAM_BYTES", 10)
    parquet.write_table(typed_table().slice(0, stored), path := tmp_path / "t.parquet")
    wanted = parquet.read_table(path).slice(0, kept)
    values, files = run(f"def map_table(table):\n    return table[:{kept}]\n", path, output_format="parquet")
    assert table_in(files).equals(wanted) and values == {"records": kept, "skipped": 0}
    assert table_in(read(path).map_tables(lambda it: it[:kept]).write("out", output_format="parquet")).equals(wanted)


def stored_table():
    """Return a table with fields that a function gets in another form."""
    sizes = pyarrow.DictionaryArray.from_arrays(pyarrow.array([2, 0, None], "int8"), ["S", "M", "L"], ordered=True)
    columns = {"size": sizes, "nothing": pyarrow.nulls(3), "id": [1, 2, 3]}
    if int(pyarrow.__version__.partition(".")[0]) >= 21:  # Earlier releases cannot write views.
        columns["view"] = pyarrow.array(["a", None, "b"], pyarrow.string_view())
    table = pyarrow.table(columns)
    return table.cast(table.schema.set(2, table.field("id").with_nullable(False)))


@in_cluster
@pytest.mark.usefixtures("compiled")
@pytest.mark.parametrize(("stored", "first"), [(3, 0), (3, 1), (0, 0)])
def test_a_copy_has_the_fields_of_its_source(run, tmp_path, stored, first):
    parquet.write_table(stored_table()[:stored], path := tmp_path / "t.parquet", row_group_size=2)
    job = f"def map_table(table):\n    assert table['size'].type == 'string'\n    return table[{first}:]\n"
    found, wanted = table_in(run(job, path, output_format="parquet")[1]), parquet.read_table(path)[first:]
    assert (found.schema, found.to_pylist()) == (wanted.schema, wanted.to_pylist())
    assert not stored or found["size"].chunk(0).dictionary.to_pylist() == ["S", "M", "L"]


@in_cluster
@pytest.mark.usefixtures("compiled")
def test_changed_and_declared_columns_do_not_get_the_fields_of_their_source(read, tmp_path):
    parquet.write_table(stored_table(), path := tmp_path / "t.parquet")
    changed = {"size": ["XL"], "nothing": ["x"], "id": pyarrow.nulls(1, "int64")}
    both = read(path).map_tables(lambda table: [table, pyarrow.table(changed)], list(changed))
    found = table_in(both.write("out", output_format="parquet"))
    assert found.schema == pyarrow.table(changed).schema
    assert found.to_pydict() == {"size": ["L", "S", None, "XL"], "nothing": [None] * 3 + ["x"], "id": [1, 2, 3, None]}
    declared = read(path).map_tables(unchanged, {"size": str, "nothing": str})
    assert table_in(declared.write("out", output_format="parquet")).schema.types == [pyarrow.string()] * 2


@in_cluster
@pytest.mark.usefixtures("compiled")
def test_tables_and_pairs_with_different_types_share_one_file(run, tmp_path):
    job = """
import pyarrow
def map_table(table):
    yield pyarrow.table({"n": pyarrow.nulls(1, pyarrow.string()), "at": [{"x": 1}]})
    yield {"n": 2, "more": True}, None
    yield pyarrow.table({"n": [0.5], "at": [{"y": "a"}]})
"""
    found = table_in(run(job, saved(tmp_path / "t.csv", SALES), output_format="parquet")[1]).to_pydict()
    places = [{"x": 1, "y": None}, None, {"x": None, "y": "a"}]
    assert found == {"n": [None, 2, 0.5], "at": places, "more": [None, True, None]}
    with pytest.raises(AssertionError, match="column 'n' of type int64 cannot hold .* string"):
        run(job.replace("[0.5]", "['a']"), "t.csv", output_format="parquet")


@in_cluster
@pytest.mark.usefixtures("compiled")
def test_parquet_output_holds_large_unsigned_integers_beside_negative_ones_and_decodes_runs(run, tmp_path):
    job = """
import pyarrow, pyarrow.compute
def map_table(table):
    yield pyarrow.table({"n": [-1], "run": pyarrow.compute.run_end_encode([7])})
    yield pyarrow.table([[2**63 + 5]], schema=pyarrow.schema([pyarrow.field("n", "uint64", metadata={"unit": "m"})]))
"""
    found = table_in(run(job, saved(tmp_path / "t.csv", SALES), output_format="parquet")[1])
    assert found.to_pydict() == {"n": [-1, 2**63 + 5], "run": [7, None]}
    assert found.field("n").metadata == {b"unit": b"m"} and not found.field("run").metadata


@in_cluster
@pytest.mark.usefixtures("compiled")
def test_results_without_rows_have_columns(run, read, tmp_path):
    sales, empty = saved(tmp_path / "s.csv", SALES), saved(tmp_path / "e.csv", "city,people\n")
    assert table_in(run(SAME, empty, output_format="parquet")[1]).column_names == ["city", "people"]
    assert run("def map_table(table):\n    yield table[0][0], 1\n", empty, output_format="parquet")[0]["records"] == 0
    joined = read(sales).map_tables(unchanged).join(read(empty).map_tables(unchanged))
    found = table_in(joined.aggregate("people", total=("cents", "sum")).write("out", output_format="parquet"))
    assert found.equals(pyarrow.schema({"people": pyarrow.string(), "total": pyarrow.int64()}).empty_table())


@pytest.mark.parametrize(
    ("left", "right", "is_refused"),
    [
        ([1], ["1"], True),
        ([1, None], [None, "1"], True),
        ([1], [True], True),
        ([(1, "a")], [["1", "a"]], True),
        ([(1, "a")], [[1.0, "b"]], False),
        ([1], [Decimal(2)], False),
        ([1, "a"], ["b"], False),
        ([1], [None], False),
    ],
)
def test_the_keys_of_a_join_must_be_able_to_match(left, right, is_refused):
    types = KeyTypes()
    for side, keys in enumerate((left, right)):
        assert [key for key, _ in types.watching(side, zip(keys, keys, strict=True))] == keys
    assert bool(mismatches(types.notes())) == is_refused


@in_cluster
@pytest.mark.usefixtures("compiled")
@pytest.mark.slow
def test_every_join_names_different_key_types_and_its_advice_works(run, read, tmp_path):
    saved(tmp_path / "a.csv", "zip,cents\n10001,5\n")
    saved(tmp_path / "b.csv", "zip,state\n00501,CT\n10001,NY\n")
    job = SAME + "def join_inputs(zip, cents, states):\n    yield min(states), sum(cents)\n"
    assert "int64, such as 10001, and input 2 has string" in failure(run, job, "a.csv", "b.csv")
    assert lines_of(run(job + "columns = {'zip': 'string', ...: None}", "a.csv", "b.csv")[1]) == ["NY\t5"]
    joined = read("a.csv").map_tables(unchanged).join(read("b.csv").map_tables(unchanged))
    with pytest.raises(AssertionError, match="must have one type"):
        list(joined)
    with pytest.raises(AssertionError, match="must have one type.*'zip' has int64 and 'zip' has string"):
        list(joined.map_tables(unchanged))
    paths = saved(tmp_path / "a.jsonl", '{"k": 1, "a": 2}\n'), saved(tmp_path / "b.jsonl", '{"k": "1", "b": 3}\n')
    assert "--set as_text=true" in failure(run, "join", *paths)
    values, files = run("join", *paths, options={"as_text": True})
    assert "warnings" not in values and lines_of(files) == ['{"k": 1, "a": 2, "b": 3}']


@in_cluster
@pytest.mark.usefixtures("compiled")
@pytest.mark.parametrize(
    ("cells", "stored", "as_pairs"),
    [
        (["00501", "10001"], [501, 10001], True),
        (["2024-01-01 00:00:00"], [date(2024, 1, 1)], True),
        (["7"], [Decimal("7.00")], False),
    ],
)
@pytest.mark.slow
def test_the_type_that_a_join_advises_matches_all_rows(read, tmp_path, cells, stored, as_pairs):
    saved(tmp_path / "a.csv", "id,n\n" + "".join(f"{cell},1\n" for cell in cells))
    parquet.write_table(pyarrow.table({"id": stored}), tmp_path / "b.parquet")

    def joined(kind=None):
        sides = (read(path, parts=1, columns={"id": kind, ...: None}) for path in ("a.csv", "b.parquet"))
        return next(sides).map_tables(unchanged).join(next(sides).map_tables(unchanged))

    with pytest.raises(AssertionError, match="must have one type") as error:
        list(joined().map_tables(unchanged))
    advice, kind = re.search("declare both as '(.*?)'", str(error.value)).group(0, 1)
    assert len(list(joined(kind).map_tables(unchanged))) == len(cells) and not read.warnings
    if as_pairs:
        with pytest.raises(AssertionError, match=re.escape(advice)):
            list(joined())
        assert len(list(joined(kind))) == len(cells) and not read.warnings


@pytest.mark.parametrize("float_side", [0, 1])
@pytest.mark.parametrize("repeats", [1, 2])
def test_floats_match_the_integers_that_they_equal(float_side, repeats):
    from tasksprint.executor.collection.table_join import TableJoin

    equal = [0, 1, 10**15, 2**60]
    sides = [[*equal, 2, 2**60 + 1, 2**63 - 1] * repeats]
    sides.insert(float_side, [-0.0, *map(float, equal[1:]), 2.5, 2.0**63, float("nan")] * repeats)
    buckets = {}
    for side, keys in enumerate(sides):
        for number, value in TableJoin().records([pyarrow.table({"id": keys})], side):
            buckets.setdefault(number, []).append(value)
    tables = [each for values in buckets.values() for each in TableJoin().items(values) if type(each) is pyarrow.Table]
    assert sorted(pyarrow.concat_tables(tables)["id"].to_pylist()) == sorted(equal * repeats**2)


@pytest.mark.slow
@in_cluster
@pytest.mark.usefixtures("compiled")
def test_the_advice_for_writing_a_join_as_parquet_works(read, tmp_path):
    paths = saved(tmp_path / "a.csv", "k,n\n1,10\n"), saved(tmp_path / "b.csv", "k,c\n1,x\n")
    joined = read(paths[0], parts=1).map_tables(unchanged).join(read(paths[1]).map_tables(unchanged))
    with pytest.raises(AssertionError, match=re.escape("add map_tables(lambda table: table)")):
        joined.write("out", output_format="parquet")
    files = joined.map_tables(lambda table: table).write("out", output_format="parquet")
    assert table_in(files).to_pylist() == [{"k": 1, "n": 10, "c": "x"}]


@pytest.mark.slow
@in_cluster
@pytest.mark.usefixtures("compiled")
@pytest.mark.parametrize(
    ("keys", "functions", "is_wrong"),
    [
        (["city"], ["sum"], False),
        (["city"], ["sum", "count"], True),
        (["city", "shop"], ["sum"], True),
        (["city"], ["mean"], True),
    ],
)
def test_reduce_by_key_fails_if_the_batches_matter(read, tmp_path, keys, functions, is_wrong):
    wanted = [("cents", each) for each in functions]
    sales = read(saved(tmp_path / "s.csv", SALES), parts=1)
    sums = sales.map_tables(lambda table: table.group_by(keys).aggregate(wanted)).reduce_by_key(operator.add)
    with pytest.raises(AssertionError, match="depends on how the input is cut") if is_wrong else nullcontext():
        assert dict(sums) == {"Oslo": 800, "Lima": 450}


@in_cluster
@pytest.mark.usefixtures("compiled")
def test_reduce_by_key_makes_no_call_that_a_function_could_notice(read, tmp_path):
    seen, log = set(), str(tmp_path / "log")

    def new_cities(table):
        new = set(table["city"].to_pylist()) - seen
        seen.update(new)
        return [("cities", len(new))]

    def logged(table):
        with open(log, "a") as file:
            file.write("x" * len(table))
        return table.group_by("city").aggregate([("cents", "sum")])

    sales = read(saved(tmp_path / "s.csv", SALES), parts=1)
    assert dict(sales.map_tables(new_cities).reduce_by_key(operator.add)) == {"cities": 2}
    list(sales.map_tables(logged).reduce_by_key(operator.add))
    assert (tmp_path / "log").read_text() == "xxxx"


@in_cluster
@pytest.mark.usefixtures("compiled")
def test_reduce_by_key_accepts_any_order_of_collected_values(read, tmp_path):
    sales = read(saved(tmp_path / "s.csv", SALES), parts=1)
    shops = sales.map_tables(lambda table: table.group_by("city").aggregate([("shop", "distinct")]))
    assert sorted(dict(shops.reduce_by_key(lambda a, b: sorted({*a, *b}, reverse=True)))["Oslo"]) == ["a", "b"]
    assert not read.warnings


@pytest.mark.slow
@in_cluster
@pytest.mark.usefixtures("compiled")
def test_reduce_by_key_fails_after_a_join_and_ignores_a_group_of_nulls(read, tmp_path):
    paths = saved(tmp_path / "s.csv", SALES), saved(tmp_path / "t.csv", "city,shop,cents\nOslo,a,\n")
    sales = read(*paths, parts=1).map_tables(unchanged, ["city", "cents"])
    assert dict(sales.reduce_by_key(operator.add)) == {"Oslo": 800, "Lima": 450}
    cities = read(saved(tmp_path / "c.csv", "city,size\nOslo,1\nLima,1\n")).map_tables(unchanged)
    means = sales.join(cities).map_tables(lambda table: table.group_by("size").aggregate([("cents", "mean")]))
    with pytest.raises(AssertionError, match="'size' as the key and 'cents_mean' as the value"):
        list(means.reduce_by_key(operator.add))
    means = sales.join(cities).map_tables(lambda table: table.group_by("city").aggregate([("cents", "mean")]))
    assert dict(means.reduce_by_key(operator.add))["Lima"] == 450 and not read.warnings


@in_cluster
@pytest.mark.usefixtures("compiled")
def test_a_sum_is_exact_or_says_what_to_declare(read, tmp_path):
    path = saved(tmp_path / "t.csv", "k,n\n" + f"a,{2**62}\n" * 2)
    with pytest.raises(AssertionError, match=r"exceeds 64 bits: declare its column as 'decimal128\(38, 0\)'"):
        list(read(path).aggregate("k", total=("n", "sum")))
    declared = read(path, columns={"n": "decimal128(38, 0)", ...: None})
    assert list(declared.aggregate("k", total=("n", "sum"))) == [{"k": "a", "total": 2**63}]
    with pytest.raises(AssertionError, match="needs numbers, but 'k' has the type string.*'a': convert it in map_"):
        list(read(path).aggregate("n", total=("k", "mean")))


@pytest.mark.parametrize(
    ("keys", "results"),
    [
        ([], {}),
        (1, {}),
        ("k", {"k": ("n", "sum")}),
        ("k", {"a": "sum"}),
        ("k", {"a": ("n", "median")}),
        ("k", {"a": (None, "sum")}),
    ],
)
def test_aggregate_refuses_bad_arguments_at_once(read, keys, results):
    with pytest.raises(ValueError, match="aggregate needs|must be a column"):
        read("t.csv").aggregate(keys, **results)
