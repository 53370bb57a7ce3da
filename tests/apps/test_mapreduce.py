"""Tests that run whole MapReduce jobs in a simulated cluster and compare them with an independent computation."""

import gzip
import os
import random
from collections import Counter, defaultdict

import msgpack
import pytest
from tests.apps.mapreduce_jobs import BY_COLUMN, WORDS, failure, lines_of

from tasksprint.apps.mapreduce import collecting, command, functions, scheduler
from tasksprint.data.inputs import segments
from tasksprint.data.inputs.items import item_blocks
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.plan import Range
from tasksprint.data.inputs.ranges import InputChanged

COMBINED = WORDS + "\ncombine = reduce\n"


@pytest.mark.slow
@pytest.mark.parametrize("memory", [collecting.VALUE_BYTES * 100, 1 << 26], ids=["spilling", "in memory"])
@pytest.mark.parametrize("job", [WORDS, COMBINED], ids=["plain", "combined"])
def test_the_result_does_not_depend_on_splits_parts_or_spilling(run, texts, job, memory, monkeypatch):
    monkeypatch.setattr(command, "MIB", 1)
    folder, lines = texts
    wanted = Counter(word for line in lines for word in line.split())
    for split, parts, pieces in ((1 << 30, 1, 9), (700, 3, 99), (5_000, 70, 999), (5_000, 70, 9)):
        monkeypatch.setattr(scheduler, "PIECES", pieces)  # With 70 parts, three parts share each file.
        values, outputs = run(job, folder, split_bytes=split, parts=parts, memory_mib=memory)
        assert values == {"records": len(wanted), "skipped": 0}
        assert len(outputs) == parts
        assert sorted(lines_of(outputs)) == sorted(f"{word}\t{count}" for word, count in wanted.items())


@pytest.mark.integration
def test_values_arrive_in_input_order_unless_sort_values_is_set(run, texts):
    folder, lines = texts
    job = """
def map(line):
    yield (len(line) % 2, None), {"line": line}

def reduce(key, values):
    yield key[0], "|".join(value["line"] for value in values)
"""
    for sort in (False, True):
        _, outputs = run(f"{job}\nsort_values = {sort}\n", folder, split_bytes=300, parts=2)
        found = [[line for line in lines if len(line) % 2 == odd] for odd in (0, 1)]
        if sort:
            found = [sorted(each, key=lambda line: line.encode("utf-8", "surrogateescape")) for each in found]
        assert sorted(lines_of(outputs)) == [f"{odd}\t{'|'.join(each)}" for odd, each in enumerate(found)]


@pytest.mark.slow
def test_injected_faults_do_not_change_the_result(run, texts):
    run(COMBINED, texts[0], split_bytes=900, parts=2, seeds=3)


# --- The shipped jobs ---


def test_sort_and_distinct_order_lines_across_parts_of_similar_size(run, texts):
    folder, lines = texts
    in_order = sorted(line.encode("utf-8", "surrogateescape") for line in lines)
    _, outputs = run("sort", folder, split_bytes=2_000, parts=4)
    assert b"".join(outputs) == b"".join(line + b"\n" for line in in_order)
    assert max(map(len, outputs)) < 2 * len(b"".join(outputs)) / 4, "the parts are about equal"
    _, outputs = run("distinct", folder, split_bytes=2_000, parts=4)
    assert b"".join(outputs) == b"".join(line + b"\n" for line in dict.fromkeys(in_order))


def test_grep_index_and_count_give_the_expected_output(run, texts):
    folder, lines = texts
    _, outputs = run("grep", folder, options={"pattern": "^the.*list$"}, split_bytes=2_000)
    wanted = [line for line in lines if line.startswith("the") and line.endswith("list")]
    assert [line.split("\t")[1] for line in lines_of(outputs)] == wanted != []
    _, outputs = run("index", folder)
    found = defaultdict(set)
    for path in folder.iterdir():
        for word in path.read_bytes().decode("utf-8", "replace").replace("\ufffd", " ").split():
            found[word].add(str(path))
    assert lines_of(outputs) == [f"{word}\t{' '.join(sorted(paths))}" for word, paths in sorted(found.items())]
    assert run("count", folder)[0]["records"] == 8


def test_join_outputs_every_pair_of_lines_with_the_same_key(run, tmp_path):
    source = random.Random(1)
    sides = []
    for name in "ab":
        sides.append([(str(source.randint(0, 30)), f"{name}{number}") for number in range(60)])
        (tmp_path / f"{name}.txt").write_text("".join(f"{key}\t{value}\n" for key, value in sides[-1]))
    _, outputs = run("join", tmp_path / "a.txt", tmp_path / "b.txt", split_bytes=200, parts=3)
    wanted = [f"{key}\t{left}\t{right}" for key, left in sides[0] for other, right in sides[1] if key == other]
    assert sorted(lines_of(outputs)) == sorted(wanted)


def test_join_inputs_receives_the_values_of_each_input(run, tmp_path):
    for name, text in (("a", "1,x\n2,y\n2,z\n"), ("b", "2;p\n3;q\n2"), ("c", "")):
        (tmp_path / name).write_text(text.replace(";", ","))
    job = """
key_column, separator = 1, ","
def join_inputs(key, *inputs):
    yield key, "|".join(str(value) for values in inputs for value in values)
"""
    _, outputs = run(job, tmp_path / "a", tmp_path / "b", split_bytes=4, parts=2)
    assert lines_of(outputs) == ["2\ty|z|p|None"]
    assert run(job, tmp_path / "a", tmp_path / "b", tmp_path / "c")[0]["records"] == 0


def test_map_batch_gives_the_same_result_and_errors_as_mapping_each_item(run, texts, tmp_path):
    folder, lines = texts
    job = """
from collections import Counter

def map_batch(lines):
    return Counter(" ".join(lines).split()).items()

def reduce(word, counts):
    yield word, sum(counts)
"""
    wanted = Counter(word for line in lines for word in line.split())
    _, outputs = run(job, folder, split_bytes=900, parts=2)
    assert sorted(lines_of(outputs)) == sorted(f"{word}\t{count}" for word, count in wanted.items())
    (tmp_path / "numbers").write_text("1\n2\nthree\n4\n")
    for end, message in (("", ["7"]), ("def reduce(key, values):\n    yield key, sum(values)\n", ["all\t7"])):
        key = "'all'" if end else "None"
        job = f"def map_batch(lines):\n    yield {key}, sum(map(int, lines))\n{end}"
        assert f"(in {tmp_path / 'numbers'}, the line at byte 4)" in failure(run, job, tmp_path / "numbers")
        values, outputs = run(job, tmp_path / "numbers", skip=1)
        assert values["skipped"] == 1
        if end:
            assert lines_of(outputs) == message


def test_map_blocks_receives_all_lines_of_each_file(run, texts, tmp_path):
    folder, lines = texts
    (tmp_path / "more.gz").write_bytes(gzip.compress("\ufeffmore\r\nof".encode()))
    job = """
def map_blocks(blocks, source):
    data = b"".join(blocks).decode("utf-8", "surrogateescape")
    yield source.path, len(data.split())
    for word in data.split():
        yield word, 1

def reduce(word, counts):
    yield word, sum(counts)
"""
    wanted = Counter(word for line in lines for word in line.split()) + Counter(["more", "of"])
    for path in folder.iterdir():
        wanted[str(path)] += len(path.read_bytes().split())
    wanted[str(tmp_path / "more.gz")] = 2
    for sort in (False, True):
        asked = f"{job}\nsort_outputs = {sort}\n"
        _, outputs = run(asked, folder, tmp_path / "more.gz", split_bytes=900, parts=3)
        assert sorted(lines_of(outputs)) == sorted(f"{word}\t{count}" for word, count in wanted.items() if count)


def test_an_error_in_map_blocks_names_the_file_and_the_block(run, tmp_path, monkeypatch):
    monkeypatch.setattr(segments, "BLOCK_BYTES", 4)
    (tmp_path / "numbers").write_text("1\n2\nthree\n4\n")
    (tmp_path / "x.msgpack").write_bytes(msgpack.packb(1))
    job = "def map_blocks(blocks):\n    for block in blocks:\n        yield sum(map(int, block.split())), None\n"
    place = f"(in {tmp_path / 'numbers'}, in the block that begins with the line at byte 4)"
    assert place in failure(run, job, tmp_path / "numbers")
    assert "x.msgpack has no lines, which map_blocks reads" in failure(run, job, tmp_path / "x.msgpack")
    with pytest.raises(command.InputError, match="no record can be skipped in map_blocks"):
        run(job, tmp_path / "numbers", skip=1)


# --- Several stages, and external programs ---


def test_each_stage_reads_the_output_of_the_previous_stage(run, texts):
    job = (
        COMBINED.replace("def map", "def first_map")
        + """
class Count:
    map = first_map
    reduce = reduce

class ByCount:
    sort_outputs = True
    def map(pair):
        yield pair[1], pair[0]
    def reduce(count, words):
        yield count, " ".join(sorted(words))

class Shout:
    def map(pair):
        yield pair[0], pair[1].upper()

stages = [Count, ByCount, Shout]
"""
    )
    _, outputs = run(job, texts[0], parts=2)
    counts = defaultdict(list)
    for word, count in Counter(word for line in texts[1] for word in line.split()).items():
        counts[count].append(word.upper())
    assert lines_of(outputs) == [f"{count}\t{' '.join(sorted(words))}" for count, words in sorted(counts.items())]


def test_shell_commands_work_as_mapper_and_reducer(run, texts):
    folder, lines = texts
    wanted = Counter(word for line in lines for word in line.encode("utf-8", "surrogateescape").split())
    mapper = r"""tr -s ' ' '\n' | sed '/^$/d; s/$/\t1/'"""
    reducer = r"""awk -F'\t' '{n[$1] += $2} END {for (word in n) print word "\t" n[word]}'"""
    values, outputs = run("", folder, mapper=mapper, reducer=reducer, split_bytes=1_000, parts=2)
    assert values["records"] is None
    assert sorted(b"".join(outputs).splitlines()) == sorted(b"%s\t%d" % pair for pair in wanted.items())
    _, outputs = run("", folder, mapper="tr a-z A-Z", split_bytes=1_000)
    upper = bytes(range(97)) + bytes(range(65, 91)) + bytes(range(123, 256))
    wanted = [line.encode("utf-8", "surrogateescape").translate(upper) for line in lines]
    assert b"".join(outputs).splitlines() == wanted


# --- Errors ---


def test_a_bad_record_is_reported_with_its_location_or_skipped(run, tmp_path):
    (tmp_path / "numbers").write_text("1\n2\nthree\n4\n")
    job = """
def map(line):
    yield "seen", 1
    yield "sum", int(line)

def reduce(key, values):
    yield key, sum(values)
"""
    error = failure(run, job, tmp_path / "numbers")
    assert "invalid literal for int() with base 10: 'three'" in error
    assert f"(in {tmp_path / 'numbers'}, the line at byte 4)" in error
    assert "in map" in error and "_map" not in error, "only the user's own frames are shown"
    values, outputs = run(job, tmp_path / "numbers", skip=1)
    assert (values["skipped"], lines_of(outputs)) == (1, ["seen\t3", "sum\t7"])


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("x.gz", gzip.compress(b"a b c\n" * 9_999)[:-30], "x.gz is damaged"),
        ("x.jsonl", b'{"a": 1}\nnonsense\n', "x.jsonl, the line at byte 9, is not valid JSON"),
        ("x.csv", b'a,b\n1,"x\n2,y\n', "x.csv, the line at byte 4, is not valid CSV"),
        ("x.csv", b"a,b\n1,2\n3,4,5\n", "x.csv, the line at byte 8, has 3 fields, and the header has 2"),
        ("x.msgpack", msgpack.packb("whole") + b"\xa9cut", "x.msgpack ends inside object 1"),
    ],
    ids=["gzip", "json", "quoted", "fields", "msgpack"],
)
def test_damaged_input_is_reported_with_its_file_and_location(run, tmp_path, name, content, message):
    (tmp_path / name).write_bytes(content)
    assert message in failure(run, "def map(item):\n    yield str(item), None\n", tmp_path / name)


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("x.jsonl", '{"id": 1, "name": "a"}\n{"id": 2,\n{"id": 3, "name": "c"}\n'),
        ("x.csv", "id,name\n1,a\n2,b,b\n3,c\n"),
    ],
    ids=["json", "csv"],
)
def test_a_line_that_cannot_be_read_may_be_skipped(run, tmp_path, name, content):
    (tmp_path / name).write_text(content)
    values, outputs = run(BY_COLUMN, tmp_path / name, skip=1)
    assert (values, lines_of(outputs)) == ({"records": 2, "skipped": 1}, ["1\ta", "3\tc"])


@pytest.mark.parametrize(
    ("name", "content", "place"),
    [
        ("x", b"short\n" + b"y" * 3_000 + b"\nshort\n", "the line at byte 6"),
        ("x.gz", gzip.compress(b"short\n" + b"y" * 3_000), "the line at byte 6"),
        ("x.msgpack", msgpack.packb(1) + msgpack.packb("y" * 3_000), "object 1"),
    ],
)
def test_a_record_larger_than_the_memory_limit_is_reported_with_its_location(
    run, tmp_path, monkeypatch, name, content, place
):
    monkeypatch.setattr(command, "MIB", 1)
    monkeypatch.setattr(segments, "BLOCK_BYTES", 100)
    (tmp_path / name).write_bytes(content)
    job = "def map(item):\n    yield str(item), None\n"
    for split in (7, 1 << 20):
        error = failure(run, job, tmp_path / name, memory_mib=2_000, split_bytes=split)
        assert f"{name}: {place} has more than 2,000 bytes" in error
    assert run(job, tmp_path / name, memory_mib=4_000)[0]["skipped"] == 0


def test_a_file_that_changes_while_it_is_read_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(segments, "BLOCK_BYTES", 8)
    path = tmp_path / "x"
    path.write_bytes(b"one\ntwo\nthree\nfour\n")
    found = path.stat()
    listed = Range(str(path), 0, found.st_size, found.st_size, str(found.st_mtime_ns))
    assert sum(len(block.items) for block in item_blocks(listed, ReadOptions(), 100, print)) == 4
    blocks = item_blocks(listed, ReadOptions(), 100, print)
    assert next(blocks).items == ["one", "two"]
    os.utime(path, ns=(0, found.st_mtime_ns + 1))
    with pytest.raises(InputChanged, match="was written to after the job was submitted"):
        list(blocks)


def test_a_line_that_yields_many_pairs_stays_within_the_memory_limit(run, tmp_path, monkeypatch):
    """The pairs are spilled to disk while the map function is still yielding them."""
    monkeypatch.setattr(command, "MIB", 1)
    (tmp_path / "x").write_text("3000\n")
    held = []
    spill = collecting.MapBuffer._spill
    monkeypatch.setattr(collecting.MapBuffer, "_spill", lambda self: (held.append(self._records.size), spill(self)))
    job = """
def map(line):
    for number in range(int(line)):
        yield number % 1000, 1

def reduce(number, ones):
    yield number, sum(ones)
"""
    for end in ("", "combine = reduce\n"):
        held.clear()
        _, outputs = run(job + end, tmp_path / "x", memory_mib=10_000)
        assert lines_of(outputs) == [f"{number}\t3" for number in range(1000)]
        assert len(held) > 2 and max(held) < 11_000


def test_an_unserialisable_key_or_invalid_reduce_result_is_reported(run, tmp_path):
    (tmp_path / "x").write_text("one\ntwo\n")
    job = "def map(line):\n    yield {line}, 1\ndef reduce(key, values):\n    yield key, 1\n"
    assert "a set cannot be sent" in failure(run, job, tmp_path / "x")
    job = "def map(line):\n    yield line, 1\ndef reduce(key, values):\n    return 7\n"
    assert "(while reducing the key 'one')" in failure(run, job, tmp_path / "x")


def test_a_program_that_fails_fails_its_job(run, tmp_path):
    (tmp_path / "x").write_text("one\n")
    assert "the program 'exit 3' ended with exit code 3" in failure(run, "", tmp_path / "x", mapper="exit 3")


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("x = 1\n", {}, "defines no function map"),
        ("map = 3\n", {}, "map is not a function"),
        ("def map(line): ...\ncombine = map\n", {}, "defines no function reduce"),
        ("def map(line): ...\nmap_batch = map\n", {}, "defines both map and map_batch"),
        ("class A:\n    def map_blocks(lines): ...\nstages = [A, A]\n", {}, "stage 2: map_blocks is for the first"),
        ("key_column = 'x'\n", {}, "key_column must be a column number, starting at 1"),
        ("key_column, separator = 1, ''\n", {}, "separator must be a non-empty string"),
        ("def combine(key, values): ...\nunique_values = True\n", {}, "combine cannot be used with unique_values"),
        ("def join_inputs(key, a, b): ...\nsort_values = True\n", {}, "sort them in join_inputs"),
        ("def map(line): ...\n", {"a": 1}, "takes no --set a="),
        ("def map(line): ...\ndef setup(b): ...\n", {"a": 1}, r"setup\(b\) with --set"),
        ("class A:\n    def map(line): ...\nclass B: ...\nstages = [A, B]\n", {}, "stage 2 defines no function map"),
    ],
)
def test_an_invalid_job_file_is_rejected(tmp_path, text, options, message):
    (tmp_path / "job.py").write_text(text)
    with pytest.raises(functions.Unusable, match=message):
        functions.load(str(tmp_path / "job.py"), options)


def test_unknown_jobs_and_missing_inputs_are_rejected():
    with pytest.raises(command.InputError, match="neither a Python file nor one of the jobs count, distinct, grep"):
        command.find_job("srot")
    with pytest.raises(command.InputError, match="there is no file"):
        command.find_job("gone.py")
    with pytest.raises(command.InputError, match="nothing to read"):
        command.arguments([], job="sort")
    with pytest.raises(command.InputError, match="does not take a key and 1 inputs: name one for each"):
        command.arguments(["."], job=command.find_job("join"))
