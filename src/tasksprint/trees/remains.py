"""Recovers the change of a call whose process has died, from the copy that this has left.

A worker keeps three files beside its copy, which tell another process all that a comparison needs:

- `entries` has the `Layout`, and then each update of the copy's entries.
- `uses` has the ways in which the running call has opened files for writing.
- `running` names that call. It has only zeros between tasks, and while the worker changes the copy itself.

The change is packed by whoever comes first: the next worker that wants the directory, or the task that the script sends
once the call has failed for good. The pack waits in the directory `remains`.
"""

import fcntl
import os
import struct
import time
import warnings
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, NamedTuple

import msgspec
from msgspec import Struct

from tasksprint.limits import MIB
from tasksprint.trees import scripts_paths
from tasksprint.trees.comparison import Comparison
from tasksprint.trees.entries import Change, Entry
from tasksprint.trees.packs import PackWriter
from tasksprint.trees.private_copy import PrivateCopy
from tasksprint.trees.same_path import Namespace
from tasksprint.trees.scope import Scope, parents

FOLDER = "remains"
DYING_S, POLL_S = 30.0, 0.02  # How long a process that has been killed may keep its copy locked.
LOST = "its files could not be recovered on {}: {}"
_RUNNING = struct.Struct("<QQQ")
_ROOT = -1  # In `uses`, this marks a path among the call's arguments.
_SIZE = struct.Struct("<I")
_decode_entries = msgspec.msgpack.Decoder(dict[bytes, Entry | None]).decode
_decode_use = msgspec.msgpack.Decoder(tuple[bytes, int]).decode


class Running(NamedTuple):
    task: int
    tries: int
    change: int  # The id for its change.


class Layout(Struct, array_like=True):
    """What stays the same in a copy. The paths are encoded."""

    here: bytes
    prefix: bytes
    base: bytes  # The lower directory, if the copy is an overlay.
    is_moved: bool  # Whether calls see the prefix.
    hides_unsent: bool
    writable: list[bytes]
    foreign: list[bytes]


class Trail:
    """The files that a worker keeps for the case of its death."""

    def __init__(self, folder: str, scope: Scope, copy: PrivateCopy, base: str, *, is_moved: bool) -> None:
        self._folder, self._scope, self._copy, self._base, self._is_moved = folder, scope, copy, base, is_moved
        self._descriptors: dict[tuple[int, str], int] = {}
        self._running: Running | None = None
        self._room = 0  # How much may be added to `entries` before it is written anew.

    def begin(self, running: tuple[int, int, int]) -> None:
        """Start a call, with the fields of `Running`. Raises OSError."""
        if self._room <= 0:
            self._start_entries()
        if running != self._running:
            self._running = Running(*running)
            os.pwrite(self._descriptor("running"), _RUNNING.pack(*running), 0)

    def end(self) -> None:
        if self._running is not None:
            self._running = None
            os.pwrite(self._descriptor("running"), bytes(_RUNNING.size), 0)

    def keep(self, pack: bytes | Path) -> None:
        """Store the running call's change as if it had been recovered. Raises OSError."""
        if self._running is not None:
            path = Path(_path_for(os.path.dirname(self._folder), self._running))
            if isinstance(pack, Path):
                path.hardlink_to(pack)
            else:
                path.write_bytes(pack)

    @contextmanager
    def paused(self) -> Iterator[None]:
        running = self._running
        self.end()
        yield
        if running is not None:
            self.begin(running)

    def add_use(self, path: str, use: int) -> None:
        """Record a note of the sentry about a path of the tree. The observer's process may call this too."""
        with suppress(OSError):
            self._append("uses", (os.fsencode(path), use))

    def add_loan(self, roots: Iterable[bytes], entries: Mapping[bytes, Entry | None]) -> None:
        """Record further places where the call may write, and what it has found there. The observer calls this too."""
        with suppress(OSError):
            self._append("entries", entries)
            for each in roots:
                self._append("uses", (each, _ROOT))

    def forget_uses(self) -> None:
        with suppress(OSError):
            os.ftruncate(self._descriptor("uses"), 0)

    def _start_entries(self) -> None:
        self.end()
        copy, encode = self._copy, os.fsencode
        paths = encode(self._scope.here), encode(copy.prefix), encode(self._base)
        lists = list(map(encode, copy.writable)), list(map(encode, copy.foreign))
        os.ftruncate(self._descriptor("entries"), 0)
        self._append("entries", Layout(*paths, self._is_moved, copy.hides_unsent, *lists))
        self._room = MIB + self._append("entries", {encode(path): it for path, it in copy.entries.items()})
        copy.on_update = self._on_update

    def _on_update(self, entries: Mapping[str, Entry | None]) -> None:
        self._room -= self._append("entries", {os.fsencode(path): it for path, it in entries.items()})

    def _append(self, name: str, record: object) -> int:
        data = msgspec.msgpack.encode(record)
        rest = memoryview(_SIZE.pack(len(data)) + data)
        while rest:
            rest = rest[os.write(self._descriptor(name), rest) :]
        return len(data)

    def _descriptor(self, name: str) -> int:
        if (key := (os.getpid(), name)) not in self._descriptors:
            flags = os.O_WRONLY | os.O_CREAT | (0 if name == "running" else os.O_APPEND)
            self._descriptors[key] = os.open(f"{self._folder}/{name}", flags, 0o600)
        return self._descriptors[key]


def _path_for(parent: str, running: Running) -> str:
    """Return where the pack of a call's change waits. An empty file stands for no change."""
    os.makedirs(f"{parent}/{FOLDER}", exist_ok=True)
    return f"{parent}/{FOLDER}/{running.task}.{running.tries}"


def find(parent: str, task: int) -> str:
    """Return the file with the change of the task's last try, or "". Those of earlier tries are removed."""
    until_s = time.monotonic() + DYING_S
    for folder in (f"{parent}/{name}" for name in _names_in(parent) if name.startswith("work-") and "." not in name):
        with open(f"{folder}.lock", "ab") as lock:
            while (running := _running_in(folder)) is not None and running.task == task:
                try:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    if time.monotonic() > until_s:
                        raise TimeoutError("its process has not ended") from None
                    time.sleep(POLL_S)
                else:
                    recover(folder)
    names = (name.partition(".") for name in _names_in(f"{parent}/{FOLDER}"))
    tries = sorted(int(rest) for number, _, rest in names if number == str(task) and rest.isdecimal())
    *earlier, last = [f"{parent}/{FOLDER}/{task}.{each}" for each in tries] or [""]
    for path in earlier:
        os.unlink(path)
    return last


def recover(folder: str) -> None:
    """Pack the change of the call that was running in a worker's directory, if any. The caller has locked that."""
    if (running := _running_in(folder)) is not None:
        path = _path_for(os.path.dirname(folder), running)
        with open(draft := f"{path}.draft", "wb") as stream:
            try:
                _write_change(folder, running, stream)
            except (OSError, ValueError, msgspec.DecodeError) as error:
                stream.seek(0)
                stream.truncate()
                PackWriter(stream).finish([Change(running.change, [], LOST.format(os.uname().nodename, error))])
        os.rename(draft, path)
    for name in ("running", "uses"):
        with suppress(FileNotFoundError):
            os.unlink(f"{folder}/{name}")


def _write_change(folder: str, running: Running, stream: IO[bytes]) -> None:
    first, *updates = _records(f"{folder}/entries")
    layout = msgspec.msgpack.decode(first, type=Layout)
    if not layout.base:
        _compare(folder, running, layout, updates, stream)
        return
    with warnings.catch_warnings(action="ignore"):  # The fork needs none of the other threads.
        child = os.fork()
    if not child:  # The overlay has gone with its process, and mounting it again cannot be undone.
        try:
            if (space := Namespace.enter()) and space.overlay(os.fsdecode(layout.base), f"{folder}/overlay"):
                _compare(folder, running, layout, updates, stream)
                stream.flush()
                os._exit(0)
        finally:
            os._exit(1)
    if os.waitpid(child, 0)[1]:
        raise OSError("its overlay cannot be read")


def _compare(folder: str, running: Running, layout: Layout, updates: list[bytes], stream: IO[bytes]) -> None:
    scope, copy = Scope(os.fsdecode(layout.here), ()), PrivateCopy(os.fsdecode(layout.prefix), watches=False)
    copy.writable, copy.foreign = [*map(os.fsdecode, layout.writable)], {*map(os.fsdecode, layout.foreign)}
    copy.hides_unsent, notes = layout.hides_unsent, dict[str, int]()
    for update in map(_decode_entries, updates):
        copy.assume({os.fsdecode(path): entry for path, entry in update.items()})
    for path, use in map(_decode_use, _records(f"{folder}/uses")):
        if use == _ROOT:
            copy.lent_roots.add(root := os.fsdecode(path))
            copy.foreign.difference_update([root], parents(root))
        else:
            notes[os.fsdecode(path)] = notes.get(os.fsdecode(path), 0) | use
    since_ns = os.stat(f"{folder}/running").st_mtime_ns
    found = Comparison(copy, {}, notes, since_ns)
    if layout.is_moved and scripts_paths.translate(found, copy.prefix):
        found = Comparison(copy, {}, notes, since_ns)
    changed = (it for it in found.found.values() if (it.seen or it.left) and it.path not in found.misused)
    if wanted := sorted(it for it in changed if copy.is_writable(it.path)):
        writer = PackWriter(stream)
        refusal = scripts_paths.refusal(found, wanted, copy.prefix, scope) if layout.is_moved else ""
        edits = [] if refusal else [found.edit(each, scope.shown(each.path), writer) for each in wanted]
        writer.finish([Change(running.change, edits, refusal)])


def _running_in(folder: str) -> Running | None:
    with suppress(FileNotFoundError, struct.error), open(f"{folder}/running", "rb") as file:
        running = Running(*_RUNNING.unpack(file.read()))
        return running if running.task else None
    return None


def _records(path: str) -> Iterator[bytes]:
    """The last record may be incomplete, and is then left out."""
    with suppress(FileNotFoundError), open(path, "rb") as file:
        while len(head := file.read(_SIZE.size)) == _SIZE.size:
            if len(data := file.read(size := _SIZE.unpack(head)[0])) == size:
                yield data


def _names_in(folder: str) -> list[str]:
    with suppress(FileNotFoundError):
        return sorted(os.listdir(folder))
    return []
