"""Recognise the directories of Delta Lake, Iceberg and Hudi tables.

Such a directory keeps files with deleted and overwritten rows, and only its metadata says which files are current.
Reading all files would therefore give wrong rows. The exception is a Delta table whose log shows that all of its files
are current, as it does if rows were only appended, or after a vacuum.

Files or subdirectories of a table that the user names directly are read with a warning.
"""

from __future__ import annotations

import io
import json
import os
import re
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from tasksprint.data.inputs.listing import InputError
from tasksprint.data.inputs.naming import is_http
from tasksprint.data.inputs.partitions import is_partition
from tasksprint.sdk import TaskFailed

DELTA = "Delta Lake"
_METADATA = re.compile(
    r"(.*?)/(?:(?P<delta>_delta_log)|(?P<hudi>\.hoodie)|metadata/(?:v\d+|\d+-[^/]*)(?:\.gz)?\.metadata\.json)(?:/|$)",
    re.DOTALL,
)
_CHECKPOINT = re.compile(r"(?P<version>\d{20})\.checkpoint(?:\.\d{10}\.(?P<parts>\d{10}))?\.parquet")
_UNCHECKED = (
    "{} is a table in the {} format, but its files are read without its metadata, so deleted and overwritten rows may "
    "be among the input"
)


def check_tables(root: str, paths: Collection[str]) -> list[str]:
    """Check the tables that the directory `root` is or contains. `paths` are those that its listing found.

    Raise `InputError` for a Delta table with outdated files. Return a warning for each table of another format, whose
    metadata we cannot read.
    """
    tables = [(folder, kind) for folder, kind in _tables(paths) if len(folder) >= len(root)]
    for folder, kind in tables:
        if kind == DELTA and not _has_only_current(folder, paths):
            raise InputError(
                f"{folder} is a table in the {kind} format, whose files may hold deleted and overwritten rows: export "
                "it as plain Parquet, or list its current files with the package deltalake and name those"
            )
    return [_UNCHECKED.format(folder, kind) for folder, kind in tables if kind != DELTA]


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
            yield _UNCHECKED.format(table, kind)


def _tables(paths: Iterable[str]) -> list[tuple[str, str]]:
    """Return the directory and the kind of each table that has metadata among these paths."""
    matches = filter(None, map(_METADATA.match, paths))
    return sorted({(each[1], DELTA if each["delta"] else "Hudi" if each["hudi"] else "Iceberg") for each in matches})


def _has_only_current(folder: str, paths: Iterable[str]) -> bool:
    """Return whether each Parquet file of a Delta table in `paths` is current, with all its rows and column names.

    The log's rules are in https://github.com/delta-io/delta/blob/master/PROTOCOL.md, under "Action Reconciliation".
    """
    log = f"{folder}/_delta_log"
    current: set[str] = set()
    mapping = "none"
    try:
        for name in (names := _log_files(_names_in(log))):
            actions = _actions(name, _content_of(f"{log}/{name}"))
            added = [each["add"] for each in actions if each.get("add")]
            current -= {unquote(each["remove"]["path"]) for each in actions if each.get("remove")}
            current |= {unquote(each["path"]) for each in added}
            current -= {unquote(each["path"]) for each in added if each.get("deletionVector")}
            for settings in (each["metaData"].get("configuration") for each in actions if each.get("metaData")):
                mapping = dict(settings or {}).get("delta.columnMapping.mode", "none")
    except (ValueError, TypeError, KeyError, AttributeError, OSError, ImportError, TaskFailed):
        return False
    inside = (path for path in paths if path.startswith(f"{folder}/") and not path.startswith(log))
    data = (path.removeprefix(f"{folder}/") for path in inside if path.endswith(".parquet"))
    return bool(names) and mapping == "none" and current.issuperset(data)


def _log_files(names: Collection[str]) -> list[str]:
    """Return the files of a Delta log that give the latest version when applied in order, or none if some are missing.

    These are all commits, or else the last checkpoint and the later commits, because old commits expire.
    """
    commits = sorted(name for name in names if re.fullmatch(r"\d{20}\.json", name))
    checkpoints = sorted(filter(None, map(_CHECKPOINT.fullmatch, names)), key=lambda each: each[0], reverse=True)
    starts: list[tuple[int, list[str]]] = [(0, [])]  # The first commit to apply, and the files that precede it.
    for last in checkpoints:
        parts = [each[0] for each in checkpoints if each.groups() == last.groups()]
        if len(parts) == int(last["parts"] or 1):
            starts.append((int(last["version"]) + 1, parts))
    for first, parts in starts:
        later = [name for name in commits if int(name[:20]) >= first]
        if (parts or later) and later == [f"{first + number:020}.json" for number in range(len(later))]:
            return parts + later
    return []


def _actions(name: str, content: bytes) -> list[dict[str, Any]]:
    """Return the actions in a commit, or those that describe the current state in a checkpoint."""
    if name.endswith(".json"):
        return [json.loads(line) for line in content.splitlines() if line.strip()]
    from pyarrow.parquet import ParquetFile

    columns = ["add.path", "add.deletionVector", "metaData.configuration"]
    return list(ParquetFile(io.BytesIO(content)).read(columns).to_pylist())


def _names_in(folder: str) -> list[str]:
    if "://" in folder:
        from tasksprint.data.inputs.store_listing import names_in

        return [] if is_http(folder) else names_in(folder)
    return os.listdir(folder) if os.path.isdir(folder) and os.access(folder, os.R_OK) else []


def _content_of(path: str) -> bytes:
    from tasksprint.data.inputs.store_listing import content_of

    return content_of(path) if "://" in path else Path(path).read_bytes()
