"""Recognise the directories of Delta Lake, Iceberg and Hudi tables.

Such a directory keeps files with deleted and overwritten rows, and only its metadata says which files are current.
Reading all files would therefore give wrong rows. A Delta table to which rows were only ever appended is the exception.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from tasksprint.apps.inputs.listing import InputError
from tasksprint.apps.inputs.naming import is_http
from tasksprint.apps.inputs.partitions import is_partition
from tasksprint.sdk import TaskFailed

DELTA = "Delta Lake"
_METADATA = re.compile(
    r"(.*?)/(?:(?P<delta>_delta_log)|(?P<hudi>\.hoodie)|metadata/(?:v\d+|\d+-[^/]*)(?:\.gz)?\.metadata\.json)(?:/|$)",
    re.DOTALL,
)
_LIBRARIES = {DELTA: "deltalake", "Hudi": "hudi", "Iceberg": "pyiceberg"}


def refuse_tables(root: str, paths: Collection[str]) -> None:
    """Raise `InputError` if the directory `root` is or contains a table. `paths` are those that its listing found."""
    for folder, kind in _tables(paths):
        if len(folder) >= len(root) and not (kind == DELTA and _has_only_current(folder, paths)):
            raise InputError(
                f"{folder} is a table in the {kind} format, whose files may hold deleted and overwritten rows: export "
                f"it as plain Parquet, or list its current files with the package {_LIBRARIES[kind]} and name those"
            )


def enclosing_folder(folder: str) -> str:
    """Return the directory without the `name=value` directories at its end."""
    while is_partition(folder.rpartition("/")[2]):
        folder = folder.rpartition("/")[0]
    return folder


def table_warnings(folder: str, paths: Collection[str]) -> Iterator[str]:
    """Warn if `folder`, from which the user has picked the files `paths`, holds the data of a table."""
    probed = [f"{folder}/{name}" for name in ("_delta_log", ".hoodie")]
    probed += [f"{folder.removesuffix('/data')}/metadata"]
    for table, kind in _tables(f"{each}/{name}" for each in probed for name in _names_in(each)):
        if len(table) >= len(folder.removesuffix("/data")) and not (kind == DELTA and _has_only_current(table, paths)):
            yield (
                f"{table} is a table in the {kind} format, but its files are read without its metadata, so deleted "
                "and overwritten rows may be among the input"
            )


def _tables(paths: Iterable[str]) -> list[tuple[str, str]]:
    """Return the directory and the kind of each table that has metadata among these paths."""
    matches = filter(None, map(_METADATA.match, paths))
    return sorted({(each[1], DELTA if each["delta"] else "Hudi" if each["hudi"] else "Iceberg") for each in matches})


def _has_only_current(folder: str, paths: Iterable[str]) -> bool:
    """Return whether a Delta table was only ever appended to, and has committed all of its Parquet files in `paths`."""
    log = f"{folder}/_delta_log"
    commits = sorted(name for name in _names_in(log) if re.fullmatch(r"\d{20}\.json", name))
    if not commits or commits != [f"{version:020}.json" for version in range(len(commits))]:
        return False
    added = set()
    try:
        lines = (line for name in commits for line in _content_of(f"{log}/{name}").splitlines() if line.strip())
        for action in map(json.loads, lines):
            if not _is_plain(action):
                return False
            if "add" in action:
                added.add(f"{folder}/{unquote(action['add']['path'])}")
    except (ValueError, TypeError, KeyError, AttributeError, OSError, TaskFailed):
        return False
    inside = (path for path in paths if path.startswith(f"{folder}/") and not path.startswith(log))
    return all(path in added for path in inside if path.endswith(".parquet"))


def _names_in(folder: str) -> list[str]:
    if "://" in folder:
        from tasksprint.apps.inputs.store_listing import names_in

        return [] if is_http(folder) else names_in(folder)
    return os.listdir(folder) if os.path.isdir(folder) and os.access(folder, os.R_OK) else []


def _content_of(path: str) -> bytes:
    from tasksprint.apps.inputs.store_listing import content_of

    return content_of(path) if "://" in path else Path(path).read_bytes()


def _is_plain(action: dict[str, Any]) -> bool:
    """Return whether an action of a Delta log leaves the rows and the column names of the data files as they are."""
    mapping = action.get("metaData", {}).get("configuration", {}).get("delta.columnMapping.mode", "none")
    return "remove" not in action and mapping == "none" and not action.get("add", {}).get("deletionVector")
