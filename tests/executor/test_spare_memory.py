"""Once temporary files have a quarter of the disk, memory takes their place, and is freed like them."""

import itertools
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tasksprint.executor.pickling import spare_memory
from tasksprint.executor.pickling.spare_memory import Region
from tasksprint.executor.pickling.spool import Spool
from tasksprint.limits import MIB
from tasksprint.pickling import blobs, result_files
from tasksprint.submitter.large_uploads import cut
from tasksprint.wire.results import FilePart

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")


@pytest.mark.parametrize("size", [100_000, 2 * MIB])
def test_arguments_beyond_a_quarter_of_the_disk_reach_another_process_from_memory(tmp_path, monkeypatch, size):
    def used():
        return sum(each.stat().st_size for each in tmp_path.iterdir())

    def write(count):
        return [spool.write(*blobs.dumps_simple(bytes([each]) * size)) for each in range(count)]

    monkeypatch.setattr(spare_memory, "_claimed_bytes", 0)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_bavail=20 * MIB - used(), f_frsize=1))
    numbers = itertools.count()
    spool = Spool(lambda: tmp_path / str(next(numbers)))
    kept = write(count := 20 * MIB // size)
    assert 3 * MIB < used() <= 5 * MIB
    code = "import sys, tasksprint.pickling.blobs as it; print(*set(it.read_location(sys.argv[1], True)))"
    assert int(subprocess.check_output([sys.executable, "-c", code, kept[-1].location])) == count - 1
    kept.clear()
    spool.close()
    assert (used(), spare_memory._claimed_bytes <= 0) == (0, True)


def test_a_region_is_freed_with_its_last_mapping_which_is_private():
    other, region = Region([b"a"]), Region([b"b" * MIB, b"c" * MIB])
    one, two = region.contents(), region.contents()
    one[0] = 0
    blocks = os.stat(other.path).st_blocks
    del region, one
    assert (two == b"b" * MIB + b"c" * MIB, os.stat(other.path).st_blocks) == (True, blocks)
    del two
    assert (other.contents(), (blocks - os.stat(other.path).st_blocks) * 512) == (b"a", 2 * MIB)


def test_an_upload_in_memory_is_cut_into_its_own_parts():
    region = Region([b"abcde"])
    whole = FilePart(5, b"", True, path=Path(region.path), start=region.start)
    assert [each.read() for each in cut(whole, [2])] == [b"ab", b"cde"]


def test_a_fork_keeps_a_result_that_the_script_drops():
    data, (reader, writer) = Region([b"a" * MIB]).contents(), os.pipe()
    if not (child := os.fork()):
        os.read(reader, 1)
        os._exit(data != b"a" * MIB)
    del data
    os.write(writer, b"!")
    os.close(reader), os.close(writer)
    assert os.waitpid(child, 0)[1] == 0


def test_a_node_waits_while_room_comes_back_and_accepts_what_stays(monkeypatch):
    clock, free = SimpleNamespace(now_s=0), []
    clock.monotonic, clock.sleep = lambda: clock.now_s, lambda _: setattr(clock, "now_s", clock.now_s + 1)
    monkeypatch.setattr(result_files, "time", clock)
    monkeypatch.setattr(result_files, "_free_bytes", lambda _: free.pop(0) if len(free) > 1 else free[0])
    room = result_files.Room()

    def waited_s(*sizes):
        free[:], clock.now_s = sizes, 0
        room.wait("", 4)
        return clock.now_s

    assert [waited_s(100), waited_s(60), waited_s(10, 20, 30, 40, 50, 60), waited_s(20), waited_s(20)] == [
        0,
        0,
        5,
        3,
        0,
    ]
