"""Which files are sent to a cluster with a command, and where the files that it writes are saved."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.modes import modes, umask

from tasksprint.api.jobs.command_files import files_named_by
from tasksprint.apps.commands.node import fill, written_files
from tasksprint.shell_map.errors import MapError
from tasksprint.shell_map.file_staging import (
    COMMON_FOLDERS_MAX,
    common_folders,
    named_folders,
    remote_argument,
    save_written_file,
)


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Create and enter a working directory, with one more file in its parent directory."""
    folder = tmp_path / "here"
    (folder / "in" / "deep").mkdir(parents=True)
    for name in ("a", "in/b", "in/deep/c", "../beside"):
        (folder / name).write_text("x")
    monkeypatch.chdir(folder)
    return folder


def test_files_that_a_command_names_are_found(here: Path) -> None:
    assert list(files_named_by(f"cat a nothing /etc/passwd ../beside . {'x' * 300}")) == ["a"]
    assert sorted(files_named_by("tar c in | gzip>a.gz; x --file=./a 'b")) == ["a", "in/b", "in/deep/c"], (
        "unbalanced quotes are tolerated"
    )
    assert sorted(files_named_by("sort<a|x --file=./in/b")) == ["a", "in/b"]


def test_the_directories_that_a_command_may_write_into_are_found(here: Path) -> None:
    for name in ("empty", "x/y", ".git"):
        (here / name).mkdir(parents=True)
    assert named_folders("cp a empty; cc -ox/y/z a >in/deep/new/file --log=no/log") == ["empty", "in/deep", "x/y"]
    assert common_folders() == ["empty", "in", "x", "in/deep", "x/y"]
    for number in range(2 * COMMON_FOLDERS_MAX):
        (here / "in" / str(number)).mkdir()
    assert len(common_folders()) == COMMON_FOLDERS_MAX and "x" in common_folders()


def test_arguments_outside_the_working_directory_are_rewritten(here: Path) -> None:
    beside = str(here.parent / "beside")
    assert remote_argument(beside) == remote_argument("../beside") == f"absolute{beside}"
    assert [remote_argument(word) for word in ("a", "/nothing/there", "../nothing")] == [
        "a",
        "/nothing/there",
        "../nothing",
    ]
    assert remote_argument("/") == "/"
    assert files_named_by(f"cat {remote_argument(beside)}") == {f"absolute{beside}": Path(beside)}


def test_written_files_are_saved_only_in_allowed_places(here: Path) -> None:
    beside = str(here.parent / "beside")
    for name in ("new/file", f"absolute{beside}.new"):
        (here / "source").write_text("made")
        save_written_file(here / "source", name, executable=False, arguments=[beside])
    assert (here / "new" / "file").read_text() == Path(f"{beside}.new").read_text() == "made"
    for name in ("../file", "absolute/etc/passwd"):
        with pytest.raises(MapError, match="not next to an argument"):
            save_written_file(here / "source", name, executable=False, arguments=[beside])


def test_a_saved_file_is_no_more_readable_than_on_the_cluster_or_before(here: Path) -> None:
    (here / "a").chmod(0o600)
    saved = {"a": [0], "in/b": [0, 0o007], "new/own/c": [0, 0o077, 0o077], "new/d": [0, 0]}
    with umask(0o002):
        (here / "in/b").chmod(0o644)
        for name, withheld in saved.items():
            (here / "source").touch()
            save_written_file(here / "source", name, executable=False, arguments=[], withheld=withheld)
    assert modes(*saved, "new", "new/own") == "600 640 600 664 775 700"


def test_only_new_or_changed_files_are_returned(here: Path, tmp_path: Path) -> None:
    folder = tmp_path / "command"
    seen = fill(str(folder), {"same": str(here / "a"), "in/changed": str(here / "a")})
    (folder / "in" / "changed").write_text("longer")
    (folder / "program").write_text("x")
    (folder / "program").chmod(0o755)
    (folder / "link").symlink_to("same")
    assert list(written_files(str(folder), seen)) == [("program", True), ("in/changed", False)]
