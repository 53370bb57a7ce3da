"""A worker's memory maps of the files in its copy, which it may keep from call to call."""

import mmap
import os
import sys
import tempfile
from pathlib import Path

import pytest
from tests.trees.two_sides import Worker, in_child

from tasksprint.trees import comparison, private_copy, site

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the maps are read from /proc")


def mapped(path, access=mmap.ACCESS_WRITE, size=0):
    """Return a map without a descriptor, as compiled libraries make them. With a size, create the file."""
    with open(path, "w+b" if size else "rb" if access == mmap.ACCESS_READ else "r+b") as file:
        if size:
            file.truncate(size)
        return mmap.mmap(file.fileno(), 0, access=access, trackfd=False)


def count(counts, place):
    counts[place] += 1


def worker_for(script, way):
    comparison.ALWAYS_HASHED_BYTES = 0
    site.OVERLAY_ENTRIES = 0
    return Worker(script, may_mount=way == "overlay")


@pytest.mark.parametrize("size", [0, 4])
@in_child
def test_each_write_through_a_kept_map_arrives(new_script, size):
    if not size:
        Path("a").write_bytes(bytes(4))
    worker, maps, times = worker_for(script := new_script(), "plain"), [], set()
    worker.call(lambda: maps.append(mapped("a", size=size)))
    for place in range(3):
        worker.call(lambda place=place: count(maps[0], place))
        times.add((script.here / "a").stat().st_mtime_ns)
    assert worker.run(lambda: maps[0][:]) == (b"\1\1\1\0", b"")
    worker.call(lambda: (count(maps[0], 0), maps.pop().close()))
    assert ((script.here / "a").read_bytes(), len(times) > 1, worker.copy.is_touched()) == (b"\2\1\1\0", True, False)


@in_child
def test_a_new_map_can_be_used_before_its_file_has_arrived(new_script):
    worker, maps = worker_for(script := new_script(), "plain"), []
    changes = [worker.run(it)[1] for it in (lambda: maps.append(mapped("a", size=2)), lambda: count(maps[0], 1))]
    for each in changes:
        script.apply(each)
    assert (script.here / "a").read_bytes() == b"\0\1"


@pytest.mark.skipif(not os.access("/dev/shm", os.W_OK), reason="there is no RAM disk")
def test_a_write_that_leaves_the_files_time_arrives(new_script):
    @in_child
    def run(folder):
        Path("a").write_bytes(bytes(2))
        (script := new_script()).folder.joinpath("machine").symlink_to(folder)
        worker_for(script, "plain").call(lambda: count(mapped("a"), 0))
        assert (script.here / "a").read_bytes() == b"\1\0"

    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        run(folder)


@pytest.mark.parametrize("way", ["plain", "overlay", "linked"])
@in_child
def test_a_kept_map_shows_each_version(new_script, way):
    private_copy.LINKED_BYTES = 0
    script, versions, maps = new_script(outputs=["out"] if way == "linked" else None), [], []
    for text in "one", "two", "six":
        Path("a").write_text(text)
        versions.append(script.layers())
    script.layers = lambda: versions[0]
    worker = worker_for(script, way)
    worker.run(lambda: maps.append(mapped("a", mmap.ACCESS_READ)))
    assert [worker.run(lambda: maps[0][:], each) for each in versions] == [(it, b"") for it in (b"one", b"two", b"six")]
