"""Every entry of an input is read, skipped with a reason, or refused."""

import json
import os
import struct
import zlib

import pytest
from tests.apps.mapreduce_jobs import lines_of
from tests.data.reading import read, saved

from tasksprint.apps.mapreduce import command
from tasksprint.data.inputs import notices
from tasksprint.data.inputs.listing import InputError
from tasksprint.data.inputs.selection import Selection


@pytest.mark.parametrize("pattern", ["", "*"])
def test_links_pipes_and_impossibly_empty_files_are_named(tmp_path, pattern):
    folder = saved(tmp_path / "in/a", "a\n").parent
    for name in ("empty.txt", "empty.parquet", "empty.csv.gz"):
        saved(folder / name, "")
    for name, target in (
        ("twice", "a"),
        ("other", "../far/b"),
        ("broken", "none"),
        ("dir", "../far"),
    ):
        (folder / name).symlink_to(target)
    saved(tmp_path / "far/b", "b\n")
    os.mkfifo(folder / "pipe")
    found = read(folder / pattern)
    named = sorted(each.partition(f"{folder}/")[2].split()[0].rstrip(",") for each in found.warnings)
    # A pattern follows a link to a directory, so it finds the file `b` twice.
    assert named == sorted(["broken", "empty.csv.gz", "empty.parquet", "pipe", "twice", "other" if pattern else "dir"])
    assert sorted(found.items) == ["a", "a", "b"] + ["b"] * bool(pattern)


def test_an_input_without_files_is_named(tmp_path):
    assert read(tmp_path).warnings == [f"{tmp_path} adds nothing to the input, because it has no files to read"]


def bgzip_block(data):
    packed = zlib.compress(data, wbits=-15)
    head = b"\x1f\x8b\x08\x04\0\0\0\0\0\xff\x06\0BC\x02\0" + struct.pack("<H", len(packed) + 25)
    return head + packed + struct.pack("<II", zlib.crc32(data), len(data))


@pytest.mark.parametrize("name", ["x.vcf.gz", "x.bgz"])
def test_a_bgzip_file_without_its_end_marker_is_reported(tmp_path, name):
    data = bgzip_block(b"a\n") + bgzip_block(b"b\n")
    assert read(saved(tmp_path / name, data + bgzip_block(b"")), split=40)[:2] == (["a", "b"], [])
    (warning,) = read(saved(tmp_path / name, data), split=40).warnings
    assert f"{name} is probably cut off" in warning


def delta_table(folder, *commits):
    for name in ("y=1/a b.parquet", "y=2/c.parquet"):
        saved(folder / name, "rows")
    for version, actions in enumerate(commits):
        saved(folder / f"_delta_log/{version:020}.json", "\n".join(map(json.dumps, actions)))


ADDED = [{"add": {"path": "y=1/a%20b.parquet"}}, {"add": {"path": "y=2/c.parquet"}}]


def table_warnings(path):
    selection = Selection()
    assert selection.listing(str(path))
    return [each for each in selection.warnings() if "is a table" in each]


@pytest.fixture(params=["", "file://"])
def scheme(request):
    if request.param:
        pytest.importorskip("fsspec")
    return request.param


@pytest.mark.parametrize(
    "commits",
    [
        [ADDED, [{"remove": {"path": "y=2/c.parquet"}}]],
        [ADDED[:1]],
        [[ADDED[0], {"add": {"path": "y=2/c.parquet", "deletionVector": {"cardinality": 1}}}]],
        [[*ADDED, {"metaData": {"configuration": {"delta.columnMapping.mode": "name"}}}]],
    ],
    ids=["removed", "uncommitted", "deletion vector", "renamed columns"],
)
def test_a_delta_table_with_outdated_rows_is_refused_and_picking_its_files_gives_a_warning(tmp_path, commits, scheme):
    delta_table(tmp_path / "t", *commits)
    for name in ("", "/t", "/t/", "/t/*", "/**"):
        with pytest.raises(InputError, match="/t is a table in the Delta Lake format"):
            Selection().listing(f"{scheme}{tmp_path}{name}")
    for name in ("y=2", "y=*/*.parquet", "y=2/c.parquet"):
        assert len(table_warnings(f"{scheme}{tmp_path}/t/{name}")) == 1
    assert len(table_warnings(f"{scheme}{tmp_path}/**/*.parquet")) == 1


def test_a_delta_table_that_was_only_appended_to_is_read_and_so_is_its_log(tmp_path, scheme):
    delta_table(tmp_path, ADDED[:1], ADDED[1:])
    for name in ("", "/y=1", "/_delta_log"):
        assert not table_warnings(f"{scheme}{tmp_path}{name}")


@pytest.mark.parametrize("has_expired", [False, True], ids=["all commits", "a checkpoint"])
def test_a_delta_table_is_read_once_a_vacuum_has_removed_its_outdated_files(tmp_path, scheme, has_expired):
    compaction = [{"remove": {"path": "y=1/a%20b.parquet"}}, {"add": {"path": "y=1/d.parquet"}}]
    delta_table(tmp_path, ADDED, [], compaction)
    saved(tmp_path / "y=1/d.parquet", "rows")
    if has_expired:
        arrow, parquet = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
        for part, action in enumerate(ADDED, 1):
            name = f"_delta_log/{1:020}.checkpoint.{part:010}.{2:010}.parquet"
            parquet.write_table(arrow.Table.from_pylist([action]), tmp_path / name)
        (tmp_path / f"_delta_log/{0:020}.json").unlink()
    with pytest.raises(InputError, match="Delta Lake"):
        Selection().listing(f"{scheme}{tmp_path}")
    (tmp_path / "y=1/a b.parquet").unlink()
    assert not table_warnings(f"{scheme}{tmp_path}")
    (tmp_path / (name if has_expired else f"_delta_log/{1:020}.json")).unlink()
    with pytest.raises(InputError, match="Delta Lake"):
        Selection().listing(f"{scheme}{tmp_path}")


@pytest.mark.parametrize(
    ("kind", "metadata", "data"),
    [("Hudi", ".hoodie/hoodie.properties", "y=1"), ("Iceberg", "metadata/00001-9c3e.metadata.json", "data")],
)
def test_hudi_and_iceberg_tables_are_read_with_one_warning(tmp_path, kind, metadata, data, scheme):
    saved(tmp_path / metadata, "{}")
    saved(tmp_path / data / "a.parquet", "rows")
    for include_hidden in (False, True):
        selection = Selection(include_hidden)
        assert "a.parquet" in str(selection.listing(f"{scheme}{tmp_path}"))
        assert sum(f"is a table in the {kind} format" in each for each in selection.warnings()) == 1
    assert len(table_warnings(f"{scheme}{tmp_path}/{data}")) == 1


def test_frequent_warnings_are_counted_and_do_not_displace_a_rare_one():
    tasks = [[f"skipped {task}-{n}, for a reason that is the same for all of them" for n in range(50)] for task in "ab"]
    log = []
    reports = [notices.Warnings(each, log.append).messages() for each in (*tasks, ["rare"])]
    merged = notices.Warnings(message for report in reports for message in report).messages()
    assert merged[:5] == tasks[0][:5] and merged[5].startswith("95 more like this") and merged[6:] == ["rare"]
    assert notices.logged("\n".join(f"[task 1] {line}" for line in log * 2)) == merged


def test_the_warnings_fit_into_a_result_whatever_they_are():
    warnings = notices.Warnings(f"{copy} {'😀' * 2_000} {kind}" for copy in range(9) for kind in range(99))
    assert len(json.dumps(warnings.messages())) < 60_000 and notices.MORE in warnings.messages()


@pytest.mark.parametrize("reducer", ["", "cat"])
def test_each_run_of_a_mapper_gets_one_whole_file_and_its_name(run, tmp_path, monkeypatch, reducer):
    monkeypatch.setattr(command, "SPLIT_MIN_BYTES", 4)
    paths = [
        saved(tmp_path / "in" / name, "header\n" + "row\n" * rows) for name, rows in zip("abc", (1, 2, 30), strict=True)
    ]
    saved(tmp_path / "in/image", bytes(range(9)) * 9)
    mapper = 'echo "$mapreduce_map_input_file $(tail -n +2 | grep -c row)"'
    outputs = run("", tmp_path / "in", mapper=mapper, reducer=reducer)[1]
    assert [line.strip() for line in lines_of(outputs)] == [f"{paths[0]} 1", f"{paths[1]} 2", f"{paths[2]} 30"]


def test_a_file_that_is_too_large_for_one_run_of_a_mapper_is_named(run, tmp_path, monkeypatch):
    monkeypatch.setattr(command, "WHOLE_FILE_BYTES", 4)
    monkeypatch.setattr(command, "SPLIT_MIN_BYTES", 4)
    values, outputs = run("", saved(tmp_path / "x", "one\ntwo\n"), mapper="echo $mapreduce_map_input_start")
    assert lines_of(outputs) == ["0", "4"] and "x is divided among several runs" in values["warnings"][0]


@pytest.mark.parametrize(
    ("sizes_mib", "split_mib", "is_named"),
    [([60], None, True), ([60], 2, False), ([60], 128, False), ([2], None, False), ([6] * 20, None, False)],
)
def test_a_file_is_named_if_keeping_it_whole_costs_a_mapper_its_parallelism(tmp_path, sizes_mib, split_mib, is_named):
    for number, size in enumerate(sizes_mib):
        os.truncate(saved(tmp_path / f"x{number}", ""), size << 20)
    args = command.arguments([str(tmp_path)], mapper="cat", split_bytes=split_mib and split_mib << 20)
    assert args["split_bytes"] >= (split_mib or max(sizes_mib)) << 20
    assert ["x0 goes whole" in each and "--split 2 " in each for each in args["io"]["warnings"]] == [True] * is_named
