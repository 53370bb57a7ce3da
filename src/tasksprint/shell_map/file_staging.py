"""Map paths between this machine and the working directory of a command on a cluster.

Each command runs in its own directory. Files below the user's working directory have the same relative names there. An
argument that names a file elsewhere gets a name below `absolute/`, and files written next to it are mapped back.

The directories of all paths that a command names are created for it, and so are those nearest to the user's working
directory. With `--workdir`, names are relative to that directory, and all of it is copied if it contains a placeholder.
If it is not below the user's working directory, it refers to the machine that runs the command, and no files are
copied.
"""

from __future__ import annotations

import contextlib
import glob
import itertools
import os
import shutil
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from tasksprint.api.jobs.command_files import ELSEWHERE, candidate_paths, from_workdir, is_inside, local_path
from tasksprint.basics import permissions
from tasksprint.basics.atomic_files import replacing
from tasksprint.shell_map.errors import MapError

# The maximum number of the user's subdirectories that are recreated on the cluster even if no command names them. It is
# low because they are created for every command.
COMMON_FOLDERS_MAX = 32


def remote_argument(argument: str, workdir: str = "") -> str:
    """Return the argument for use on a cluster. An existing path outside the working directory is rewritten."""
    path = from_workdir(argument, workdir)
    if is_inside(path) or not os.path.exists(path) or os.path.abspath(path) == "/":
        return argument
    return os.path.relpath(ELSEWHERE + os.path.abspath(path), workdir or ".")


def missed_by(pattern: str, workdir: str, copied: Collection[str]) -> str | None:
    """Return a file that a command's pattern matches here, but that is not among the files `copied` for it."""
    if not is_inside(pattern := from_workdir(pattern, glob.escape(workdir))):
        return None
    return next(
        (name for name in glob.iglob(pattern) if os.path.isfile(name) and os.path.normpath(name) not in copied), None
    )


def named_folders(command: str, workdir: str = "") -> list[str]:
    """Return the existing directories that the command names, or that contain a path which it names."""
    found = (_existing_folder(name) for name in candidate_paths(command, workdir))
    return sorted({name for name in found if name not in ("", ".", ELSEWHERE)})


def common_folders() -> list[str]:
    """Return the subdirectories of the working directory to create for every command, shallowest first.

    A script may write into such a directory although the command line does not name it.
    """
    return list(itertools.islice(_folders_by_depth(), COMMON_FOLDERS_MAX))


def save_written_file(
    source: Path | None, name: str, *, executable: bool, arguments: Sequence[str], withheld: Sequence[int] = ()
) -> None:
    """Move a file that a command has written to its local path. If `source` is None, create a directory instead.

    Outside the working directory, a command may write only below the directories that contain its `arguments`.
    `withheld` is the result of `permissions.withheld_along` where the command ran.
    """
    target = local_path(name)
    beside = {os.path.dirname(os.path.abspath(argument)) for argument in arguments}
    is_allowed = not target.is_absolute() or any(target.is_relative_to(folder) for folder in beside)
    if not name or "\0" in name or not is_inside(name) or not is_allowed:
        raise MapError(f"refusing to write {name!r}: it is outside the working directory and not next to an argument")
    bits = dict(zip([target, *target.parents], reversed(withheld), strict=False))
    try:
        for folder in reversed([target, *target.parents] if source is None else target.parents):
            if not folder.is_dir():
                folder.mkdir(0o777 & ~bits.get(folder, 0), exist_ok=True)
        if source is not None:
            mode = permissions.first_mode(target, bits.get(target, 0), executable=executable)
            with replacing(target, mode=mode, durable=False) as new:
                shutil.copyfile(source, new)
                permissions.inherit(target, new, bits.get(target, 0))
            source.unlink()
    except OSError as error:
        raise MapError(f"cannot write {target}: {error.strerror}") from None


def _existing_folder(name: str) -> str:
    """Return the longest leading part of the path that is a directory on this machine."""
    found = ""
    for part in name.split("/"):
        longer = os.path.join(found, part)
        if longer != ELSEWHERE and not os.path.isdir(local_path(longer)):
            break
        found = longer
    return found


def _folders_by_depth() -> Iterator[str]:
    unvisited = deque([""])
    while unvisited:
        parent = unvisited.popleft()
        with contextlib.suppress(OSError), os.scandir(parent or ".") as entries:
            for name in sorted(entry.name for entry in entries if entry.is_dir() and not entry.name.startswith(".")):
                unvisited.append(os.path.join(parent, name))
                yield unvisited[-1]
