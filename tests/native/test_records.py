"""Tests of record sorting and merging in both implementations, against sorted(), each other, and malformed input."""

import io
import math
import random
import tracemalloc
import zlib
from functools import cmp_to_key
from itertools import pairwise

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tasksprint.native import _records, records, records_plain
from tasksprint.native.sort_keys import sort_form

IMPLEMENTATIONS = (_records, records_plain)
whole = st.integers(-(1 << 63), (1 << 64) - 1) | st.sampled_from([0, 1, -1, 1 << 53, (1 << 53) + 1, (1 << 64) - 1])
texts = st.text(max_size=9) | st.sampled_from(["", "a", "a\0", "aaaaaaa", "aaaaaaaa", "\udcff", "ü" * 40])
simple = st.none() | st.booleans() | whole | st.floats() | texts | st.binary(max_size=9)
values = st.recursive(
    simple,
    lambda inside: st.lists(inside, max_size=3) | st.dictionaries(texts | whole, inside, max_size=3),
    max_leaves=8,
)


@pytest.fixture(params=IMPLEMENTATIONS, ids=["compiled", "plain"])
def implementation(request):
    return request.param


def read(collected, part=0, limit=100):
    return b"".join(iter(lambda: collected.read(part, limit), b""))


def unpacked(piece):
    return list(msgpack.Unpacker(io.BytesIO(piece), strict_map_key=False, unicode_errors="surrogateescape"))


def test_the_interface_uses_the_compiled_module():
    assert records.COMPILED and records.Records is _records.Records


@pytest.mark.slow
@given(values)
@settings(max_examples=3 * settings.default.max_examples)
def test_both_implementations_pack_as_msgpack_does(value):
    assert _records.pack(value) == records_plain.pack(value) == msgpack.packb(value, unicode_errors="surrogateescape")


@pytest.mark.integration
@given(values, values, values)
@settings(max_examples=3 * settings.default.max_examples)
def test_both_implementations_have_the_same_total_order(a, b, c):
    for left, right in ((a, b), (b, c), (a, a), (a, [a]), (b, {"k": b})):
        order = _records.compare(left, right)
        assert order == records_plain.compare(left, right) == -_records.compare(right, left)
        assert (order == 0) == (_records.pack(left) == _records.pack(right)) or math.nan in (left, right)
    if _records.compare(a, b) <= 0 and _records.compare(b, c) <= 0:
        assert _records.compare(a, c) <= 0


def test_numbers_sort_by_value_and_types_sort_by_rank(implementation):
    numbers = [-math.inf, -(1 << 63), -1.5, -1, -0.0, 0, 0.0, 1, 1.0, 2.5, 3, (1 << 53) + 1, (1 << 64) - 1, math.inf]
    numbers.insert(numbers.index(0), numbers.pop(numbers.index(-0.0)))
    mixed = [
        None,
        False,
        True,
        *sorted(numbers, key=cmp_to_key(implementation.compare)),
        "",
        "a",
        "b",
        b"",
        b"a",
        [],
        [1],
        {},
    ]
    assert all(implementation.compare(left, right) < 0 for left, right in pairwise(mixed))
    assert implementation.compare(math.nan, math.inf) == 1


def test_integers_and_floats_compare_exactly_beyond_the_precision_of_a_float(implementation):
    around = [sign * 2**power + step for sign in (1, -1) for power in (0, 53, 54, 63, 64) for step in range(-3, 4)]
    integers = [number for number in around if -(2**63) <= number < 2**64]
    for real in [*map(float, around), 0.5, -0.5, 1.5, -1.5, -0.0, 1e300, -1e300, math.inf, -math.inf]:
        for integer in integers:
            expected = 1 if integer > real else -1  # An integer sorts before an equal float.
            assert implementation.compare(integer, real) == expected, (integer, real)
            assert implementation.compare(real, integer) == -expected, (integer, real)


@pytest.mark.integration
@given(st.lists(st.tuples(simple, simple), max_size=40), st.integers(1, 5), st.booleans())
@settings(max_examples=150)
def test_records_are_partitioned_and_sorted(pairs, parts, by_value):
    outcomes = []
    for each in IMPLEMENTATIONS:
        collected = each.Records(parts, by_value=by_value)
        collected.add(pairs)
        assert len(collected) == len(pairs)
        outcomes.append([read(collected, part) for part in range(parts)])
    assert outcomes[0] == outcomes[1]
    for part, piece in enumerate(outcomes[0]):
        forms = [sort_form(key, records.compare) for key, _ in records.Merger([piece], by_value)]
        assert all(zlib.crc32(records.pack(form)) * parts >> 32 == part for form in forms)
    assert sum(len(unpacked(piece)) for piece in outcomes[0]) == len(pairs)


def test_values_of_a_key_keep_their_order(implementation):
    source = random.Random(1)
    pairs = [(source.choice("abc"), number) for number in range(1_000)]
    collected = implementation.Records()
    collected.add(pairs)
    assert unpacked(read(collected)) == [list(pair) for pair in sorted(pairs, key=lambda pair: pair[0])]


@pytest.mark.parametrize("by_value", [False, True])
def test_strings_with_a_common_prefix_sort_bytewise(implementation, by_value):
    """This includes strings that differ only in trailing zero bytes or after a long prefix, and short lists."""
    source = random.Random(5)
    ends = ["".join(source.choices("\0a", k=source.randint(0, 20))) for _ in range(60)]
    keys = [begin + end for begin in ("", "same" * 10, "long" * 150) for end in ends] * 2
    pairs = [(kind(key), source.randint(0, 1)) for key in keys for kind in (str, str.encode)]
    for some in (pairs, pairs[:20]):
        wanted = sorted(some, key=lambda pair: (type(pair[0]) is bytes, pair[0], by_value and pair[1]))
        collected = implementation.Records(by_value=by_value)
        collected.add(some[1:])
        if not by_value:
            wanted = sorted([*some[1:], some[0]], key=lambda pair: (type(pair[0]) is bytes, pair[0]))
        read(collected)
        collected.add(some[:1])  # Adding a record after a read sorts all records again.
        assert unpacked(read(collected)) == [list(pair) for pair in wanted]


def test_range_and_custom_partitioning(implementation):
    collected = implementation.Records(3, bounds=["g", "p"])
    collected.add([(key, None) for key in "zagfph"])
    found = ["".join(key for key, _ in unpacked(read(collected, part))) for part in range(3)]
    assert found == ["af", "gh", "pz"]
    chosen = implementation.Records(2, partition=lambda key, parts: key % parts)
    chosen.add([(number, None) for number in range(5)])
    assert [len(unpacked(read(chosen, part))) for part in range(2)] == [3, 2]
    with pytest.raises(ValueError, match="partition returned 7 for the key 1"):
        implementation.Records(2, partition=lambda key, parts: 7).add([(1, 1)])


@pytest.mark.integration
@given(st.lists(st.lists(st.tuples(simple, simple), max_size=12), max_size=6), st.booleans())
@settings(max_examples=150)
def test_merging_sorted_runs_equals_sorting_all_records(runs, by_value):
    pieces, everything = [], records.Records(by_value=by_value)
    for run in runs:
        collected = records.Records(by_value=by_value)
        collected.add(run)
        pieces.append(read(collected))
        everything.add(run)
    wanted = read(everything)
    for each in IMPLEMENTATIONS:
        merger = each.Merger(pieces, by_value)
        assert b"".join(iter(lambda: merger.read(50), b"")) == wanted  # noqa: B023
        groups = [(key, list(found)) for key, found in each.Merger(pieces, by_value)]
        again = records.Records(by_value=by_value)
        again.add((key, value) for key, found in groups for value in found)
        assert repr([(key, list(found)) for key, found in records.Merger([read(again)], by_value)]) == repr(groups)
        assert len(again) == len(everything)


def test_unread_values_are_skipped(implementation):
    collected = implementation.Records()
    collected.add([("a", 1), ("a", 2), ("b", 3), ("c", 4), ("c", 5)])
    merger = implementation.Merger([read(collected)])
    first, of_first = next(merger)
    assert (first, next(of_first)) == ("a", 1)
    second, of_second = next(merger)
    assert (second, list(of_second), list(of_first)) == ("b", [3], [])
    assert [(key, sum(found)) for key, found in merger] == [("c", 9)]


def test_text_lines_convert_to_records_and_back(implementation):
    collected = implementation.Records()
    collected.add_lines(b"b\t2\na\tx\ty\nalone\n\nb\t1")
    collected.add_lines(b"")
    piece = read(collected)
    assert unpacked(piece) == [["", None], ["a", "x\ty"], ["alone", None], ["b", "2"], ["b", "1"]]
    merger = implementation.Merger([piece])
    assert b"".join(iter(lambda: merger.lines(4), b"")) == b"\na\tx\ty\nalone\nb\t2\nb\t1\n"
    whole = implementation.Records()
    whole.add_lines(b"b\t2\na\tx\n", 0)
    assert unpacked(read(whole)) == [["a\tx", None], ["b\t2", None]]
    numbers = implementation.Records()
    numbers.add([(1, 2)])
    with pytest.raises(ValueError, match="only strings"):
        implementation.Merger([read(numbers)]).lines()


@pytest.mark.parametrize("separator", [b",", b"::"])
def test_a_column_of_lines_is_the_key(implementation, separator):
    lines = b"one\na,b\nc,d,e\n,f,,\xff".replace(b",", separator)
    mark = separator.decode()
    for column, wanted in (
        (1, [["", f"f{mark}{mark}\udcff"], ["a", "b"], ["c", f"d{mark}e"], ["one", None]]),
        (2, [["b", "a"], ["d", f"c{mark}e"], ["f", f"{mark}{mark}\udcff"]]),
        (3, [["", f"{mark}f{mark}\udcff"], ["e", f"c{mark}d"]]),
    ):
        collected = implementation.Records()
        collected.add_lines(lines, column, separator)
        assert unpacked(read(collected)) == wanted


@pytest.mark.integration
@given(st.lists(st.lists(st.tuples(texts, st.sampled_from("ab")), max_size=12), max_size=4))
@settings(max_examples=100)
def test_unique_removes_duplicate_pairs(runs):
    wanted = sorted({(records.pack(key), value) for run in runs for key, value in run})
    for each in IMPLEMENTATIONS:
        pieces = []
        for run in runs:
            collected = each.Records(unique=True)
            collected.add(run)
            pieces.append(read(collected))
            assert len(unpacked(pieces[-1])) == len(set(run))
        found = [(records.pack(key), value) for key, some in each.Merger(pieces, unique=True) for value in some]
        assert sorted(found) == wanted


@pytest.mark.integration
@given(st.lists(st.lists(st.tuples(st.sampled_from("abc"), whole), max_size=6), max_size=6), st.data())
@settings(max_examples=100)
def test_joined_keys_are_those_that_every_input_has(runs, data):
    count = data.draw(st.integers(1, 3))
    inputs = sorted(data.draw(st.lists(st.integers(0, count - 1), min_size=len(runs), max_size=len(runs))))
    sides = [{} for _ in range(count)]
    pieces = []
    for number, run in zip(inputs, runs, strict=True):
        collected = records.Records()
        collected.add(run)
        pieces.append(read(collected))
        for key, value in run:
            sides[number].setdefault(key, []).append(value)
    wanted = [(key, *(side[key] for side in sides)) for key in "abc" if all(key in side for side in sides)]
    for each in IMPLEMENTATIONS:
        found = each.Merger(pieces).joined(inputs, count)
        assert [(*group, list(last)) for *group, last in found] == wanted
        assert [group[0] for group in each.Merger(pieces).joined(inputs, count)] == [group[0] for group in wanted]


def piece_of(pairs):
    return b"".join(map(records.pack, pairs))


def test_many_values_of_a_joined_key_behave_like_a_list(implementation):
    many = [f"{number:0999}" for number in range(1_500)]
    runs = [["few"], many[:700], many[700:], ["some"], ["more"], ["last"]]
    pieces = [piece_of([("a", 1), *(("hot", value) for value in run), ("z", 2)]) for run in runs]
    before, (_, few, found, some, _), behind = implementation.Merger(pieces).joined([0, 1, 1, 2, 2, 3], 4)
    del pieces  # The values must keep the pieces alive.
    assert (before[2], few, some, behind[2]) == ([1, 1], ["few"], ["some", "more"], [2, 2])
    assert type(few) is type(some) is type(behind[2]) is list is not type(found)
    assert list(found) == list(found) == found == many
    assert found != many[:-1] and found != many[::-1]
    assert [found[place] for place in range(-len(found), len(found))] == many * 2
    assert (found[900:5:-7], str(found)) == (many[900:5:-7], str(many))
    for place in (1_500, -1_501):
        with pytest.raises(IndexError):
            found[place]


def test_a_hot_key_of_a_join_is_not_loaded_into_memory(implementation):
    groups = implementation.Merger([piece_of([("hot", "v" * 999)]) * 4_000] * 2).joined([0, 1], 2)
    tracemalloc.start()
    try:
        _, *sides = next(groups)
        assert [sum(map(len, side)) for side in sides] == [999 * 4_000] * 2
        assert tracemalloc.get_traced_memory()[1] < 2_000_000
    finally:
        tracemalloc.stop()


def test_the_weight_of_groups_reflects_their_contents(implementation):
    groups = implementation.Groups()
    groups.add([("a", 1), ("k" * 96, None), (1, b"v" * 480), (2, [1.0, {"a": "v" * 48}]), (3, bytearray(48))])
    with pytest.raises(TypeError, match="a set cannot be sent"):
        groups.feed(lambda item: [("a", "v" * 480), ("a", [{1}])], [0], 0, 99, None, True)
    assert groups.weight == 1 + 3 + 11 + 7 + 2 + 2 * len(groups)
    groups.clear()
    assert groups.weight == 0


def test_groups_distinguish_equal_keys_of_different_types(implementation):
    groups = implementation.Groups()
    groups.add([(1, "a"), (True, "b"), (1.0, "c"), ("1", "d"), (1, "e"), ([1], "f"), ((1,), "g"), (b"1", "h")])
    assert (len(groups), groups.values) == (6, 8)
    found = {repr(key): values for key, values in groups}
    assert found == {"1": ["a", "e"], "True": ["b"], "1.0": ["c"], "'1'": ["d"], "[1]": ["f", "g"], "b'1'": ["h"]}
    assert (len(groups), groups.values, list(groups)) == (0, 0, [])


@pytest.mark.integration
@given(st.lists(st.tuples(st.text("ab", max_size=17) | texts | whole, simple), max_size=60))
@settings(max_examples=200)
def test_groups_have_all_values_in_order(pairs):
    for each in IMPLEMENTATIONS:
        groups = each.Groups()
        groups.add(pairs)
        wanted = {}
        for key, value in pairs:
            wanted.setdefault(records.pack(key), []).append(value)
        assert [(records.pack(key), found) for key, found in groups] == list(wanted.items())


@pytest.mark.parametrize("kind", ["Records", "Groups"])
def test_feed_calls_relief_at_the_limit_and_records_the_failing_item(implementation, kind):
    collected = getattr(implementation, kind)()
    relieved = []

    def relief():
        relieved.append(len(collected))
        collected.clear()
        collected.add([("kept", 1)])

    def function(item):
        if item == "nothing":
            return None
        yield item, 1
        if item == "bad":
            raise RuntimeError

    # A generator function cannot return None, so a lambda tests an item without pairs.
    items = ["a", "b", "bad", "c"]
    collected.feed(lambda item: None, items, 0, 1, relief)
    assert relieved == []
    several = [(letter, None) for letter in "abcdefgh"]
    for whole, wanted in ((False, 4), (True, 8)):
        collected.clear()
        collected.feed(lambda item: iter(several), [0], 0, 4 * 3 if kind == "Groups" else 4 * 36, relief, whole)
        assert relieved[0] == wanted
        relieved.clear()
    for whole, left in ((True, 2), (False, 3)):
        collected.clear()
        with pytest.raises(RuntimeError):
            collected.feed(function, items, 0, 1 << 30, relief, whole)
        held = collected.values if kind == "Groups" else len(collected)
        assert (collected.at, held) == (2, left)
    collected.clear()
    with pytest.raises(TypeError, match="set"):
        collected.feed(lambda item: [("a", 1), ("new", 2), ({1}, 3)], items, 0, 1 << 30, relief, True)
    collected.add([("a", 4)])
    assert [value for _, value in (unpacked(read(collected)) if kind == "Records" else collected)] in ([4], [[4]])


@pytest.mark.parametrize(
    ("pair", "error", "text"),
    [
        ("ab", TypeError, "pairs"),
        (("a", 1, 2), TypeError, "pairs"),
        ((object(), 1), TypeError, "a object cannot be sent"),
        (("a", {1, 2}), TypeError, "a set cannot be sent"),
    ],
)
def test_an_unserializable_pair_is_rejected_without_leaving_data_behind(implementation, pair, error, text):
    collected = implementation.Records()
    with pytest.raises(error, match=text):
        collected.add([("good", 1), pair])
    assert unpacked(read(collected)) == [["good", 1]]


def test_depth_has_a_limit(implementation):
    value = []
    for _ in range(records_plain.DEPTH_MAX):
        value = [value]
    with pytest.raises(ValueError, match="100 levels deep"):
        implementation.pack(value)
    assert implementation.compare(value[0], value[0]) == 0


def test_damaged_pieces_are_refused(implementation):
    collected = implementation.Records()
    collected.add([("a", 1), ("b", [2, {"x": None}])])
    piece = read(collected)
    swapped = piece[4:] + piece
    for bad, reason in (
        (piece[:-1], "a record is truncated"),
        (swapped, "ascending"),
        (b"\x93" + piece[1:], "not a two-element array|truncated"),
    ):
        with pytest.raises(ValueError, match=reason):
            list(implementation.Merger([piece, bad]))


@given(st.binary(max_size=60))
@settings(max_examples=500)
def test_arbitrary_bytes_are_merged_or_raise_value_error(data):
    try:
        for _, found in _records.Merger([data, data]):
            list(found)
    except ValueError:
        pass
