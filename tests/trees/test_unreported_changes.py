"""A version has the changes for which inotify has no event at a watched directory."""

import mmap
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from tests.trees.two_sides import write
from tests.waiting import wait_until

from tasksprint.executor.caching.files_digest import FilesDigest
from tasksprint.trees import held_files, memory_maps, sharing, survey, watcher
from tasksprint.trees.private_copy import Tree
from tasksprint.trees.scope import Scope, is_below


def contents(script):
    tree = Tree([each.pack for each in script.versions.current()])
    return {
        path: b"".join(b"".join(tree.blocks(each)) for each in it.blobs)
        for path, it in script.tree().items()
        if it.blobs
    }


def made_anew(folder):
    shutil.rmtree(folder)
    write(folder, {"b": "new"})


def swapped(folder):
    os.rename(folder, f"{folder}.old")
    write(folder, {"b": "new"})


@pytest.mark.parametrize("change", [made_anew, swapped])
@pytest.mark.parametrize("place", ["data", "../real/data"])
def test_a_root_or_the_target_of_a_link_is_replaced(new_script, change, place):
    write(place, {"a": "old"})
    if place != "data":
        os.symlink(place, "data")
    script = new_script(["data"] if place == "data" else None)
    assert contents(script) == {"data/a": b"old"}
    change(place)
    assert contents(script) == {"data/b": b"new"}
    write(place, {"b": "newer"})
    assert contents(script) == {"data/b": b"newer"}


def test_any_step_on_the_way_to_a_target_is_replaced(new_script):
    write("..", {"all/1/a": "1", "all/2/a": "2", "next/2/a": "3", "new": "4"})
    os.symlink("1", "../all/latest")
    os.symlink("../all/latest/a", "a")
    assert contents(script := new_script()) == {"a": b"1"}
    os.unlink("../all/latest")
    assert contents(script) == {}
    os.symlink("2", "../all/latest")
    assert contents(script) == {"a": b"2"}
    os.symlink("2", "../next/latest")
    os.rename("../all", "../last")
    os.rename("../next", "../all")
    assert contents(script) == {"a": b"3"}
    os.rename("../new", "../all/2/a")
    assert contents(script) == {"a": b"4"}


def test_other_entries_beside_the_way_are_no_change(new_script):
    first = (script := new_script()).versions.current()
    with script.versions.arriving(0, ()):
        write(".", {"of a call": "1"})
    write("..", {"other": "1"})
    assert script.versions.current(with_arrived=False) is first


@pytest.mark.parametrize("other", ["../b", "b"])
@pytest.mark.parametrize("is_early", [True, False])
def test_a_write_through_another_hard_link(new_script, monkeypatch, other, is_early):
    write(".", {"a": "old"})
    script = new_script()
    if is_early:
        monkeypatch.setattr(watcher, "_spare_watches", int)
    else:
        contents(script)
    os.link("a", other)
    for text in "one", "two":
        contents(script)
        Path(other).write_text(text)
        assert contents(script)["a"] == text.encode()


@pytest.mark.parametrize("is_early", [True, False])
def test_writes_through_a_memory_map(new_script, monkeypatch, is_early):
    monkeypatch.setattr(memory_maps, "changes_times", lambda folder: False)
    write(".", {"a": "old"})
    script = new_script()
    if not is_early:
        contents(script)
    with open("a", "r+b") as file:
        view = mmap.mmap(file.fileno(), 0, trackfd=False)
    with view:
        for text in b"one", b"two", b"six":
            assert script.versions.current() is script.versions.current()
            view[:] = text
            assert contents(script) == {"a": text}


def test_a_mapped_file_is_not_read_again_until_it_is_written(new_script, monkeypatch):
    if not memory_maps.changes_times("."):
        pytest.skip("writes through a map change no time here")
    write(".", {"a": "old"})
    script = new_script()
    with open("a", "r+b") as file, mmap.mmap(file.fileno(), 0) as view:
        for text in b"one", b"two":
            view[:] = text
            wait_until(lambda: held_files.is_settled(os.stat("a")))
            assert contents(script) == {"a": text}
            with monkeypatch.context() as patch:
                patch.setattr(held_files, "blocks_of", None)
                script.versions.current()


def test_a_map_takes_the_place_of_a_read_only_one(new_script):
    write(".", {"a": "old"})
    with open("a", "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ, trackfd=False):
        contents(script := new_script())
    with open("a", "r+b") as file:
        view = mmap.mmap(file.fileno(), 0, trackfd=False)
    with view:
        view[:] = b"new"
        assert contents(script) == {"a": b"new"}


def test_a_file_is_read_right_after_it_has_been_mapped(new_script):
    write(".", {"a": "old"})
    contents(script := new_script())
    with open("a", "r+b") as file:
        view = mmap.mmap(file.fileno(), 0, trackfd=False)
    with view:
        view[:] = Path("a").read_bytes().upper()
        assert contents(script) == {"a": b"OLD"}


def test_a_map_that_is_closed_while_its_file_stays_open(new_script):
    write(".", {"a": "old"})
    with open("a", "r+b") as file:
        contents(script := new_script())
        with mmap.mmap(file.fileno(), 0) as view:
            view[:] = b"new"
        assert contents(script) == {"a": b"new"}


@pytest.fixture
def network(monkeypatch, tmp_path):
    """Return a directory of which inotify reports nothing."""
    (folder := tmp_path / "network").mkdir()
    watch = watcher.Watcher._watch

    def is_on_network(path):
        return is_below(os.path.realpath(path), str(folder))

    monkeypatch.setattr(sharing, "is_on_network", is_on_network)
    monkeypatch.setattr(survey.Survey, "_is_on_network", lambda self, path, about: is_on_network(path))
    monkeypatch.setattr(
        watcher.Watcher, "_watch", lambda self, path, *a, **k: -1 if is_on_network(path) else watch(self, path, *a, **k)
    )
    return folder


@pytest.mark.parametrize("kind", ["link", "link to the file", "files="])
@pytest.mark.parametrize("exists", [True, False])
def test_writes_of_another_machine(new_script, network, monkeypatch, kind, exists):
    write(network, {"data/a": "old"} if exists else {})
    if kind != "files=":
        os.symlink(network / ("data" if kind == "link" else "data/a"), "data")
    script = new_script([str(network / "data")] if kind == "files=" else None)
    script.versions.current()
    monkeypatch.setattr(survey.Survey, "walk", None)  # The local part is not walked again.
    for text in "one", "two":
        write(network, {"data/a": text})
        tree = Tree([each.pack for each in script.versions.current()])
        name = {"link": script.here / "data/a", "link to the file": script.here / "data"}.get(kind, network / "data/a")
        assert b"".join(tree.blocks(*tree.get(str(name)).blobs)) == text.encode()


def test_a_cache_key_follows_these_changes_too(new_script, network, tmp_path):
    write(".", {"a": "old", network / "b": "old"})
    scope = Scope(os.getcwd(), (), [os.path.abspath("a"), str(network)])
    with closing(FilesDigest(scope, tmp_path)) as digest, open("a", "r+b") as file, mmap.mmap(file.fileno(), 0) as view:
        seen = {digest.current()}
        view[:] = b"new"
        seen.add(digest.current())
        write(network, {"b": "newer"})
        assert len(seen | {digest.current()}) == 3


def test_an_unchanged_local_directory_is_not_looked_at(new_script, monkeypatch):
    write(".", {"a": "1", "../b/c": "2"})
    os.symlink("../b", "b")
    script = new_script()
    first = script.versions.current()
    assert script.versions.current() is first  # Packing has opened the files.
    monkeypatch.setattr(held_files, "_open_inodes", None)
    monkeypatch.setattr(survey.Survey, "_look", None)
    assert script.versions.current() is first
