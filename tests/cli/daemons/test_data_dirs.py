"""Tests for the default data directories in a shared home, and for --scratch."""

import contextlib
import os

import pytest

from tasksprint.cli.commands import Failure
from tasksprint.cli.daemons import data_dirs
from tasksprint.storage.disk import lock


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Return a function that starts a daemon on a host, and returns its data directory relative to the home."""
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path))

    def start(host, daemon="client", *, joins=False, is_shared=False, stays=False):
        monkeypatch.setattr(data_dirs, "_host_name", lambda: host)
        monkeypatch.setattr(data_dirs, "is_on_shared_file_system", lambda path: is_shared)
        folder = data_dirs.claim_default_data_dir(daemon, joins=joins)
        folder.mkdir(parents=True, exist_ok=True)
        if joins:
            (folder / "member.json").touch()
        if stays:
            locks.callback(os.close, lock(folder / "lock"))
        return str(folder.relative_to(tmp_path))

    with contextlib.ExitStack() as locks:
        yield start


@pytest.mark.parametrize("daemon", ["client", "coordinator"])
@pytest.mark.parametrize("first", [{"stays": True}, {"is_shared": True}])
def test_each_machine_of_a_shared_home_keeps_a_directory_of_its_own(start, daemon, first):
    shared = {"is_shared": first.get("is_shared", False)}
    assert start("a", daemon, joins=True, **first) == daemon
    assert start("b", daemon, joins=True, **shared) == f"by-host/b/{daemon}"
    assert [start(host, daemon, **shared) for host in "ba"] == [f"by-host/b/{daemon}", daemon]


def test_clients_that_use_the_login_do_not_share_a_directory(start):
    assert [start(host, is_shared=True) for host in "aba"] == ["client", "by-host/b/client", "client"]


@pytest.mark.parametrize("daemon", ["client", "coordinator"])
@pytest.mark.parametrize("is_shared", [False, True])
def test_a_renamed_or_moved_daemon_finds_its_data(start, tmp_path, daemon, is_shared):
    (tmp_path / daemon).mkdir()  # An earlier release recorded no host.
    (tmp_path / daemon / "member.json").touch()
    assert [start(host, daemon, is_shared=is_shared) for host in "ab"] == [daemon, daemon]


def test_a_coordinator_without_a_token_never_gets_an_empty_directory(start):
    assert start("a", "coordinator", stays=True, is_shared=True) == start("b", "coordinator", is_shared=True)


def test_the_scratch_directory_is_private_and_found_again(tmp_path, monkeypatch):
    monkeypatch.setenv("LOCAL", str(tmp_path / "local"))
    first, again, other = (data_dirs.scratch_dir("$LOCAL", tmp_path / name, [os.geteuid()]) for name in "aab")
    assert first == again != other and first.parent == tmp_path / "local"
    assert first.stat().st_mode & 0o077 == 0
    first.rmdir()
    first.symlink_to(other)
    with pytest.raises(Failure, match="is a link"):
        data_dirs.scratch_dir("$LOCAL", tmp_path / "a", [os.geteuid()])
    with pytest.raises(Failure, match="NOT_SET is not set"):
        data_dirs.scratch_dir("${NOT_SET}/x", tmp_path / "a", [os.geteuid()])
