"""A worker's own directory finds every change that a call makes, and undoes it."""

import os
import shutil
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest

from tasksprint.worker.outputs.plan import Plan
from tasksprint.worker.outputs.workspace import Workspace

PLAN = Plan(["data", "out"], [], ["out", "out/a"])
PATHS = [f"{top}{rest}" for top in ("data", "out") for rest in ("", "/a", "/b", "/a/a", "/a/b", "/b/a")]
ACTIONS = [
    lambda path, other: path.write_text(str(other)),
    lambda path, other: path.write_text(path.read_text().upper()),  # The size stays the same.
    lambda path, other: path.mkdir(parents=True),
    lambda path, other: path.unlink(),
    lambda path, other: shutil.rmtree(path),
    lambda path, other: path.rename(other),
]


@pytest.fixture
def base(tmp_path):
    for name in ("data/a/a", "data/b", "input"):
        (tmp_path / "base" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "base" / name).write_text(name)
    return tmp_path / "base"


def tree(folder):
    return {str(it.relative_to(folder)): it.is_file() and it.read_text() for it in Path(folder).rglob("*")}


@pytest.mark.parametrize("watches", [True, False])
def test_random_changes_are_found_and_undone(tmp_path, base, watches):
    space, rng = Workspace(str(tmp_path / "spaces"), str(base), PLAN), Random(1)
    if not watches:
        space._watcher.close()
    before, original, count = tree(space.folder), tree(base), 0
    assert before == original | {"out": False, "out/a": False}
    for _ in range(150):
        for _ in range(rng.randint(1, 8)):
            with suppress(OSError):
                rng.choice(ACTIONS)(*(Path(space.folder, rng.choice(PATHS)) for _ in range(2)))
        after, changes = tree(space.folder), space.changes()
        differing = {path for path in before | after if before.get(path) != after.get(path)}
        assert differing <= set(changes) <= set(before | after)
        count += len(differing)
        space.undo(changes)
        assert (tree(space.folder), space.changes(), tree(base)) == (before, [], original)
    assert count > 150
    space.close()


def test_a_new_worker_replaces_the_directory_of_one_that_has_ended(tmp_path):
    first, second = (Workspace(str(tmp_path), "", PLAN) for _ in range(2))
    Path(first.folder, "out/partial").touch()
    first.close()
    third = Workspace(str(tmp_path), "", PLAN)
    assert (third.folder, os.listdir(f"{third.folder}/out")) == (first.folder, ["a"])
    assert second.folder != first.folder
    second.close()
    third.close()


def test_a_repaired_input_is_noticed(tmp_path, base):
    space = Workspace(str(tmp_path / "spaces"), str(base), PLAN)
    assert not space.has_stale_links()
    shutil.copy2(base / "input", base / "repaired")
    os.replace(base / "repaired", base / "input")
    assert space.has_stale_links()
    space.close()
