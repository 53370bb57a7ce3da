"""Fingerprints agree for equal values, whatever their pickles, and differ for different values."""

import itertools
import marshal
import os
import pickle
import random
import subprocess
import sys
import threading
import weakref
from collections import Counter, OrderedDict, deque
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal

import numpy
import pytest
from xxhash import xxh3_64

from tasksprint.pickling import unsendable
from tasksprint.worker.actors import fingerprints


@dataclass
class Point:
    x: object
    y: object = None


@dataclass(slots=True, frozen=True)
class Slotted:
    x: object


@dataclass(eq=False)
class Vertex:
    name: str
    neighbours: set = field(default_factory=set)

    def __hash__(self):
        return id(self) * 7_919 % 1_009  # Each copy of a graph has its sets in another order.


def graph(names):
    vertices = [Vertex(name) for name in names]
    for vertex in vertices:
        vertex.neighbours.update(vertices)
    return vertices[0]


def cycle(item):
    found = [item]
    found.append(found)
    return found


def of(*values):
    found = xxh3_64()
    for value in values:
        fingerprints.add(found, value)
    return found.hexdigest()


def plain_values():
    """Return values that all differ from each other."""
    grid = numpy.arange(6).reshape(2, 3)
    return [
        None, True, 0, 1, -1, 1.5, 1j, "1", "\udc80", b"1", b"2", 1 << 64, 10**5_000, 10**5_000 + 1,
        [10**5_000], [1 << 64],
        [], (), {}, set(), [1, 2], [2, 1], (1, 2), [[1], 2], [1, [2]], ["ab", "c"], ["a", "bc"], [1.0, 2.0], [None, 1],
        {"a": 1, "b": 2}, {"a": 2, "b": 1}, {"a", "b", "c", "d"}, {"a", "b", "c", "e"}, {frozenset("abc"): {"x", "y"}},
        deque([1]), deque([2]), Counter("aab"), Counter("abb"), OrderedDict(a=1), range(3), range(4), date(2020, 1, 1),
        date(2020, 1, 2), Decimal(1), Decimal(2), KeyError(1), KeyError(2), int, float, len, graph,
        Point(1), Point(2), Point(None, 1), Point({"a", "b", "c"}), Slotted(1), Slotted(2), Slotted([Point(1)]),
        cycle(1), cycle(2), graph("abcde"), graph("abcdf"), graph("bacde"),
        grid, grid + 1, grid.T, grid.reshape(3, 2), grid[:, ::2], grid.astype("u8"), grid.astype(">i4")[:, ::2],
        grid.astype("g"), grid.astype("M8[s]"), grid.astype(str), numpy.zeros(0), numpy.float32(1), numpy.float32(2),
        numpy.array([{"a", "b"}, 1]), numpy.array([{"a", "c"}, 1]), numpy.ma.masked_equal(grid, 1),
        numpy.ma.masked_equal(grid, 2), numpy.zeros(2, numpy.dtype("i1,f8", align=True)), numpy.ones(2, "i1,f8"),
        numpy.random.default_rng(1), numpy.random.default_rng(2),
    ]  # fmt: skip


def tables():
    pandas = pytest.importorskip("pandas")
    table = pandas.DataFrame({"a": [1, 2], "filled": ["x", None]})
    return [
        table, table.assign(a=[1, 3]), table.assign(filled="y"), table.rename(columns={"a": "b"}), table.iloc[::-1],
        table.set_axis([5, 6]), table["a"], table["a"] + 1, table["a"].set_axis([5, 6]), table["filled"],
        table["filled"].astype("category").fillna("x"), table.set_index(["a", "filled"]), table.columns,
        pandas.Series(pandas.date_range("2020", periods=2, tz="UTC")),
        pandas.Timestamp("2020"), pandas.Timestamp("2021"),
    ]  # fmt: skip


def sparse_matrices():
    sparse = pytest.importorskip("scipy.sparse")
    eye = numpy.eye(3)
    kinds = (sparse.csr_array, sparse.csc_matrix, sparse.coo_array, sparse.lil_array, sparse.dok_array)
    return [kind(dense) for kind in kinds for dense in (eye, 2 * eye, eye[::-1], numpy.eye(3, 4))]


@pytest.mark.parametrize(
    "make", [plain_values, *(pytest.param(each, marks=pytest.mark.integration) for each in (tables, sparse_matrices))]
)
def test_different_values_differ_and_their_copies_agree(make):
    seen = {}
    for value, twin in zip(make(), make(), strict=True):
        assert seen.setdefault(of(value), value) is value
        copies = [twin, *(pickle.loads(pickle.dumps(value, protocol)) for protocol in (4, 5))]
        assert {of(each) for each in copies} == {of(value)}, type(value)


@pytest.mark.integration
def test_fingerprints_do_not_depend_on_the_hash_seed():
    code = "from tests.worker.test_fingerprints import of, plain_values; print(*map(of, plain_values()))"
    environment = os.environ | {"PYTHONHASHSEED": "1", "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
    found = subprocess.check_output([sys.executable, "-c", code], env=environment, text=True)
    assert found.split() == [of(value) for value in plain_values()]


def test_equal_values_with_different_pickles_agree():
    word, row, grid = "ab" * 9, [1.5], numpy.arange(6.0).reshape(2, 3)
    nested = deep = [[1]]
    for _ in range(fingerprints.DEPTH_MAX - 1):
        deep = [deep]
    padded = numpy.full(32, 255, "u1").view(numpy.dtype("i1,f8", align=True))
    padded["f0"] = padded["f1"] = 0
    inspected = KeyError(1)
    vars(inspected)
    for one, other in [
        ([word, word], [word, "".join(["ab"] * 9)]),
        ([row, row], [row, [1.5]]),
        ([deep, nested], [deep, [[1]]]),
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}),
        ({0, 8}, {8, 0}),
        (inspected, KeyError(1)),
        (grid, numpy.asfortranarray(grid)),
        (padded, numpy.zeros(2, padded.dtype)),
        (numpy.ma.masked_equal([1, 2], 2).copy(), numpy.ma.array([1, 3], mask=[0, 1], fill_value=2)),
    ]:
        assert of(one) == of(other), one


@pytest.mark.integration
def test_a_sparse_matrix_agrees_with_itself_after_it_has_sorted_its_indices():
    sparse = pytest.importorskip("scipy.sparse")
    matrix = sparse.csr_array(([1.0, 2.0], [1, 0], [0, 2]), shape=(1, 2))
    before = of(matrix)
    assert list(matrix.indices) == [1, 0]
    matrix.sum_duplicates()
    assert of(matrix) == before


def test_a_value_that_cannot_be_read_counts_by_its_type_and_is_left_alone():
    items, lazy = (number for number in range(3)), type("Lazy", (), {"chunks": (), "__array__": sys.exit})
    assert of([threading.Lock(), 1]) == of([threading.Lock(), 1]) != of([threading.Lock(), 2])
    assert of(items) != of(lazy()) and next(items) == 0


def test_the_values_of_consecutive_calls_do_not_run_together():
    assert len({of(1, 23), of(12, 3), of(23, 1), of("1;", "2"), of("1", ";2")}) == 5


@pytest.mark.filterwarnings("ignore:Pickle, copy, and deepcopy support")
@pytest.mark.parametrize("make", [itertools.count, lambda: itertools.repeat(1, 9), lambda: itertools.cycle("ab")])
def test_an_iterator_that_has_advanced_has_another_exact_digest(make):
    before = fingerprints.ExactTraversal().digest(numbers := make(), 0)
    next(numbers)
    assert fingerprints.ExactTraversal().digest(numbers, 0) != before


def plain_digest(value, depth, known):
    """Return the digest of nested lists, reusing only what has been computed at the same depth."""
    if type(value) is int:
        return xxh3_64(hex(value).encode()).digest()
    if (id(value), depth) not in known:
        parts = (plain_digest(it, depth + 1, known) for it in value) if value else [marshal.dumps([], 2)]
        known[id(value), depth] = xxh3_64(b"list" + b"".join(parts if depth < fingerprints.DEPTH_MAX else ()))
    return known[id(value), depth].digest()


@pytest.mark.parametrize("seed", range(20))
def test_a_shared_part_has_the_digest_that_its_depth_gives_it(seed):
    """Fingerprints are stored, so reusing the digest of a part must not change them."""
    draw, lists = random.Random(seed), [[]]
    for number in range(2 * fingerprints.DEPTH_MAX):
        lists.append(draw.sample([number, lists[-1], draw.choice(lists)], 3))
    for holder in draw.sample(lists[1:], seed % 3):
        holder.append(draw.choice(lists))
    root = draw.sample(lists, 30)
    found = xxh3_64()
    fingerprints.add(found, root)
    assert found.digest() == xxh3_64(plain_digest(root, 0, {})).digest()


def test_what_a_cycle_holds_is_not_read_again_in_each_round():
    reads = []

    class Leaf:
        def __reduce_ex__(self, protocol):
            reads.append(self)
            return Leaf, ()

    fingerprints.ExactTraversal().digest(cycle(Leaf()), 0)
    assert 1 <= len(reads) <= 5  # The last rounds are cut short by the limit.


def test_the_placeholders_in_a_weak_dictionary_are_not_used(monkeypatch):
    uses, weak = [], weakref.WeakValueDictionary()
    monkeypatch.setattr(unsendable, "_original", lambda *arguments: uses.append(arguments))
    weak.data["key"] = unsendable.Unsendable("a reference cannot be pickled")
    fingerprints.ExactTraversal().digest(weak, 0)
    assert uses == []
