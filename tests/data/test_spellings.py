"""Numbers and dates as people write them: one reading is converted, and any other column keeps its text."""

import ast
import re
from datetime import UTC, date, datetime
from decimal import Decimal

import pytest
from tests.apps.table_jobs import advised_columns
from tests.data.reading import saved
from tests.data.table_reading import doubts_about, table_of

from tasksprint.sdk import TaskFailed

DAYS = [date(2024, 1, 31), date(2024, 12, 1)]


def column_file(tmp_path, cells, delimiter="\t"):
    return saved(tmp_path / "t.csv", f"n{delimiter}value\n" + "".join(f"x{delimiter}{it}\n" for it in cells.split("|")))


def values_in(path, columns=None, **options):
    return table_of(path, columns, **options)["value"].to_pylist()


def doubt_about(path):
    return doubts_about(path).get("value")


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        ("9|NA| 100|", [9, None, 100, None]), ("0.5|\\N|NULL", [0.5, None, None]), ("true|#N/A", [True, None]),
        ("2024-01-31|n/a", [DAYS[0], None]), ("2024-02-29T10:00Z|NA", [datetime(2024, 2, 29, 10, tzinfo=UTC), None]),
        ("9,5|NA|-100,25", [9.5, None, -100.25]), ("0,125|1,200", [0.125, 1.2]), ("1,5E+03|2", [1500.0, 2.0]),
        ("1.234,5|1.200", [1234.5, 1200.0]), ("1,234.5|1,200", [1234.5, 1200.0]), ("1,23,456|999", [123_456, 999]),
        ("300|1.200.000", [300, 1_200_000]), ("1\xa0200|3", [1200, 3]), ("1 234,5|7", [1234.5, 7.0]),
        ("1'234.5|7", [1234.5, 7.0]), ("1.10|2.50|3.00", [1.1, 2.5, 3.0]), ("1.459|1.500", [1.459, 1.5]),
        ("0.125|12", [0.125, 12.0]), ("1e-05|1e5|2.5E3", [1e-5, 1e5, 2500.0]), ("4.5|4.50|2.25", [4.5, 4.5, 2.25]),
        *((each, DAYS) for each in (
            "31.01.2024|1.12.2024", "1/31/2024|12/1/2024", "31-01-2024|01-12-2024", "2024/01/31|2024/12/01",
            "31 Jan 2024|1 December 2024", "Jan 31, 2024|Dec 1, 2024",
        )),
        ("31.01.2024 9:05", [datetime(2024, 1, 31, 9, 5)]), ("1/31/2024 1:30:00 PM", [datetime(2024, 1, 31, 13, 30)]),
        *((each, each.split("|")) for each in (
            "NO|NA", "10.0.0.1", "555-1234|12", "00501|NA", "1|2|X|Y", "a|b|-", "-", "1,2,3|4", "09:05|10:30", "1.2.3",
        )),
    ],
)  # fmt: skip
def test_a_column_with_one_reading_is_converted(tmp_path, cells, values):
    found = values_in(path := column_file(tmp_path, cells))
    assert (found, list(map(type, found))) == (values, list(map(type, values))) and not doubt_about(path)


@pytest.mark.parametrize(
    ("cells", "meanings"),
    [
        ("02/01/2024", [[date(2024, 1, 2)], [date(2024, 2, 1)]]),
        ("1/31/24|12/1/24", [DAYS]),
        ("31.01.24|01.12.24", [DAYS, [date(2031, 1, 24), date(2001, 12, 24)]]),
        ("31-Jan-99 9:05", [[datetime(1999, 1, 31, 9, 5)]]),
        ("192.168.100.200", [[192_168_100_200]]),
        ("555 123 456", [[555_123_456]]),
        ("1.1|1.9|1.10", [[1.1, 1.9, 1.1]]),
        ("3.10|3.11", [[3.1, 3.11]]),
        ("12E3|1.5", [[12_000, 1.5]]),
        ("7E2|300", [[700, 300]]),
    ],
)
def test_a_column_with_two_readings_keeps_its_text_and_the_advice_offers_each(tmp_path, cells, meanings):
    doubt = doubt_about(path := column_file(tmp_path, cells))
    others = ast.literal_eval(f"[{doubt.partition('or else declare')[2].replace(' or ', ', ')}]")
    found = [values_in(path, {"value": each}) for each in (advised_columns(doubt)["value"], *others)]
    assert found == [*meanings, values_in(path)] and found[-1] == cells.split("|")


def test_with_semicolons_a_point_may_separate_thousands(tmp_path):
    assert "'1.234,5'" in doubt_about(column_file(tmp_path, "1.200|2.500", ";"))


@pytest.mark.parametrize(
    "cells",
    [
        "$5|2", "(7)|2", "7-|2", "\u22127|2", "13/13/24", "31.02.2024", "12|<5|100", "Jan-24|Feb-24", "01/2024|12/2023",
        "9:05|10:30", "09:05 AM|01:30 PM", "1 1/2|3/4", "USD 5|USD 10", "R$ 5,50|R$ 10,00", "\uff11\uff12|5", "'5|'10",
        "+5%|-3%", "2024-01-05|31/01/2024", "31/01/2024|01/31/2024", "Friday, January 5, 2024", "5 kg|10 kg",
        "1|2|3|about 4",
    ],
)  # fmt: skip
def test_other_notations_keep_their_text_and_are_doubtful(tmp_path, cells):
    assert values_in(path := column_file(tmp_path, cells)) == cells.split("|")
    assert advised_columns(doubt_about(path))["value"] == "string"


@pytest.mark.parametrize("words", ["-", ".", "?|NA", "#DIV/0!|#REF!", "unknown|unknown"])
def test_the_advice_for_a_word_among_numbers_gives_numbers(tmp_path, words):
    doubt = doubt_about(path := column_file(tmp_path, f"9,5|100|{words}"))
    missing = ast.literal_eval(re.search(r"missing=(\[.*?\])", doubt)[1])
    assert values_in(path, missing=missing) == [9.5, 100, *[None] * len(words.split("|"))]


@pytest.mark.parametrize(
    ("cells", "kind", "values"),
    [
        ("1.234,56", "decimal128(38, 2)", [Decimal("1234.56")]),
        ("31.01.2024", "date32", DAYS[:1]),
        ("31.01.24", "%d.%m.%y", DAYS[:1]),
        ("1.200", "float64", [1.2]),
    ],
)
def test_a_declared_type_takes_the_only_spelling_that_fits(tmp_path, cells, kind, values):
    assert values_in(column_file(tmp_path, cells), {"value": kind}) == values


@pytest.mark.parametrize(("cells", "kind"), [("02/01/2024", "date32"), ("1,200", "float64"), ("1.000", "int64")])
def test_a_declared_type_does_not_choose_between_two_spellings(tmp_path, cells, kind):
    with pytest.raises(TaskFailed, match="write columns=.*, or else declare"):
        values_in(column_file(tmp_path, cells), {"value": kind})


@pytest.mark.integration
def test_empty_cells_and_local_spellings_are_read_as_by_pandas_and_duckdb(tmp_path):
    pandas, duckdb = pytest.importorskip("pandas"), pytest.importorskip("duckdb")
    path = saved(tmp_path / "t.csv", 'name;n;amount;day\nAl;NA;9,5;31.01.2024\n;2;;\n"";;-100,25;01.12.2024\n')
    ours = [tuple(row.values()) for row in table_of(path).to_pylist()]
    options = "decimal_separator=',', dateformat='%d.%m.%Y', nullstr=['', 'NA']"
    assert ours == duckdb.connect().sql(f"FROM read_csv('{path}', {options})").fetchall()
    frame = pandas.read_csv(path, sep=";", decimal=",", parse_dates=["day"], dayfirst=True)
    frame = frame.assign(day=frame.day.dt.date).astype(object)
    assert ours == [tuple(row) for row in frame.where(frame.notna(), None).to_numpy()]
