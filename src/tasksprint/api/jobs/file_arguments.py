"""Find the local files that a job's arguments name, and rewrite their paths.

A bundled app lists its input files explicitly, in groups (see `data.inputs.listing`). A group is a directory with the
name, size and modification time of each input file in it.

The arguments of other jobs are searched for strings that contain a slash. Such a string counts as a path if it names an
existing file, or a directory below the working directory or the home directory. Other directories do not count, because
a string such as "/" is more likely to be a separator than to name a job's data.
"""

import os
from collections.abc import Callable
from typing import Any

from tasksprint.basics.credential_places import is_credential_place
from tasksprint.data.inputs.listing import encoded, grouped, listed
from tasksprint.data.inputs.ranges import decoded


def with_absolute_paths(arguments: Any) -> Any:
    """Return the arguments with all paths made absolute, because a node runs in a different working directory."""
    return _rewrite(arguments, os.path.abspath, lambda group: group)


def with_paths_below(folder: str, arguments: Any) -> Any:
    """Return the arguments with `folder` prepended to each file's absolute path, and without modification times.

    The new paths are those of the files' copies on a client. If `folder` is empty, the paths still name the original
    files, and only the times are removed.
    """

    def relocate(group: Any) -> Any:
        directory = encoded(folder + os.fsdecode(decoded(group[0])))
        return [directory, [[name, size, ""] for name, size, _ in group[1]]]

    return _rewrite(arguments, lambda path: folder + os.path.abspath(path), relocate)


def list_files(arguments: Any) -> list[Any]:
    """Return all files that the arguments name, in the format of `data.inputs.listing.grouped`."""
    found: list[Any] = []

    def add_path(path: str) -> str:
        found.extend(grouped(listed(path, skip=is_credential_place)))
        return path

    def add_group(group: Any) -> Any:
        found.append(group)
        return group

    _rewrite(arguments, add_path, add_group)
    return found


def _rewrite(value: Any, on_path: Callable[[str], str], on_group: Callable[[Any], Any]) -> Any:
    """Return a copy of a JSON value in which the references to files are replaced.

    Each path is replaced by `on_path(path)`, and each group (a directory with a list of files) by `on_group(group)`.
    """
    if isinstance(value, str):
        return on_path(value) if _is_path(value) else value
    if isinstance(value, dict):
        return {name: _rewrite(each, on_path, on_group) for name, each in value.items()}
    if isinstance(value, list):
        return on_group(value) if _is_group(value) else [_rewrite(each, on_path, on_group) for each in value]
    return value


def _is_path(text: str) -> bool:
    if "/" not in text or "\0" in text:
        return False
    path = os.path.abspath(text)
    return os.path.isfile(path) or (
        os.path.isdir(path) and any(path.startswith(f"{root}/") for root in (os.getcwd(), os.path.expanduser("~")))
    )


def _is_group(value: list[Any]) -> bool:
    """Return whether `value` is a local directory with a list of files, in the format of `listing.grouped`.

    A group of URLs does not count.
    """
    if len(value) != 2 or not isinstance(value[1], list) or not value[1]:
        return False
    return all(map(_is_entry, value[1])) and os.path.isdir(decoded(value[0]))


def _is_entry(entry: Any) -> bool:
    return isinstance(entry, list) and len(entry) == 3 and isinstance(entry[1], int) and isinstance(entry[2], str)
