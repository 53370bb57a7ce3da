"""Makes a version of the script's directory on this machine, for a replay whose own the cluster has deleted."""

import os
import tempfile
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from tasksprint.basics.refusals import refusal
from tasksprint.trees.packs import Source
from tasksprint.trees.scope import Scope
from tasksprint.trees.versions import Versions


class _Folder:
    """A `Transport` that leaves the layers where they are."""

    def __init__(self, parent: str) -> None:
        os.makedirs(parent, exist_ok=True)
        self.path = tempfile.mkdtemp(prefix="layers-", dir=parent)

    def new_file(self) -> Path:
        return Path(self.path, os.urandom(6).hex())

    def send(self, path: Path, marks: Sequence[int]) -> Path:
        return path


def present_layers(scope: Scope, parent: str, *, is_view: bool) -> dict[str, Source]:
    """Return the layers by their ids, and store them below `parent`. Raises RuntimeError, ValueError or OSError."""
    if not os.path.isdir(scope.here):
        raise refusal(
            f"the cluster no longer has the script's directory, and this machine has no {scope.here}: replay the call "
            "on the script's machine"
        )
    folder = _Folder(parent)
    with closing(Versions(scope, folder.path.__eq__, folder, {}, is_view=is_view)) as versions:
        return {each.id: each.pack.source for each in versions.current()}
