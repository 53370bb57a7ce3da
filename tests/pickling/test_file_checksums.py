"""Tests of the checksums that nodes compute, and of mapped arguments that are damaged during a call."""

import os
import random

import pytest

from tasksprint.executor.pickling.spool import Spool
from tasksprint.limits import LEAF_BYTES
from tasksprint.pickling import blobs
from tasksprint.storage.result_store import digest_file


@pytest.mark.parametrize("size", [0, 1, LEAF_BYTES - 65, LEAF_BYTES - 64, LEAF_BYTES, 3 * LEAF_BYTES - 64, 1_500_000])
@pytest.mark.parametrize("count", [1, 3])
def test_a_node_computes_the_checksum_that_a_client_would(tmp_path, size, count):
    blob = blobs.VALUE, b"pickle", [memoryview(random.Random(seed).randbytes(size)) for seed in range(count)]
    blobs.write_file(tmp_path / "file", *blob)
    assert blobs.file_checksum(blobs.file_parts(*blob)) == digest_file(tmp_path / "file").checksum


def test_damage_to_a_mapped_argument_is_noticed_after_the_call(tmp_path):
    spooled = Spool(lambda: tmp_path / "file").write(*blobs.dumps_simple(blobs.out_of_band(bytes(2_000_000))))
    blobs.read_location(spooled.location, own=True)
    blobs.verify_mapped()
    blobs.read_location(spooled.location, own=True)
    with open(tmp_path / "file", "r+b") as file:
        file.seek(1_000_000)
        file.write(b"9")
    os.utime(tmp_path / "file", (0, os.stat(tmp_path / "file").st_mtime + 1))
    with pytest.raises(OSError, match="is corrupt"):
        blobs.verify_mapped()
