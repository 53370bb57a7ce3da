"""Expand the user's paths, patterns and URLs into a list of files. This runs at the submitter.

Inside a directory, links to directories, broken links, pipes, and empty compressed or Parquet files are skipped with a
warning. A file that several inputs match is read once, unless they are the inputs of a join, or the user repeats an
input and `map` takes `source`.
"""

from __future__ import annotations

import glob
import os
from collections.abc import Hashable, Iterator
from fnmatch import fnmatchcase
from functools import cache
from itertools import islice, takewhile
from typing import Any

from tasksprint.basics.names import MARKER
from tasksprint.data.inputs import lake_tables
from tasksprint.data.inputs.listing import Entry, grouped, listed
from tasksprint.data.inputs.naming import COMPRESSIONS, OTHER_COMPRESSIONS, is_http, without_query
from tasksprint.data.inputs.notices import Warnings
from tasksprint.data.inputs.own_output import LeftOutOutput, OwnOutput
from tasksprint.data.inputs.partitions import is_partition, partition_columns
from tasksprint.data.inputs.plan import joined
from tasksprint.data.inputs.ranges import decoded

PROBED_REMOTE_FOLDERS = 20  # Looking for the metadata of a table takes three requests for each directory.
NEVER_EMPTY = (".parquet", *COMPRESSIONS, *OTHER_COMPRESSIONS)  # Even without any rows, such a file has some bytes.


class Selection:
    """Lists the inputs of one job, and accounts for every entry that it finds but leaves out.

    The job's own `output`, a directory or a URL, is left out unless an input names it or has no other file. That is
    not among the `warnings`, which the user sees only when the job has ended: see `left_out_output`.
    """

    def __init__(self, include_hidden: bool = False, output: str = "") -> None:
        self._output, self._has_output = OwnOutput(output, include_hidden), bool(output)
        self.is_expanded = False  # True if an input was a directory or a pattern.
        self._include_hidden = include_hidden
        self._seen: set[tuple[Hashable, str]] = set()
        self._hidden: dict[str, None] = {}
        self._repeated = 0
        self._notes: list[str] = []
        self._links: dict[str, str] = {}  # The target of each symbolic link to a file.
        self._linked_folders: list[str] = []  # The symbolic links to directories that a listing has skipped.
        self._named: set[str] = set()  # The inputs, as absolute paths.
        self._picked: dict[str, list[str]] = {}  # The files of the inputs, by the directory that may be their table's.
        self._partitions: dict[str, None] = {}  # The names of partition directories, in order of appearance.

    def listing(self, path: str, group: Hashable = None) -> list[Any]:
        """Return the listing of a file, a directory, a pattern or a URL, or raise `InputError`.

        A file that an earlier input of the same `group` included is omitted.
        """
        self._named.add(os.path.abspath(path))
        hidden_before = len(self._hidden)
        entries = list(self._remote(path) if "://" in path else self._local(path, skips_output=True))
        if not entries and self._has_output and "://" not in path:  # The output would be replaced by nothing.
            entries = list(self._local(path, skips_output=False))
        found = {_path_of(entry): entry for entry in entries}
        self._check_tables(path, list(found), list(islice(reversed(self._hidden), len(self._hidden) - hidden_before)))
        if not found:
            self._notes.append(f"{path} adds nothing to the input, because it has no files to read")
        entries = [entry for name, entry in found.items() if (group, name) not in self._seen]
        self._repeated += len(found) - len(entries)
        self._seen.update((group, name) for name in found)
        self._notes += [
            f"skipped {name}, which has 0 bytes, although a complete file of its format is never empty"
            for name, entry in found.items()
            if not entry[2] and without_query(name).lower().endswith(NEVER_EMPTY)
        ]
        return grouped(entries)

    def partitions(self) -> dict[str, bool]:
        """Return the columns given by `name=value` directories, and for each column whether all of its values are
        integers.
        """
        return partition_columns(self._partitions)

    def left_out_output(self) -> LeftOutOutput | None:
        """Return the earlier output that an input contains, if no input reads it."""
        return self._output.left_out(name for _, name in self._seen)

    def warnings(self) -> list[str]:
        """Return warnings about the entries that were skipped, and about files that may be unintended."""
        found = []
        if self._hidden:
            count, example = len(self._hidden), os.path.basename(min(self._hidden))
            what = "1 hidden file or folder" if count == 1 else f"{count:,} hidden files or folders"
            found.append(f"skipped {what} ({example!r}): --include-hidden reads names that start with . or _")
        if self._repeated:
            found.append(f"files that several inputs match are read once: {self._repeated:,} left out")
        for number, (folder, paths) in enumerate(self._picked.items()):
            if number < PROBED_REMOTE_FOLDERS or "://" not in folder:
                found += lake_tables.table_warnings(folder, paths)
        found += [
            f"skipped {path}, which is a link to a directory: name it as an input to read it"
            for path in self._linked_folders
            if path not in self._named
        ]
        return Warnings([*found, *self._notes, *self._link_warnings()]).messages()

    def _link_warnings(self) -> Iterator[str]:
        """Warn about each file that is read both through a symbolic link and under another name."""
        if not self._links:
            return
        real_folder = cache(os.path.realpath)
        first: dict[tuple[Hashable, str], str] = {}
        for group, path in sorted(self._seen, key=lambda each: (each[1] in self._links, each[1])):
            folder, name = os.path.split(path)
            other = first.setdefault((group, self._links.get(path) or os.path.join(real_folder(folder), name)), path)
            if other != path:
                yield f"{path} and {other} are the same file through a link, and it is read under both names"

    def _check_tables(self, path: str, files: list[str], hidden: list[str]) -> None:
        """Check the tables of Delta Lake or a similar format in an input, and note where one may be above it."""
        is_file = files == [path if "://" in path else os.path.abspath(path)]
        root = path if is_file else _fixed_part(path)
        root = _same_prefix(root, files[0]) if "://" in path and files else root
        root = root if "://" in path else os.path.abspath(root)
        self._notes += lake_tables.check_tables(root, [*files, *hidden])
        for name in files:
            if name.endswith(".parquet"):
                # A pattern may pick files from tables below its root without matching their metadata.
                folders = [name.rpartition("/")[0]] if is_file or glob.has_magic(path) else []
                for folder in dict.fromkeys(
                    map(lake_tables.enclosing_folder, folders if is_file else [root, *folders])
                ):
                    self._picked.setdefault(folder, []).append(name)

    def _note_unusual(self, path: str) -> None:
        """Account for a symbolic link, or for an entry that is neither a file nor a directory."""
        path = os.path.abspath(path)
        if os.path.isfile(path):
            self._links[path] = os.path.realpath(path)
        elif os.path.isdir(path):
            self._linked_folders.append(path)
        elif os.path.exists(path):
            self._notes.append(f"skipped {path}, which is a pipe, a socket or a device, and not a file")
        else:
            self._notes.append(f"skipped {path}, which is a symbolic link whose target cannot be found")

    def _local(self, path: str, *, skips_output: bool) -> Iterator[Entry]:
        is_pattern = glob.has_magic(path) and not os.path.exists(path)
        matches = sorted(glob.glob(path, recursive=True, include_hidden=True)) if is_pattern else []
        root = _fixed_part(path) if matches else path
        is_output = self._output.skipping(path, root) if skips_output else lambda each: False
        for match in matches or [path]:
            if matches and (is_output(match) or self._is_hidden_match(path, root, match)):
                continue
            self.is_expanded |= bool(matches) or os.path.isdir(match)
            is_skipped = bool(matches) and not os.path.isfile(match) and not os.path.isdir(match)
            if is_skipped or (os.path.islink(match) and os.path.isfile(match)):
                self._note_unusual(match)
            if is_skipped:
                continue
            last_folder = None
            for entry in listed(match, lambda each: is_output(each) or self._is_hidden(each), self._note_unusual):
                if entry[0] != last_folder:
                    last_folder = entry[0]
                    self._note_partitions(root, os.path.abspath(root), _path_of(entry))
                yield entry

    def _remote(self, url: str) -> Iterator[Entry]:
        from tasksprint.data.inputs.store_listing import remote_entries

        root = without_query(url) if is_http(url) and "*" not in url else _fixed_part(url)
        for entry in remote_entries(url, self._output.skipping(url, root)):
            name = without_query(_path_of(entry))
            whole_root = _same_prefix(root, name)
            if name != whole_root:
                self.is_expanded = True
                if self._is_hidden_match(url, whole_root, name):
                    continue
            self._note_partitions(root, whole_root, name)
            yield entry

    def _is_hidden(self, path: str) -> bool:
        name = os.path.basename(path)
        if name == MARKER:
            return True
        if self._include_hidden or not name.startswith((".", "_")) or (name[0] == "_" and is_partition(name)):
            return False
        self._hidden[path if "://" in path else os.path.abspath(path)] = None
        return True

    def _is_hidden_match(self, pattern: str, root: str, match: str) -> bool:
        """Return whether a wildcard matched a hidden name. Explicit patterns such as `_*` and `.log*` do not count."""
        explicit = [part for part in pattern.split("/") if part.startswith((".", "_"))]
        path = root
        for name in filter(None, match[len(root) :].split("/")):
            path = os.path.join(path, name)
            if not any(fnmatchcase(name, part) for part in explicit) and self._is_hidden(path):
                return True
        return False

    def _note_partitions(self, typed: str, root: str, file: str) -> None:
        """Record the `name=value` directories between `root` and `file`, and those at the end of `typed`, the path that
        the user gave.
        """
        above = typed.rstrip("/").split("/")[: -1 if file == root else None]
        folders = [*reversed(list(takewhile(is_partition, reversed(above)))), *file[len(root) :].split("/")[:-1]]
        self._partitions.update(dict.fromkeys(filter(is_partition, folders)))


def _path_of(entry: Entry) -> str:
    return os.fsdecode(decoded(joined(entry[0], entry[1])))


def _fixed_part(pattern: str) -> str:
    """Return the directories of a pattern that come before its first wildcard."""
    return "/".join(takewhile(lambda part: not glob.has_magic(part), pattern.split("/")))


def _same_prefix(root: str, name: str) -> str:
    """Return the prefix of `name` that corresponds to `root`.

    The two may be spelled differently, since fsspec may rewrite `memory://a` as `memory:///a`.
    """
    path = root.partition("://")[2].strip("/")
    at = name.find(path, name.index("://"))
    return name[: at + len(path)] if at >= 0 else name
