"""The archive of `files=`: its format, its limit, and the parts in which it is uploaded."""

import hashlib
import io
import os
import random
import zipfile
from pathlib import Path

import pytest

from tasksprint.executor.caller_code import archives
from tasksprint.executor.files import sent_files
from tasksprint.executor.runtime.large_uploads import cut
from tasksprint.limits import MIB
from tasksprint.storage.result_store import digest_file
from tasksprint.worker.pickling import blobs


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data" / "empty").mkdir(parents=True)
    return tmp_path / "data"


def test_the_archive_is_the_one_that_cache_keys_name(data, monkeypatch):
    """Release 0.5 built it in memory, as the archive of a package still is."""
    monkeypatch.setattr(sent_files, "READ_BYTES", 10_000)
    (data / "größe.txt").write_text(" ".join(map(str, range(50_000))))
    (data / "run").touch(0o755)
    packed, expected = sent_files.pack([data], Path("blob")), archives.of_package("data", [str(data)])
    assert packed.digest == hashlib.sha256(expected).hexdigest()[:32]
    assert packed.read() == expected
    assert blobs.read_file("blob", own=True) == (blobs.VALUE, expected)


def test_a_folder_that_is_too_large_is_refused_before_anything_is_written(data):
    (data / "huge").touch()
    os.truncate(data / "huge", sent_files.FILES_BYTES + 1)
    with pytest.raises(ValueError, match="more than 8 GiB"):
        sent_files.pack([data], Path("blob"))
    assert not Path("blob").exists()


@pytest.mark.parametrize(("count", "size"), [(300, 40_000), (12, MIB)])
def test_a_file_that_changes_or_appears_changes_few_parts(data, monkeypatch, count, size):
    monkeypatch.setattr(sent_files, "COMPRESSED_BYTES", 0)
    draw = random.Random(0).randbytes

    def parts():
        packed = sent_files.pack([data], Path("blob"))
        found = cut(digest_file(packed.path), packed.marks)
        with zipfile.ZipFile(io.BytesIO(b"".join(each.read() for each in found))) as archive:
            assert archive.read("data/1") == (data / "1").read_bytes()
        return {each.digest: each.size for each in found}

    for number in range(count):
        (data / str(number)).write_bytes(draw(size))
    before = parts()
    for name in ("1", "00"):
        (data / name).write_bytes(draw(size + 7))
        after = parts()
        assert size < sum(after[digest] for digest in after.keys() - before.keys()) < 2 * MIB
        before = after
