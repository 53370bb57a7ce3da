"""Which last rows are total rows, however the file is saved and split."""

import gzip

import pytest
from tests.data.reading import saved
from tests.data.table_reading import JOB, table_of

from tasksprint.apps.mapreduce import command
from tasksprint.data.inputs.listing import InputError
from tasksprint.sdk import TaskFailed

ROWS = "city,cents\nOslo,300\nLima,450\nPune,400\nKobe,50\n"
SALES = ROWS + "Total,1200\n"


def without_total(path, columns=("cents",), **options):
    return table_of(path, list(columns), total_row="drop", **options).column(0).to_pylist()


@pytest.mark.parametrize(
    "text",
    [
        *(f"{ROWS}{each},1200\n" for each in ("TOTAL:", "Grand Total", "Total (EUR)", "Summe", "All", '"Total\nall"')),
        ROWS + "Total,1200", ROWS + "\nTotal,1200\n\n\n", ROWS + ",\nTotal,1200\n,\n", SALES.replace("\n", "\r\n"),
        SALES.replace("\n", "\r"), SALES.replace(",", "\t").encode("utf-16"), gzip.compress(SALES.encode(), mtime=0),
    ],
)  # fmt: skip
@pytest.mark.parametrize("split", [7, 30, 1000])
def test_a_total_row_is_dropped_although_its_label_is_not_read(tmp_path, text, split):
    assert without_total(saved(tmp_path / "t.csv", text), split=split) == [300, 450, 400, 50]


@pytest.mark.parametrize(
    "cells",
    [
        "0.1|0.2|0.3", "9,5|1.200,25|1.209,75", "$1,000.50|($0.50)|$7.00|$1,007.00", "33%|33%|33%|100%",
        "0.33|0.33|0.33|1.00", "5|-5|0", "5|NA||7|12", "300|300", "1.3005E+03|4.5E+02|1.7505E+03", "1,5e-2|2,5e-2|4e-2",
        "\uff11\uff0e\uff15|2.25|3.75",
    ],
)  # fmt: skip
def test_the_sum_may_be_in_any_column_and_notation(tmp_path, cells):
    *above, total = cells.split("|")
    text = "n\tname\tamount\n" + "".join(f"1\tx\t{each}\n" for each in above) + f"\tTotal\t{total}\n"
    assert without_total(saved(tmp_path / "t.csv", text), ["n"]) == [1] * len(above)


def test_the_label_of_a_dropped_row_does_not_change_the_type_of_its_column(tmp_path):
    path = saved(tmp_path / "t.csv", "year,cents\n2023,300\n2024,450\nTotal,750\n")
    assert without_total(path, ["year"]) == [2023, 2024]


@pytest.mark.parametrize("split", [7, 30, 1000])
def test_only_the_last_row_of_each_file_is_dropped(tmp_path, split):
    saved(tmp_path / "a.csv", SALES)
    saved(tmp_path / "b.csv", "city,cents\nOslo,1\nLima,2\nTotal,3\nTotality,6\n")
    assert without_total(tmp_path, split=split) == [300, 450, 400, 50, 1, 2, 3, 6]


@pytest.mark.parametrize("end", ["Total,1300\n", "Total,\n", "Total,1200\nRome,5\nTotal,5\nGrand total,1205\n"])
def test_a_labelled_row_that_is_not_the_sum_is_neither_dropped_nor_silently_kept(tmp_path, end):
    with pytest.raises(TaskFailed, match="it is not the sum of the rows above"):
        without_total(saved(tmp_path / "t.csv", ROWS + end))


@pytest.mark.parametrize(
    "notes",
    [
        "Source: ONS\n", "\nSource: Survey 2024,\n", "Source: ONS, 2024\n", '"Prices of\n2024",\n* provisional,\n',
        "Note: the total is rounded,\n,\nSource:,ONS\n",
    ],
)  # fmt: skip
@pytest.mark.parametrize("split", [7, 30, 1000])
def test_the_notes_below_a_total_are_dropped_with_it(tmp_path, notes, split):
    assert without_total(saved(tmp_path / "t.csv", SALES + notes), split=split) == [300, 450, 400, 50]


@pytest.mark.parametrize("split", [7, 30, 1000])
def test_rows_without_numbers_stay_if_no_total_precedes_them(tmp_path, split):
    assert without_total(saved(tmp_path / "t.csv", ROWS + "Rome,\n"), split=split) == [300, 450, 400, 50, None]


def test_the_option_is_checked(tmp_path):
    path = str(saved(tmp_path / "t.csv", SALES))
    with pytest.raises(InputError, match="--total-row is an option for tables"):
        command.arguments([path], job=JOB, total_row="drop")
    with pytest.raises(InputError, match="choose one of drop, keep"):
        command.arguments([path], job=JOB, total_row="check")
