"""The script writes a call's files whole, and only where `outputs=` leads."""

import errno
import io
import os
import struct
from pathlib import Path

import pytest
from tests.modes import modes, umask

from tasksprint import CallFailed
from tasksprint.executor.files import delivery, outputs
from tasksprint.executor.files.delivery import Delivery
from tasksprint.executor.files.outputs import OutputPlans, checked_outputs


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch):
    (tmp_path / "here/out").mkdir(parents=True)
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir(tmp_path / "here")


def packed(**files):
    heads = [struct.pack("<cHQ", b"f", len(name), len(data)) + name.encode() + data for name, data in files.items()]
    return b"".join(heads)


def deliver(archive, roots=("out",)):
    to = Delivery(roots)
    return to.commit(to.stage(io.BytesIO(archive)), "call 1")


def all_files():
    return sorted(str(each) for each in Path("..").rglob("*") if each.is_file())


@pytest.mark.parametrize("name", ["other", "outer/a", "out/../a", "../elsewhere/a", "{}/a", "out/folder/a", "out/file"])
def test_nothing_is_written_if_a_path_leaves_the_outputs(tmp_path, name):
    os.symlink(tmp_path / "elsewhere", "out/folder")
    os.symlink(tmp_path / "elsewhere/a", "out/file")
    error = deliver(packed(**{"out/good": b"1", name.format(tmp_path / "elsewhere"): b"2"}))
    assert isinstance(error, CallFailed)
    assert all_files() == []


def test_a_link_that_the_user_has_named_is_followed(tmp_path):
    os.symlink(tmp_path / "elsewhere", "results")
    assert deliver(packed(**{"results/new/a": b"1"}), ["results"]) is None
    assert all_files() == ["../elsewhere/new/a"]


@pytest.mark.parametrize("length", [5, 13, 17])
def test_a_truncated_archive_leaves_no_file(length):
    assert isinstance(deliver(packed(**{"out/a": b"1"}) + packed(**{"out/b": b"123"})[:length]), CallFailed)
    assert all_files() == []


def test_a_full_disk_fails_the_call_and_leaves_the_earlier_file(monkeypatch):
    def write(path, mode, blocks):
        original(path, mode, blocks)
        if Path(path).read_bytes() == b"2":
            raise OSError(errno.ENOSPC, "No space left on device")

    original = delivery._write
    monkeypatch.setattr(delivery, "_write", write)
    Path("out/a").write_text("earlier")
    error = deliver(packed(**{"out/a": b"1", "out/b": b"2"}))
    assert (error.errno, "'out/b'" in str(error)) == (errno.ENOSPC, True)
    assert (os.listdir("out"), Path("out/a").read_text()) == (["a"], "earlier")


def test_a_replaced_file_keeps_its_permissions():
    Path("out/a").touch(0o600)
    to = Delivery(["out"])
    with umask(0o022):
        staged = to.stage(io.BytesIO(packed(**{"out/a": b"1"})))
    assert modes(*Path("out").iterdir()) == "600 600"
    assert to.commit(staged, "call 1") is None
    assert modes("out/a") == "600"


@pytest.mark.parametrize("given", ["out", ["/tmp/out"], ["../out"], ["a/../../b"], [""], ["*.png"], [b"out"]])
def test_bad_outputs_are_refused(given):
    with pytest.raises((TypeError, ValueError), match="outputs"):
        checked_outputs(given)


@pytest.mark.parametrize("relisted", [0, outputs.RELISTED_ENTRIES])
def test_the_plan_follows_new_directories(monkeypatch, relisted):
    monkeypatch.setattr(outputs, "RELISTED_ENTRIES", relisted)
    os.makedirs("out/.git/objects")
    os.makedirs("build/other")
    plans = OutputPlans(checked_outputs(["./out/", Path("build/report.txt")]), [])
    assert (plans.refresh(), plans.plan.directories) == (True, [".", "build", "out"])
    Path("out/file").touch()
    assert not plans.refresh()
    os.makedirs("out/a/b")
    assert (plans.refresh(), plans.plan.directories) == (True, [".", "build", "out", "out/a", "out/a/b"])
