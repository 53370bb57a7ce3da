"""How `map` reads lines and blocks: encodings, chunk boundaries and limits."""

import io
import os

import pytest

from tasksprint.shell_map.errors import MapError
from tasksprint.shell_map.input import argument_reader, blocks
from tasksprint.shell_map.input.arguments import InputSource


@pytest.fixture
def values(tmp_path):
    def read(content, delimiter=None):
        (tmp_path / "list").write_bytes(content)
        return list(argument_reader.values(InputSource(file=str(tmp_path / "list")), delimiter))

    return read


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_list_from_windows_is_read_with_one_warning(values, encoding, capfd):
    assert values("\ufeffä b\r\n\r\nc\r".encode(encoding)) == ["ä b", "", "c"]
    assert capfd.readouterr().err.count("Windows line ends") == 1


@pytest.mark.parametrize("read_bytes", [2, 1 << 16])
@pytest.mark.parametrize(
    ("content", "wanted"),
    [(b"a\rb c\r\rd\r", ["a", "b c", "", "d"]), ("a\rb".encode("utf-16"), ["a", "b"]), (b"a\rb\nc\n", ["a\rb", "c"])],
)
def test_lines_may_end_in_cr_unless_the_list_has_lf(values, monkeypatch, capfd, read_bytes, content, wanted):
    monkeypatch.setattr(argument_reader, "READ_BYTES", read_bytes)
    assert values(content) == wanted and not capfd.readouterr().err


def test_an_explicit_delimiter_preserves_all_other_bytes(values):
    assert values(b"\xff\xfea\r\n\0\0b", b"\0") == ["\udcff\udcfea\r\n", "", "b"]


@pytest.mark.parametrize("read_bytes", [1, 2, 3, 5])
@pytest.mark.parametrize("delimiter", [b"\n", b"--", b"\0\n"])
def test_values_and_delimiters_may_span_reads(values, monkeypatch, read_bytes, delimiter):
    monkeypatch.setattr(argument_reader, "READ_BYTES", read_bytes)
    wanted = ["ä-ö", "", "a long one", "z"]
    assert values(delimiter.join(map(os.fsencode, wanted)), delimiter) == wanted


@pytest.mark.parametrize("content", [b"a\nb\0c\0", b"a\nb\0c\n"])
def test_a_nul_is_refused_with_its_line_and_the_remedy(values, content):
    with pytest.raises(MapError, match=r"line 2 of .*list contains a NUL byte: use -0 .* UTF-16"):
        values(content)


def test_damaged_utf16_is_refused(values):
    with pytest.raises(MapError, match="not valid UTF-16"):
        values(b"\xff\xfea\0b")


@pytest.mark.parametrize("end", [b"", b"\n"])
def test_a_line_may_be_as_long_as_the_limit(values, end):
    assert [*map(len, values(b"a\n" + b"b" * argument_reader.LINE_MAX_BYTES + end))] == [
        1,
        argument_reader.LINE_MAX_BYTES,
    ]
    with pytest.raises(MapError, match=r"line 2 of .* is longer than 4 MiB"):
        values(b"a\n" + b"b" * (argument_reader.LINE_MAX_BYTES + 1) + end)


def test_an_endless_line_is_refused():
    with pytest.raises(MapError, match="longer than 4 MiB"):
        list(argument_reader.values(InputSource(file="/dev/zero"), b"\0\n"))


def test_a_record_may_exceed_the_block_size_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(blocks, "OVERSIZE_MAX_BYTES", 1000)
    text = b"a" * 500 + b"\nb\n"
    assert b"".join(blocks.BlockSplitter(size=10).cut(io.BytesIO(text).read)) == text
    with pytest.raises(MapError, match="--recend"):
        list(blocks.BlockSplitter(size=10).cut(lambda size: b"a" * size))
