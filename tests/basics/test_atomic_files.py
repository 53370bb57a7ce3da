"""Tests that a file is replaced as a whole or not at all."""

import os

import pytest

from tasksprint.basics.atomic_files import replacing, rewriting


def test_a_private_file_is_replaced_when_the_block_ends(tmp_path):
    path = tmp_path / "plot.png"
    path.write_text("old")
    with replacing(path, private=True) as new:
        new.write_text("new")
        assert (path.read_text(), new.suffix) == ("old", ".png")
    assert (path.read_text(), path.stat().st_mode & 0o777, list(tmp_path.iterdir())) == ("new", 0o600, [path])


def test_a_failure_leaves_the_old_file_and_nothing_else(tmp_path):
    path = tmp_path / "file"
    path.write_text("old")
    with pytest.raises(KeyError), replacing(path):
        raise KeyError
    assert (path.read_text(), list(tmp_path.iterdir())) == ("old", [path])


def test_an_error_names_the_file_that_was_asked_for(tmp_path):
    with pytest.raises(FileNotFoundError) as raised, replacing(tmp_path / "missing" / "file"):
        pass
    assert raised.value.filename == str(tmp_path / "missing" / "file")


def test_a_users_file_keeps_its_permissions_and_survives_a_failure(tmp_path):
    path = tmp_path / "report.html"
    path.write_text("old")
    path.chmod(0o640)
    with pytest.raises(KeyError), rewriting(path) as new, new.open("w"):
        raise KeyError
    assert path.read_text() == "old"
    with rewriting(path) as new:
        new.write_text("new")
    assert (path.read_text(), path.stat().st_mode & 0o777, list(tmp_path.iterdir())) == ("new", 0o640, [path])


def test_a_link_or_a_pipe_is_written_to_and_not_replaced(tmp_path):
    (tmp_path / "link").symlink_to("file")
    os.mkfifo(tmp_path / "pipe")
    for path in (tmp_path / "link", tmp_path / "pipe"):
        with rewriting(path) as new:
            assert new == path
