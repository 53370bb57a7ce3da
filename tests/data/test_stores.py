"""Reading from stores: patterns, listings that fail, credentials, and how much is downloaded."""

import gzip
import os
import random

import pytest
from tests.data.reading import read, saved

from tasksprint.data.inputs import csv_rows, stores
from tasksprint.data.inputs.listing import InputError
from tasksprint.sdk import TaskFailed

fsspec = pytest.importorskip("fsspec")
local = pytest.importorskip("fsspec.implementations.local")
NAMES = ("a1.txt", "a2.log", "b[1].txt", "d1/a1.txt", "d1/e/a3.txt", "d2/b.log", "d2/_tmp/a4.txt")


@pytest.mark.parametrize(
    "pattern",
    [
        "a?.*",
        "[!a]*",
        "b[1].txt",
        "d[12]/*.txt",
        "**/*.txt",
        "**/e",
        "d1/**",
        "*/",
        "d**/a*",
        "*/**/a[13].txt",
        "d2/_*",
    ],
)
def test_a_pattern_matches_the_same_files_in_a_store_as_on_disk(tmp_path, pattern):
    for name in NAMES:
        saved(tmp_path / name, name)
    on_disk, in_store = (sorted(read(f"{scheme}{tmp_path}/{pattern}").items) for scheme in ("", "file://"))
    assert on_disk and in_store == on_disk


@pytest.mark.parametrize("pattern", ["", "/*/*"])
def test_a_directory_that_cannot_be_listed_is_not_left_out(tmp_path, monkeypatch, pattern):
    for name in NAMES:
        saved(tmp_path / name, name)
    ls = local.LocalFileSystem.ls

    def failing(self, path, **options):
        if path.endswith("d2"):
            raise OSError("please slow down")
        return ls(self, path, **options)

    monkeypatch.setattr(local.LocalFileSystem, "ls", failing)
    with pytest.raises(InputError, match="please slow down"):
        read(f"file://{tmp_path}{pattern}")


@pytest.mark.integration
@pytest.mark.parametrize("name", ["x.txt", "x.csv", "x.csv.gz"])
def test_a_file_is_downloaded_about_once_in_few_requests(tmp_path, monkeypatch, name):
    source, sizes = random.Random(1), []
    data = b"a,b\n" + b"".join(b"%s,1\n" % source.randbytes(2_000).hex().encode() for _ in range(4_000))
    path = saved(tmp_path / name, gzip.compress(data, 0) if name.endswith(".gz") else data)

    def counting(self, size):
        sizes.append(len(found := self.f.read(size)))
        return found

    monkeypatch.setattr(local.LocalFileOpener, "read", counting)
    assert len(read(f"file://{path}", split=4 << 20).items) == 4_000 + (name == "x.txt")
    assert len(data) <= sum(sizes) < 1.2 * len(data) and len(sizes) < 50


def test_a_cell_that_is_too_long_to_be_noticed_from_the_next_range_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(csv_rows, "REMOTE_REACH_BYTES", 20_000)
    for lines in (4_000, 40_000):
        path = saved(tmp_path / "x.csv", "a,b\n" + "0,0\n" * 300 + '1,"' + "2,3\n" * lines + '"\n4,5\n')
        assert len(read(f"file://{path}").items) == 302
        if lines == 4_000:
            assert read(f"file://{path}", split=1_000).items == read(path).items
    with pytest.raises(TaskFailed, match="byte 1,204: a row of several lines has 160,005 bytes.*--split"):
        read(f"file://{path}", split=50_000)


class NoCredentialsError(Exception):
    pass


@pytest.mark.parametrize("error", [NoCredentialsError, PermissionError])
def test_a_bucket_is_read_anonymously_if_that_is_the_only_way(monkeypatch, error):
    monkeypatch.setattr(stores, "connected", lambda url, anonymous: (anonymous, url))
    monkeypatch.setattr(stores, "_public_buckets", set())
    tries = []

    def action(anonymous, url):
        tries.append(anonymous)
        if not anonymous or "private" in url:
            raise PermissionError("anonymous") if anonymous else error("signed")
        return url

    assert [stores.reading(f"s3://public/{name}", action) for name in "ab"] == ["s3://public/a", "s3://public/b"]
    with pytest.raises(TaskFailed, match="cannot read s3://private/a: .*signed"):
        stores.reading("s3://private/a", action)
    assert tries == [False, True, True, False, True]


def test_a_node_replaces_its_variables_with_those_of_the_caller(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "environ", {"AWS_PROFILE": "caller", "OTHER": "caller"})
    name, _, path = stores.saved_variables(tmp_path).partition("=")
    assert os.stat(path).st_mode & 0o077 == 0
    for given in (stores.variables_for_nodes(), {name: path}):
        monkeypatch.setattr(os, "environ", {"AWS_SESSION_TOKEN": "node", "OTHER": "node", **given})
        stores.adopt_variables()
        assert os.environ == {"AWS_PROFILE": "caller", "OTHER": "node"}
