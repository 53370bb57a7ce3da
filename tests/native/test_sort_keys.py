"""Tests of keys of every type in both implementations, with Python's equality and ordering as the oracle."""

import io
import math
import zlib
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tasksprint.native import _records, records_plain
from tasksprint.native.extensions import unpacker

IMPLEMENTATIONS = (_records, records_plain)
EDGES = [sign * (2**power + step) for sign in (1, -1) for power in (0, 53, 63, 64, 70, 1024) for step in (-1, 0, 1, 2)]
exact = st.sampled_from(EDGES) | st.integers(-3, 3) | st.integers()
numbers = st.one_of(
    exact,
    exact.map(Decimal),
    exact.filter(lambda number: abs(number) < 1e300).map(float),
    st.tuples(exact, st.sampled_from(["5", "50", "1", "10000000000000000000001", "0"])).map(
        lambda parts: Decimal("{}.{}".format(*parts))
    ),
    st.sampled_from(
        [0.5, -0.0, 0.1, -0.1, math.inf, -math.inf, Decimal("-Inf"), Decimal("1E-999"), Decimal("-1E+999")]
    ),
)
zones = st.sampled_from([UTC, timezone(timedelta(hours=1)), timezone(timedelta(minutes=-90))])
instants = st.builds(
    lambda hours, zone: datetime(2024, 1, 1, hours, tzinfo=UTC).astimezone(zone), st.integers(0, 3), zones
)
ordered = [numbers, st.dates(), st.datetimes(), instants, st.times(), st.timedeltas(), st.uuids()]
ordered.append(st.tuples(numbers, st.dates(max_value=date(1, 1, 3)), numbers).map(list))
rows = st.lists(st.tuples(st.sampled_from(["a", "b", "é", 1, 1.0, (2,)]), st.sampled_from([1, 1.0, "x"]))).map(dict)


def grouped(implementation, keys, parts, **options):
    """Return the groups of each partition, checking that one piece per key and one piece for all keys agree."""
    found = []
    for size in (1, len(keys) or 1):
        pieces = [[] for _ in range(parts)]
        for first in range(0, len(keys), size):
            collected = implementation.Records(parts, **options)
            collected.add((key, number) for number, key in enumerate(keys[first : first + size], first))
            for part in range(parts):
                pieces[part].append(collected.read(part))
        found.append([[(key, list(values)) for key, values in implementation.Merger(each)] for each in pieces])
    assert repr(found[0]) == repr(found[1])
    return found[0]


def as_python_groups(keys):
    firsts = [key for number, key in enumerate(keys) if key not in keys[:number]]
    return [(first, [number for number, key in enumerate(keys) if key == first]) for first in firsts]


@pytest.mark.integration
@given(st.one_of(*(st.lists(each, max_size=12) for each in [*ordered, numbers, numbers])))
@settings(max_examples=300)
def test_keys_are_grouped_and_ordered_as_in_python(keys):
    wanted = sorted(as_python_groups(keys), key=lambda group: group[0])
    for implementation in IMPLEMENTATIONS:
        assert repr(grouped(implementation, keys, 1)) == repr([wanted]), (
            "the first of several equal keys must be returned unchanged"
        )


@given(st.lists(st.one_of(*ordered, rows, rows), max_size=12))
@settings(max_examples=100)
def test_equal_keys_go_to_the_same_partition(keys):
    compiled, plain = (grouped(implementation, keys, 7) for implementation in IMPLEMENTATIONS)
    assert repr(compiled) == repr(plain)
    assert sorted(values for part in compiled for _, values in part) == [each for _, each in as_python_groups(keys)]


@pytest.mark.parametrize("implementation", IMPLEMENTATIONS)
def test_booleans_are_not_numbers_and_nan_is_one_key(implementation):
    keys = [1, True, 1.0, 0, False, [True], [1.0], math.nan, -math.nan, Decimal("NaN")]
    assert [values for _, values in grouped(implementation, keys, 1)[0]] == [[4], [1], [3], [0, 2], [7, 8, 9], [5], [6]]


@pytest.mark.parametrize("implementation", IMPLEMENTATIONS)
def test_unique_treats_equal_values_as_duplicates(implementation):
    pieces = []
    for values in ([2.0, date(2024, 1, 1), 1, 2], [Decimal("1.0"), Decimal("1.5")]):
        collected = implementation.Records(unique=True)
        collected.add((key, value) for value in values for key in (1.0, 1))
        pieces.append(collected.read(0))
    found = [(key, list(values)) for key, values in implementation.Merger(pieces, unique=True)]
    assert repr(found) == repr([(1.0, [1, Decimal("1.5"), 2.0, date(2024, 1, 1)])])


@pytest.mark.parametrize("implementation", IMPLEMENTATIONS)
def test_without_equal_keys_a_key_is_partitioned_by_its_own_bytes(implementation):
    keys = [1, 1.0, -0.0, {"a": 1, "b": 2}, {"b": 2, "a": 1}, [2.0]]
    parts = grouped(implementation, keys, 64, equal_keys=False)
    found = {number: part for part, groups in enumerate(parts) for _, (number,) in groups}
    assert found == {number: zlib.crc32(implementation.pack(key)) * 64 >> 32 for number, key in enumerate(keys)}


@pytest.mark.parametrize("implementation", IMPLEMENTATIONS)
def test_values_survive_a_round_trip(implementation):
    numpy = pytest.importorskip("numpy")
    twice = datetime(2024, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    values = [twice, twice.replace(fold=1), Decimal("1.10"), -(10**200), {(date.min, 1): timedelta.min}, 2**64]
    assert repr(next(unpacker(io.BytesIO(implementation.pack(values))))) == repr(values)
    assert implementation.pack([numpy.float32(0.5), numpy.arange(2), numpy.int8(3)]) == implementation.pack(
        [0.5, [0, 1], 3]
    )
