"""The steps in which nodes write a job's output to a store. The package's docstring explains their order."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from tasksprint.apps.inputs import stores
from tasksprint.apps.inputs.store_listing import files_below
from tasksprint.sdk import TaskFailed

SUCCESS = "_SUCCESS"
TEMPORARY = "_temporary/tasksprint-"  # The start of the names of all temporary files.
REQUESTS_AT_ONCE = 16
S3_UPLOAD = {"chunksize": 16 << 20, "max_concurrency": 4}  # These limit the memory that an upload takes.
_MARK = {"made_by": "tasksprint"}

_is_part = re.compile(r"part-\d{5,}(\.\w+){1,2}").fullmatch


def run(*files: os.PathLike[str], step: str, url: str, job: str, **args: Any) -> None:
    """Run a step for the directory `url`. `job` is a digest that keeps the temporary files of different jobs apart."""
    with stores.reporting(url, "write to"):
        getattr(_Directory(url, job), step)(*files, **args)


def part_names(count: int, suffix: str) -> list[str]:
    return [f"part-{place:05d}{suffix}" for place in range(count)]


class _Directory:
    """An output directory in a store. Each public method is a step."""

    def __init__(self, url: str, job: str) -> None:
        self._url, self._staging = url, f"{TEMPORARY}{job}-"
        self._system, path = stores.connected(url)
        self._root = path.rstrip("/")

    def check(self) -> None:
        """Fail at the start of the job if the output could not be written at its end."""
        self._own_files()
        self._write(f"{self._staging}probe", b"")
        self._remove([f"{self._staging}probe"])

    def upload(self, file: os.PathLike[str], place: int) -> None:
        options = S3_UPLOAD if stores.is_s3(self._url) else {}
        self._create(f"{self._staging}{place}", lambda path: self._system.put_file(os.fspath(file), path, **options))

    def publish(self, count: int, suffix: str) -> None:
        found = self._own_files()
        copies = {f"{self._staging}{place}": name for place, name in enumerate(part_names(count, suffix))}
        if not copies.keys() <= found.keys():
            raise self._disturbed()
        self._write(stores.UNFINISHED, b"")
        self._remove(found.keys() & {SUCCESS})
        self._remove(filter(_is_part, found))
        self._for_each(lambda name: self._system.cp_file(self._path(name), self._path(copies[name])), copies)
        sizes = self._sizes()
        if any(sizes.get(name) != found[staged] for staged, name in copies.items()):
            raise self._disturbed()

    def seal(self, count: int, suffix: str) -> None:
        found, names = self._sizes(), part_names(count, suffix)
        if set(filter(_is_part, found)) != set(names):
            raise self._disturbed()
        self._remove(name for name in found if name.startswith(TEMPORARY) and name != stores.UNFINISHED)
        self._remove(found.keys() & {stores.UNFINISHED})
        self._write(SUCCESS, json.dumps({**_MARK, "files": {name: found[name] for name in names}}).encode())

    def abandon(self, count: int, suffix: str) -> None:
        """Remove this job's temporary files, and all parts if the earlier result is no longer complete."""
        found = self._sizes()
        if stores.UNFINISHED in found and SUCCESS not in found:
            self._remove(filter(_is_part, found))
        self._remove(name for name in found if name.startswith(self._staging) or name == stores.UNFINISHED)

    def _own_files(self) -> dict[str, int]:
        """Return the size of each file in the directory. Raise `TaskFailed` if TaskSprint did not write them all."""
        found = self._sizes()
        own = set(self._published()) if SUCCESS in found else set()
        if stores.UNFINISHED in found:
            own.update(filter(_is_part, found))
        if foreign := [name for name in found if name not in own and not name.startswith(TEMPORARY)]:
            raise TaskFailed(
                f"{self._url} contains files that TaskSprint did not create, such as {foreign[0]!r}: remove them, or "
                "choose another place for the output"
            )
        return found

    def _published(self) -> list[str]:
        """Return the names of the files of the earlier result, or none if another program wrote `_SUCCESS`."""
        with suppress(ValueError, KeyError, AttributeError):
            content = json.loads(self._system.cat_file(self._path(SUCCESS)))
            if _MARK.items() <= content.items():
                return [SUCCESS, *content["files"]]
        return []

    def _disturbed(self) -> TaskFailed:
        return TaskFailed(f"{self._url} was changed while the output was written: does another job write there too?")

    def _sizes(self) -> dict[str, int]:
        self._system.invalidate_cache()
        files = files_below(self._system, self._root)
        return {name[len(self._root) + 1 :]: info["size"] for name, info in files.items()}

    def _path(self, name: str) -> str:
        return f"{self._root}/{name}"

    def _write(self, name: str, data: bytes) -> None:
        self._create(name, lambda path: self._system.pipe_file(path, data))

    def _create(self, name: str, write: Callable[[str], object]) -> None:
        try:
            write(self._path(name))
        except FileNotFoundError:
            if self._system.async_impl:  # In an object store, the bucket is missing, and it is not ours to create.
                raise
            self._system.makedirs(self._path(name).rpartition("/")[0], exist_ok=True)
            write(self._path(name))

    def _remove(self, names: Iterable[str]) -> None:
        self._for_each(lambda name: self._system.rm_file(self._path(name)), names)

    def _for_each(self, action: Callable[[str], object], names: Iterable[str]) -> None:
        with ThreadPoolExecutor(REQUESTS_AT_ONCE if self._system.async_impl else 1) as threads:
            list(threads.map(action, names))
