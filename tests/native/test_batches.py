"""Tests of both implementations of `batches`, compared with the modules csv and zlib."""

import csv
import io
from array import array
from itertools import accumulate
from zlib import crc32

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tasksprint.native import _batches, batches_plain

implementations = pytest.mark.parametrize("implementation", [_batches, batches_plain], ids=["compiled", "plain"])


def ends_of_rows(text):
    """Return the positions after the complete rows, followed by -1 if the csv module finds a malformed one."""
    lines = list(io.StringIO(text, newline=""))
    positions, reader, ends = [0, *accumulate(map(len, lines))], csv.reader(lines, delimiter="]", strict=True), []
    try:
        for _ in reader:
            ends += [positions[reader.line_num]] if lines[reader.line_num - 1].endswith("\n") else []
    except csv.Error as error:
        ends += [] if "end of data" in str(error) else [-1]
    return ends or [0]


@pytest.mark.integration
@implementations
@settings(max_examples=500)
@given(st.lists(st.sampled_from(["a", "]", '"', '""', "\n", "\r", '"a\n"', '"]'])).map("".join))
def test_rows_end_where_the_csv_module_ends_them(implementation, text):
    found = [implementation.rows_end(text.encode(), ord("]"), first) for first in (True, False)]
    assert found == [ends_of_rows(text)[0], ends_of_rows(text)[-1]]


@implementations
@given(st.lists(st.binary(max_size=20)))
def test_a_bucket_is_the_lowest_byte_of_the_crc(implementation, keys):
    offsets, data = memoryview(array("q", accumulate(map(len, keys), initial=1))), b"".join([b"-", *keys])
    assert implementation.buckets(offsets, data) == bytes(crc32(key) & 255 for key in keys)
    with pytest.raises(ValueError, match="key 0 lies outside"):
        implementation.buckets(memoryview(array("q", [0, len(data) + 1])), data)
