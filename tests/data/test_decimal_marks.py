"""Each file shows its own decimal mark, and the advice for an ambiguous number prefers only what its file supports."""

import re
from ast import literal_eval

import pytest
from tests.data.reading import saved
from tests.data.table_reading import doubts_about, table_of

from tasksprint.data.inputs.listing import InputError
from tasksprint.sdk import TaskFailed

COMMAS, POINTS = "id;kg\na;9,5\nb;2,25\n", "id,kg\nc,4.5\nd,1.25\n"
THREE_PLACES, OPEN = "id,kg\nc,1.200\nd,2.500\n", "id;kg\nc;950\nd;1.200\n"
OPEN_COMMA = 'id,kg\nc,950\nd,"1,200"\n'
CONFLICTS = [
    (COMMAS, THREE_PLACES), (THREE_PLACES, COMMAS), (COMMAS, POINTS), (COMMAS, OPEN), (COMMAS, OPEN_COMMA),
    (POINTS, OPEN), (POINTS, "id;kg\nc;1.200\n"), (POINTS, OPEN_COMMA), ('id,kg\na,"1,234.5"\n', "id;kg\nc;1,200\n"),
]  # fmt: skip


@pytest.fixture
def only_the_first_file_is_sampled(monkeypatch):
    monkeypatch.setattr("tasksprint.data.inputs.tables.settling._places", lambda files: files[:1])


def folder_of(tmp_path, *texts):
    for name, text in zip("abc", texts, strict=False):
        saved(tmp_path / f"{name}.csv", text)
    return tmp_path


def advised(message):
    return [literal_eval(each) for each in re.findall(r"write columns=(\{.*?\})", message)]


@pytest.mark.parametrize("texts", CONFLICTS)
def test_files_that_do_not_share_a_spelling_keep_their_text_and_are_named(tmp_path, texts):
    doubt = doubts_about(folder_of(tmp_path, *texts))["kg"]
    assert "a.csv" in doubt and "b.csv" in doubt
    assert table_of(tmp_path)["kg"].type == "string"


@pytest.mark.parametrize("line_end", ["\n", "\r"], ids=["pyarrow", "row reader"])
@pytest.mark.parametrize("texts", CONFLICTS)
def test_a_file_outside_the_sample_is_checked(tmp_path, only_the_first_file_is_sampled, texts, line_end):
    with pytest.raises(TaskFailed, match=r"no common spelling, because .*(a\.csv.*b\.csv|b\.csv.*a\.csv)"):
        table_of(folder_of(tmp_path, *(each.replace("\n", line_end) for each in texts)))


@pytest.mark.parametrize("texts", [(COMMAS, THREE_PLACES), (COMMAS, POINTS), (COMMAS, OPEN)])
def test_a_declared_type_does_not_carry_a_spelling_to_another_file(tmp_path, texts):
    with pytest.raises(InputError, match="no common spelling"):
        table_of(folder_of(tmp_path, *texts), {"kg": "float64"})


@pytest.mark.parametrize(
    ("texts", "values"),
    [
        ((COMMAS, OPEN), [9.5, 2.25, 950, 1200]), ((POINTS, OPEN), [4.5, 1.25, 950, 1.2]),
        ((POINTS, OPEN_COMMA), [4.5, 1.25, 950, 1200]),
    ],
)  # fmt: skip
def test_the_advice_for_an_open_file_spells_it_like_the_other(tmp_path, texts, values):
    (columns,) = advised(doubts_about(folder_of(tmp_path, *texts))["kg"])
    assert table_of(tmp_path, columns)["kg"].to_pylist() == values


@pytest.mark.parametrize("is_sampled", [True, False])
@pytest.mark.parametrize(
    ("texts", "values"),
    [
        ((COMMAS, "id;kg\nc;7\n"), [9.5, 2.25, 7]), ((POINTS, THREE_PLACES), [4.5, 1.25, 1.2, 2.5]),
        ((COMMAS, "id;kg\n" + "c;1.200\n" * 12 + "d;0,5\n"), [9.5, 2.25, *[1200] * 12, 0.5]),
    ],
)  # fmt: skip
def test_files_that_agree_are_converted_however_they_are_split(tmp_path, request, is_sampled, texts, values):
    if not is_sampled:
        request.getfixturevalue("only_the_first_file_is_sampled")
    assert table_of(folder_of(tmp_path, *texts), split=40)["kg"].to_pylist() == values


@pytest.mark.parametrize("is_sampled", [True, False])
@pytest.mark.parametrize(
    ("cell", "other", "meanings"),
    [
        ("1,500", "4.50", [1500]), ("1,500", "4,50", [1.5]), ("1.500", "4,50", [1500]), ("1.500", "4.50", [1.5]),
        ("1,500", "4", [1500, 1.5]), ("1,500", "10.0.0.1", [1500, 1.5]), ("1.500", "1.250", [1.5, 1500]),
    ],
)  # fmt: skip
def test_the_advice_prefers_only_what_the_file_supports(tmp_path, monkeypatch, is_sampled, cell, other, meanings):
    path = saved(tmp_path / "t.csv", f"city\tquantity\tother\nOslo\t12\t{other}\nPune\t{cell}\t{other}\n")
    if is_sampled:
        message = doubts_about(path, ["quantity"])["quantity"]
    else:
        monkeypatch.setattr("tasksprint.data.inputs.tables.settling.PLACE_CELLS", 1)
        with pytest.raises(TaskFailed) as failure:
            table_of(path, ["quantity"])
        message = str(failure.value)
    assert [table_of(path, each)["quantity"][1].as_py() for each in advised(message)] == meanings
    assert re.findall(r"means ([\d.]+)", message) == list(map(str, meanings))
