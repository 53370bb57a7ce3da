"""Tests of line formatting in both implementations, compared with Python's own formatting."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tasksprint.native import _lines, lines, lines_plain

shown = (
    st.none() | st.booleans() | st.integers() | st.integers(-(1 << 64), 1 << 64) | st.floats() | st.binary() | st.text()
)


def test_the_interface_uses_the_compiled_module():
    assert lines.COMPILED and lines.Lines is _lines.Lines


@pytest.mark.integration
@given(st.lists(st.tuples(shown | st.just("\udcff"), shown | st.lists(shown))))
def test_lines_are_what_python_prints(pairs):
    wanted = "".join(f"{key}\n" if value is None else f"{key}\t{value}\n" for key, value in pairs)
    for implementation in (_lines, lines_plain):
        written = []
        writer = implementation.Lines(written.append)
        assert (writer.add(iter(pairs)), writer.add(None)) == (len(pairs), 0)
        writer.flush()
        assert b"".join(written) == wanted.encode("utf-8", "surrogateescape")


@pytest.fixture(params=[_lines, lines_plain], ids=["compiled", "plain"])
def implementation(request):
    return request.param


@pytest.mark.parametrize(("bad", "error"), [("ab", TypeError), (("\ud800", 1), UnicodeEncodeError)])
def test_a_failed_add_with_whole_writes_nothing(implementation, bad, error):
    written = []
    writer = implementation.Lines(written.append)
    writer.add([("a", 1)])
    with pytest.raises(error):
        writer.add([("b", 2), bad], whole=True)
    writer.flush()
    assert written == [b"a\t1\n"]


def test_lines_are_flushed_while_pairs_are_still_being_added(implementation):
    written = []
    writer = implementation.Lines(written.append)

    def pairs():
        for number in range(30_000):
            yield number, "x" * 100
            assert sum(map(len, written)) > (number - 3_000) * 100

    writer.add(pairs())
