"""Collection operations, compared with plain Python on the same data, in a simulated cluster without faults."""

import heapq
import itertools
import operator
from collections import Counter, defaultdict

import pytest
from tests.apps.mapreduce_jobs import failure, lines_of

from tasksprint.executor.collection.collection import Collection
from tasksprint.executor.mapreduce import job_text
from tasksprint.mirror.sender import MirrorSender


def words(line):
    return line.split()


def length(text):
    return len(text)


@pytest.mark.slow
def test_per_item_operations_keep_the_input_order(read, texts):
    folder, lines = texts
    found = read(folder).filter(lambda line: "the" in line).flat_map(words).map(lambda word: (word, {len(word)}))
    assert list(found) == [(word, {len(word)}) for line in lines if "the" in line for word in line.split()] != []
    assert list(read(folder)) == lines


@pytest.mark.slow
def test_reduce_by_key_and_count_by_combine_in_input_order(read, texts):
    folder, lines = texts
    found, wanted = read(folder).flat_map(words), defaultdict(tuple)
    for word in " ".join(lines).split():
        wanted[len(word) % 2, "parity"] += (word,)
    joined = found.map(lambda word: ((len(word) % 2, "parity"), (word,))).reduce_by_key(operator.add)
    assert dict(joined) == wanted
    counts = Counter(" ".join(lines).split())
    assert dict(found.count_by()) == counts
    assert dict(found.count_by().count_by(lambda pair: len(pair[0]))) == Counter(map(len, counts))
    with pytest.raises(AssertionError, match=r"reduce_by_key needs \(key, value\) pairs, but got 'of'"):
        list(found.filter(lambda word: word == "of").reduce_by_key(operator.add))


@pytest.mark.slow
def test_group_collects_items_by_key(read, texts):
    folder, lines = texts
    wanted = defaultdict(list)
    for line in lines:
        wanted[len(line) % 5, line[:1]].append(line)
    grouped = read(folder).group(lambda line: (len(line) % 5, line[:1]))
    assert dict(grouped) == wanted, "items keep their order, and tuple keys stay tuples"
    counted = grouped.map(lambda pair: (pair[0][0], len(pair[1]))).group(lambda pair: pair[0])
    again = counted.map(lambda pair: (pair[0], sum(count for _, count in pair[1])))
    assert dict(again) == Counter(len(line) % 5 for line in lines)


@pytest.mark.slow
def test_sort_and_top(read, texts):
    folder, lines = texts
    assert list(read(folder).sort(length)) == sorted(lines, key=len), "the sort is stable"
    assert list(read(folder).map(len).sort().map(str)) == list(map(str, sorted(map(len, lines))))
    assert list(read(folder).top(7, length)) == heapq.nlargest(7, lines, len)
    counts = read(folder).flat_map(words).group(str).map(lambda pair: (len(pair[1]), pair[0])).top(3)
    assert list(counts) == heapq.nlargest(3, ((n, word) for word, n in Counter(" ".join(lines).split()).items()))


@pytest.mark.integration
def test_join_pairs_values_with_equal_keys(read, tmp_path):
    sides = [[(number * step % 7, f"{name}{number}") for number in range(40)] for name, step in (("a", 3), ("b", 2))]
    for name, side in zip("ab", sides, strict=True):
        (tmp_path / name).write_text("".join(f"{key} {value}\n" for key, value in side))
    first, second = (read(tmp_path / name).map(str.split).map(lambda row: (int(row[0]), row[1])) for name in "ab")
    wanted = [(key, (a, b)) for (key, a), (other, b) in itertools.product(*sides) if key == other]
    joined = first.join(second.filter(lambda pair: pair[0] != 4))
    assert sorted(joined) == sorted(pair for pair in wanted if pair[0] != 4)
    with pytest.raises(ValueError, match="join must come before group, sort, top and other joins: write that side"):
        joined.join(first)


@pytest.mark.slow
def test_each_side_of_a_join_is_read_with_its_own_options(read, tmp_path):
    (tmp_path / "names").write_text("1 Zoë\n", "cp1252")
    (tmp_path / "orders").write_text("id:item\n1:pen\n")
    names = read(tmp_path / "names", encoding="cp1252").map(str.split).map(tuple)
    orders = read(tmp_path / "orders", separator=":").map(lambda row: (row["id"], row["item"]))
    assert list(names.join(orders)) == [("1", ("Zoë", "pen"))]
    assert list(orders.join(orders)) == [("1", ("pen", "pen"))]


@pytest.mark.integration
def test_write_produces_lines_and_tab_separated_pairs(read, texts):
    folder, lines = texts
    assert lines_of(read(folder).write("out")) == lines
    found = read(folder).sort(length).map(lambda line: (len(line), line)).write("out")
    assert lines_of(found) == [f"{len(line)}\t{line}" for line in sorted(lines, key=len)]


def test_an_error_names_the_position_of_the_bad_item(run, tmp_path):
    (tmp_path / "numbers").write_text("1\n2\nthree\n4\n")
    errors = []

    def mapreduce(paths, stages, sides, total_row):
        errors.append(failure(run, job_text({"stages": stages}, MirrorSender.for_job), *paths))
        return []

    assert list(Collection.of([tmp_path / "numbers"], mapreduce, {}).map(int).sort()) == []
    assert f"(in {tmp_path / 'numbers'}, the line at byte 4)" in errors[0]
