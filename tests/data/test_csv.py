"""Tests of CSV input: agreement with the csv module for any split, and files exported by other programs."""

import csv
import io
import random
from contextlib import nullcontext

import pytest
from tests.data.reading import read, read_listing, saved

from tasksprint.data.inputs import csv_rows, csv_split, detection, segments
from tasksprint.data.inputs.listing import InputError
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.selection import Selection
from tasksprint.sdk import TaskFailed

PIECES = ["", "a", "b c", "é", '"', '""', ",", ";", "\t", "|", "\n", "\r\n", "\r", "\\", "1,2\n3,4", '"\n"', " "]
ROWS = [{"name": "pen", "price": "1"}, {"name": "ink", "price": "2"}]


@pytest.fixture
def small_steps(monkeypatch):
    """Lower the readers' size thresholds, so that small files cross all of them."""
    for module, name, value in (
        (segments, "BLOCK_BYTES", 23),
        (segments, "STEP_BYTES", 5),
        (csv_rows, "STEP_BYTES", 5),
        (csv_rows, "BLOCK_LINES", 2),
        (csv_split, "FIRST_STEP_BYTES", 3),
        (csv_split, "STEP_BYTES", 40),
        (detection, "HEAD_BYTES", 200),
    ):
        monkeypatch.setattr(module, name, value)


def csv_module_rows(text, delimiter=","):
    return list(csv.DictReader(io.StringIO(text, newline=""), delimiter=delimiter))


def check_splits(tmp_path, text, wanted, source, **options):
    path = saved(tmp_path / "x.csv", text)
    for split in (source.randint(3, 12), source.randint(13, 200), 1 << 20):
        found = read(path, split=split, **options)
        assert found.items == wanted, (text, split)
        assert found.progress == path.stat().st_size


@pytest.mark.slow
@pytest.mark.usefixtures("small_steps")
def test_output_of_the_csv_module_is_read_correctly_with_any_split(tmp_path):
    source = random.Random(1)
    for _ in range(40):
        delimiter, pieces = source.choice(",;\t|"), source.sample(PIECES, source.randint(2, 6))
        names = [f"c{number}" for number in range(source.randint(2, 4))]
        rows = [["".join(source.choices(pieces, k=source.randint(0, 4))) for _ in names] for _ in range(20)]
        rows = [row for row in rows if any(row)]
        text = io.StringIO()
        quoting = source.choice([csv.QUOTE_MINIMAL, csv.QUOTE_ALL])
        csv.writer(text, delimiter=delimiter, quoting=quoting).writerows([names, *rows])
        wanted = [dict(zip(names, row, strict=True)) for row in rows]
        check_splits(tmp_path, source.choice(["", "\ufeff"]) + text.getvalue(), wanted, source)


@pytest.mark.integration
@pytest.mark.usefixtures("small_steps")
def test_stray_quotes_are_read_like_the_csv_module_with_any_split(tmp_path):
    source = random.Random(2)
    cells = ['5" nail', 'a"b"c', "x", '"two\nlines"', '"ends\n"', '"\n"', '","', '"say ""hi""\n,"', 'x""']
    for _ in range(40):
        some, end = source.sample(cells, 3), source.choice(["\n", "\r\n", "\r"])
        lines = [",".join(source.choices(some, k=2)) for _ in range(25)]
        lines.insert(source.randrange(25), '"Weird Al" Yankovic,1')
        text = end.join(["a,b", *lines]) + source.choice(["", end])
        check_splits(tmp_path, text, csv_module_rows(text), source)


def test_a_quoted_cell_that_spans_many_ranges_and_looks_like_rows_stays_one_cell(tmp_path):
    inner = "7,not a row\n" * 30_000
    text = f'a,b\n1,"{inner}"\n2,x\n' + "3,y\n" * 50_000
    assert read(saved(tmp_path / "x.csv", text), split=70_000).items == csv_module_rows(text)


@pytest.mark.parametrize(
    "text",
    [
        "name|price\npen|1\nink|2",
        "sep=;\r\nname;price\r\npen;1\r\nink;2\r\n",
        "\n\nname,price\n\npen,1\n\nink,2\n\n",
        "name,price\npen,1,,\nink,2,\n",
        "name,price\npen,1\n,\nink,2\n,\n",
        "name,price\npen,1\n  \nink,2\n\t",
        'name, price\npen, 1\nink, "2"\n',
        " name ,price \npen,1\nink,2\n",
        "Prices\nname,price\npen,1\nink,2\n",
        "Prices,\n,\nname,price\npen,1\nink,2\n",
        "Prices, in euros\nname;price\npen;1\nink;2\n",
        "# exported 2024-01-01\n# by a, b, c\nname,price\npen,1\nink,2\n",
        "```csv\nname,price\npen,1\nink,2\n```\n",
        "name,price\npen,1\nname,price\nink,2\n",
        '\ufeff"name","price"\npen,1\n\ufeff"name","price"\nink,2\n',
        "name,price\npen,1\nName,PRICE \nink,2\n",
    ],
)
def test_a_file_as_people_save_it_gives_the_rows_of_the_clean_one(tmp_path, text):
    for split in (1, 4, 1 << 20):
        assert read(saved(tmp_path / "x.csv", text), split=split)[:2] == (ROWS, [])


@pytest.mark.parametrize(
    ("text", "options", "rows"),
    [
        ('"item";"price, EUR"\n"pen";1,50\n', {}, [{"item": "pen", "price, EUR": "1,50"}]),
        ("item;price, EUR\npen;1,50\n", {"delimiter": "semicolon"}, [{"item": "pen", "price, EUR": "1,50"}]),
        ("tags\na|b\nc|d\n", {"header": 1}, [{"tags": "a|b"}, {"tags": "c|d"}]),
        ("a,b,a,,\n1,2,3,4,5\n", {}, [{"a": "1", "b": "2", "a_2": "3", "": "4", "_2": "5"}]),
        ("a,a,a_2\n1,2,3\n", {}, [{"a": "1", "a_3": "2", "a_2": "3"}]),
        (",a\n0,x\n", {}, [{"": "0", "a": "x"}]),
        ("a,\nx,y\nz,w\n", {"header": 1}, [{"a": "x", "": "y"}, {"a": "z", "": "w"}]),
        ("a,b,c\n1\n2,3\n", {}, [{"a": "1", "b": None, "c": None}, {"a": "2", "b": "3", "c": None}]),
        ('a,b\n"",""\n', {}, [{"a": "", "b": ""}]),
        ('"a\nb",c\n1,2\n', {}, [{"a\nb": "1", "c": "2"}]),
        ("a,b\n", {}, []),
        ('a\n \n" "\n', {}, [{"a": " "}]),
        ("word\nword\n", {"header": 1}, [{"word": "word"}]),
        ("0,1\n0,1\n", {"header": 1}, [{"0": "0", "1": "1"}]),
        ("Who,,How much,\na,b,c,d\nx,y,1,2\n", {}, [{"a": "x", "b": "y", "c": "1", "d": "2"}]),
        ('a, b\n1,  "x,\ny"\n', {"delimiter": ", "}, [{"a": "1", "b": "x,\ny"}]),
        ("1,2\n3,4\n", {"header": "none"}, [{"column_1": "1", "column_2": "2"}, {"column_1": "3", "column_2": "4"}]),
        ('x,"y\nz,z\na,b\n1,2\n', {"header": 3}, [{"a": "1", "b": "2"}]),
        ('a,b\n"say \\"hi\\"",C:\\dir\n', {}, [{"a": 'say "hi"', "b": "C:\\dir"}]),
        ('a,b\n"C:\\dir\\",x\n', {}, [{"a": "C:\\dir\\", "b": "x"}]),
        ('a,b\n"x,y\n', {"quoting": "none"}, [{"a": '"x', "b": "y"}]),
        ('a\tb\n"Weird Al" Y\t"1\nx\ty\n', {}, [{"a": '"Weird Al" Y', "b": '"1'}, {"a": "x", "b": "y"}]),
        ("a,b\tc\n1,2\t3\n", {"input_format": "tsv"}, [{"a,b": "1,2", "c": "3"}]),
    ],
)
def test_unusual_layouts_give_the_expected_rows(tmp_path, text, options, rows):
    for split in (3, 1 << 20):
        assert read(saved(tmp_path / "x.csv", text), split=split, **options).items == rows


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("item;price, EUR\npen;1,50\n", "may be ',' or ';': name it with --delimiter"),
        ('a,b\n1,"open\n2,x\n3,"y" z\n', "the line at byte 4, is not valid CSV: .* --quoting none"),
        ('a,b\n1,2\n3,"cut short', "the line at byte 8, is not valid CSV"),
        ('"a,b\n1,2\n', "a quote in the header is not closed"),
        ("price\n1,50\n2,75\n", "the line at byte 6, has 2 fields, and the header has 1: see --delimiter"),
        ("a,b\n" + "1,2\n" * 300 + '1,"say \\"hi\\""\n', "the line at byte 1,204, .* --quoting backslash"),
    ],
    ids=["two delimiters", "swallowed rows", "truncated", "header", "long row", "late backslash"],
)
def test_ambiguous_or_damaged_csv_is_rejected_with_the_location_and_an_option_to_try(tmp_path, text, message):
    with pytest.raises(TaskFailed, match=f"x.csv.*{message}"):
        read(saved(tmp_path / "x.csv", text))


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("tail", ["2,Li", '2,"Li\nma"', "\0\0"])
def test_a_file_that_ends_inside_a_row_is_refused_with_any_split(tmp_path, end, tail):
    text = end.join(["id,city,count", "0,Rome", "1,Oslo,5", tail])
    for split in (3, 1 << 20):
        with pytest.raises(TaskFailed, match=f"byte {len(text) - len(tail)}, .* may be cut off"):
            read(saved(tmp_path / "x.csv", text), split=split, header=1)
        assert len(read(saved(tmp_path / "x.csv", text + end), split=split, header=1).items) == 3
        assert len(read(saved(tmp_path / "x.csv", text.removesuffix(end + tail)), split=split).items) == 2


def test_the_end_of_file_mark_of_windows_is_no_row(tmp_path):
    found = read(saved(tmp_path / "x.csv", "a,b\r\nx,1\r\n\x1a"))
    assert (found.items, found.warnings) == ([{"a": "x", "b": "1"}], [])


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("a,b\n1\n", "short rows get None as their last cells, first the line at byte 4"),
        ('a,b\n"Big" Joe,1\n', "the line at byte 4 has text after a closing quote"),
    ],
)
def test_a_row_that_is_repaired_as_in_pandas_gives_a_warning(tmp_path, text, warning):
    (found,) = read(saved(tmp_path / "x.csv", text)).warnings
    assert warning in found


@pytest.mark.parametrize(
    "text",
    ["Report\nname;city\nAl;Rome\n", "Report,\nname,city\nAl,Rome\n", "Our staff\nname,city\nAl,Rome\n"],
)
def test_a_title_that_may_be_the_header_is_refused(tmp_path, text):
    with pytest.raises(TaskFailed, match="x.csv: line 1 may be the header or a title: write --header 1 or --header 2"):
        read(path := saved(tmp_path / "x.csv", text))
    assert read(path, header=2).items == [{"name": "Al", "city": "Rome"}]


def test_a_value_that_repeats_the_header_of_a_single_column_is_refused(tmp_path):
    with pytest.raises(TaskFailed, match="the line at byte 9, repeats the header: --header 1 reads it as a row"):
        read(saved(tmp_path / "x.csv", "word\nthe\nword\n"))


def test_a_stored_job_reads_what_its_release_read(tmp_path):
    listing = Selection().listing(str(saved(tmp_path / "x.csv", b"1, b\n2, \xe9\n1, b\n \n")))
    rows = [{"1": "2", " b": " \udce9"}, {"1": "1", " b": " b"}, {"1": " ", " b": None}]
    assert read_listing(listing, ReadOptions()).items == rows


@pytest.mark.parametrize(
    ("text", "header"),
    [
        ("Preis, netto;Menge, kg\r\n1,5;2,5\r\n3,5;4,5\r\n", None),
        ("Name,Vorname;Betrag,EUR\nMeier,Hans;1,5\n", None),
        ("1,5;2,5\n3,5;4,5\n", "none"),
        ("1,5\t2,5\n3,5\t4,5\n", "none"),
        ("1,a;b;c\n2,d;e;f\n", "none"),
    ],
)
def test_the_number_of_columns_does_not_decide_between_two_plausible_delimiters(tmp_path, text, header):
    with pytest.raises(TaskFailed, match="name it with --delimiter"):
        read(saved(tmp_path / "x.csv", text), header=header)


@pytest.mark.parametrize(
    ("text", "cells"),
    [
        ("pen;blue;1,50\n", ["pen", "blue", "1,50"]),
        ("Meier, Hans;Bonn;7\n", ["Meier, Hans", "Bonn", "7"]),
        ("a,b\tc\td\n", ["a,b", "c", "d"]),
        ('1,"a;b;c;d",2\n', ["1", "a;b;c;d", "2"]),
    ],
)
def test_quotes_and_punctuation_decide_between_two_plausible_delimiters(tmp_path, text, cells):
    assert [list(row.values()) for row in read(saved(tmp_path / "x.csv", text * 2), header="none").items] == [cells] * 2


def test_backslashes_are_detected_where_double_quoting_gives_a_long_row(tmp_path):
    assert read(saved(tmp_path / "x.csv", 'a,b\n1,"x\\",\\"y"\n')).items == [{"a": "1", "b": 'x","y'}]


@pytest.mark.parametrize("start", ["<!DOCTYPE html>", '\n<html lang="en">'])
def test_an_html_page_is_rejected_as_csv(tmp_path, start):
    with pytest.raises(TaskFailed, match="x.csv is an HTML page.*--delimiter"):
        read(saved(tmp_path / "x.csv", f"{start}\n<body>Sign in</body>\n"))


def test_a_header_beyond_the_end_is_refused(tmp_path):
    with pytest.raises(TaskFailed, match="x.csv has no line 3, which --header names"):
        read(saved(tmp_path / "x.csv", "a\n1\n"), header=3)


def test_a_sample_that_ends_inside_a_cell_does_not_change_the_quoting(tmp_path, monkeypatch):
    text = "a\tb\n" + '1\t"x\ny"\n' * 60
    for size in range(200, 208):
        monkeypatch.setattr(detection, "HEAD_BYTES", size)
        assert read(saved(tmp_path / "x.csv", text))[:2] == (csv_module_rows(text, "\t"), [])


def test_an_unclosed_quote_is_rejected_at_the_size_limit_without_reading_to_the_end(tmp_path, monkeypatch):
    monkeypatch.setattr(segments, "BLOCK_BYTES", 1_000)
    path = saved(tmp_path / "x.csv", 'a,b\n1,2\n3,"' + "4,5\n" * 100_000)
    for split in (5_000, 1 << 20):
        with pytest.raises(TaskFailed, match="the line at byte 8: a quoted cell has more than 100,000 bytes"):
            read(path, split=split, limit=100_000)


def test_a_file_that_is_not_utf8_fails_and_names_the_encoding_option(tmp_path):
    path = saved(tmp_path / "x.csv", "name\r\nZoë\r\n".encode("cp1252"))
    with pytest.raises(TaskFailed, match="the line at byte 6, is not UTF-8: name the file's --encoding"):
        read(path)
    assert read(path, encoding="cp1252", split=4)[:2] == ([{"name": "Zoë"}], [])


def test_errors_in_a_transcoded_file_give_line_numbers(tmp_path):
    with pytest.raises(TaskFailed, match="x.csv, line 4, has 3 fields"):
        read(saved(tmp_path / "x.csv", 'a,b\n1,"x\ny"\n1,2,3\n'.encode("utf-16")))


@pytest.mark.parametrize(
    "options",
    [{"delimiter": "::"}, {"quoting": "single"}, {"header": -1}, {"encoding": "base64"}, {"input_format": "x"}],
)
def test_unknown_options_are_refused(tmp_path, options):
    with pytest.raises(InputError, match=repr(*options.values())):
        read(saved(tmp_path / "x.csv", "a\n"), **options)


@pytest.mark.parametrize(
    "comments",
    [
        '# a 5" note, "open\n' * 5_000,
        "# Source: shop, 2024\n",
        "##format=1\n\n##x=<a,b>\n",
        "// made today\n",
        "#,\n# x\n",
    ],
    ids=["many", "as wide as the table", "vcf", "slashes", "mixed"],
)
@pytest.mark.parametrize("mark", ["", "#"])
def test_any_number_of_comments_above_the_header_is_skipped(tmp_path, comments, mark):
    found = read(saved(tmp_path / "x.csv", f"{comments}{mark}name,price\npen,1\nink,2\n"), split=50_000)
    assert found.items == [{f"{mark}name": row["name"], "price": row["price"]} for row in ROWS]
    assert not found.warnings


@pytest.mark.parametrize(
    ("text", "header", "rows"),
    [
        ("# x,y\n1,2\n", None, [{"# x": "1", "y": "2"}]),
        ("# note\n# x,y\n1,2\n", None, [{"# x": "1", "y": "2"}]),
        ("#,name\n#1,a\n2,b\n", None, [{"#": "#1", "name": "a"}, {"#": "2", "name": "b"}]),
        ("# note\nname\nAl\n", None, [{"name": "Al"}]),
        (
            "# note\n#f00,red\nnone,x\n",
            "none",
            [{"column_1": "#f00", "column_2": "red"}, {"column_1": "none", "column_2": "x"}],
        ),
        ("# note\nAl\n", 1, [{"# note": "Al"}]),
    ],
)
def test_a_line_that_starts_like_a_comment_may_belong_to_the_table(tmp_path, text, header, rows):
    assert read(saved(tmp_path / "x.csv", text), header=header).items == rows


@pytest.mark.parametrize(
    ("text", "is_doubtful"),
    [
        ("chr1,100,200\nchr2,300,400\n", True),
        ("pen,1.5\nink,NA\nnib,2\n", True),
        ("ID001,Al\nID002,Bo\n", True),
        ("al@example.org,Al\nbo@example.org,Bo\n", True),
        ("Oslo,Al\nRome,Bo\nOslo,Cy\n", True),
        ("pen,1\n", True),
        ("name,q1,q2\nAl,1,2\n", False),
        ("name,2024\nAl,yes\n", False),
        ("x,y\nx,z\n", False),
    ],
)
def test_a_header_that_looks_like_data_is_refused_until_an_option_settles_it(tmp_path, text, is_doubtful):
    path = saved(tmp_path / "x.csv", text)
    with pytest.raises(TaskFailed, match="--header 1 confirms it.*--header none") if is_doubtful else nullcontext():
        read(path)
    assert len(read(path, header=1).items) + 1 == len(read(path, header="none").items) == text.count("\n")
