"""Turns the script's directory into *versions*, each of which is a tree that never changes.

A version is a stack of *layers*, in which the highest entry for a path counts. A new version usually adds one layer to
the previous one, so a machine fetches only that. Small and outdated layers are merged, which keeps the stack low.
"""

import os
import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, NamedTuple, Protocol

from msgspec.structs import replace

from tasksprint.basics.progress_line import ProgressLine
from tasksprint.limits import KIB, MIB, part_bytes
from tasksprint.sdk import machine_faults
from tasksprint.trees import entries, survey
from tasksprint.trees.entries import FILE, Blob, Entry, blocks_of, starts_with
from tasksprint.trees.open_files import OpenFiles
from tasksprint.trees.packs import ENTRY_BYTES, Pack, PackWriter
from tasksprint.trees.scope import Scope
from tasksprint.trees.survey import Found, Survey
from tasksprint.trees.watcher import Events

INLINE_BYTES = 2 * KIB  # A layer of at most this size travels inside each task, and is merged with the next one.
LAYERS_MAX, MERGED = 12, 6  # If there are too many layers, this many of the smallest become one.
DEAD_BYTES = MIB  # A layer is rewritten once most of it, and at least this much, belongs to no file any more.
GROWING_BYTES = 256  # Of a file that has had this size and has only grown, just the new bytes are sent.


class Transport(Protocol):
    """How layers reach the cluster."""

    def new_file(self) -> Path:
        """Return an unused path."""

    def send(self, path: Path, marks: Sequence[int]) -> Any:
        """Upload a file, and return what tasks need in order to get it. The file must last as long as that object."""


class Layer(NamedTuple):
    id: str
    pack: Pack  # Its source is bytes if the layer travels inside tasks.
    upload: Any


Version = tuple[Layer, ...]


class Versions:
    """The versions of one scope. Any thread may call the methods."""

    def __init__(
        self,
        scope: Scope,
        is_own: Callable[[str], bool],
        transport: Transport,
        room: Mapping[str, int],
        *,
        is_view: bool = False,
        is_single: bool = False,
    ) -> None:
        """`room` says how many bytes of the calls' own files each machine can take, and may change.

        If only a single version is needed, it has no limit on its size.
        """
        self._scope, self._is_own, self._transport, self._room = scope, is_own, transport, room
        self._is_view, self._is_single = is_view, is_single
        self._lock = threading.RLock()
        self._start([])

    def _start(self, applied: list[int]) -> None:
        self._survey: Survey | None = None
        self._version: Version = ()
        self._tree: dict[str, Entry] = {}
        self._uses: Counter[Blob] = Counter()
        self._live: Counter[str] = Counter()  # For each layer, the size of its blobs that files have.
        self._holders: dict[bytes, Layer] = {}  # The layer of each blob.
        self._bytes = 0
        self._arrived_bytes: dict[str, int] = {}  # The size of each file of a call that is sent.
        self._arrived_total = 0
        self._own: Events = {}  # The events that no version has yet: those of the script,
        self._arrived: Events = {}  # and those that the files of calls have caused.
        self._applied = applied  # The changes that the next layer must list.

    def current(self, *, with_arrived: bool = True) -> Version:
        """Return the directory as it is now. Raises ValueError or OSError.

        Without `with_arrived`, a new version is made only for the sake of the script's own changes, and those of
        other machines may be found late.
        """
        with self._lock:
            is_due = self._own or (with_arrived and self._has_arrived)
            if self._survey is not None and not is_due and self._survey.is_quiet():
                return self._version
            try:
                self._update(with_arrived=with_arrived)
            except BaseException:  # The tree may be ahead of the layers now.
                self.close()
                self._start([each for layer in self._version for each in layer.pack.applied] + self._applied)
                raise
            return self._version

    def has(self, path: str) -> bool:
        """Return whether the latest version has the contents of a path."""
        return (entry := self._tree.get(path)) is not None and not entry.unsent

    @property
    def _has_arrived(self) -> bool:
        return bool(self._arrived or self._applied)

    @contextmanager
    def arriving(self, change: int, links: Iterable[str]) -> Iterator[None]:
        """Keep versions from having just a part of the change that the block applies. They list any id but 0."""
        with self._lock:
            if self._survey is not None:
                self._survey.made_links.update(links)
                self._survey.collect(self._own, with_held=False)
            try:
                yield
                self._applied += [change] if change else []
            finally:
                if self._survey is not None:
                    self._survey.collect(self._arrived, with_held=False)

    def suspect_all(self) -> None:
        """Have the next version look at everything, if another machine may have written to the directory."""
        if (survey := self._survey) is not None:
            survey.suspect_remote()

    def close(self) -> None:
        with self._lock:
            if self._survey is not None:
                self._survey.close()

    def _update(self, *, with_arrived: bool) -> None:
        if self._survey is None:
            limit = (lambda files, size: None) if self._is_single else None
            self._survey = Survey(self._scope, self._is_own, is_view=self._is_view, limit=limit)
            self._add_layer(self._survey.walk(), ())
            return
        self._survey.collect(self._own)
        walks = self._survey.must_walk(is_exact=with_arrived)
        if not (walks or self._own or (with_arrived and self._has_arrived)):
            return
        own, arrived, self._own, self._arrived = self._own, self._arrived, {}, {}
        found = self._survey.follow(arrived)
        of_calls = set(found)
        found |= (later := self._survey.follow(own))
        of_calls -= later.keys()
        if walks:
            found |= self._survey.unreported()
        if found or self._applied:
            self._add_layer(found, of_calls)

    # --- A new layer ---

    def _add_layer(self, found: Found, of_calls: Collection[str]) -> None:
        size = sum(each.size for each in found.values() if each is not None and not each.unsent)
        is_first = not self._version
        with self._new_file() as stream:
            writer, changed = PackWriter(stream, part_bytes(size)), set[str]()
            bar, open_files = ProgressLine("packing files", size), OpenFiles()
            try:
                for path, entry in sorted(found.items()):
                    if entry is not None and entry.kind == FILE and entry.size and not entry.unsent:
                        entry = self._with_blobs(path, entry, writer, open_files, is_calls=path in of_calls)
                        bar.advance(entry.size if entry is not None else 0)
                    if entry != self._tree.get(path):
                        self._set(path, entry, is_calls=path in of_calls and not is_first)
                        writer.add_entry(path, entry)
                        changed.add(path)
            finally:
                bar.close()
            if changed or self._applied:
                self._finish(writer, stream, changed)

    @contextmanager
    def _new_file(self) -> Iterator[IO[bytes]]:
        path, before = self._transport.new_file(), self._version
        try:
            with machine_faults.naming_directory(path), open(path, "w+b") as file:
                yield file
        finally:
            if self._version is before or self._version[-1].pack.source != str(path):
                path.unlink(missing_ok=True)

    def _with_blobs(
        self, path: str, entry: Entry, writer: PackWriter, open_files: OpenFiles, *, is_calls: bool
    ) -> Entry | None:
        assert self._survey is not None
        old, real = self._tree.get(path), self._survey.logs.get(path, path)
        growth = entry.size - (old.size if old is not None and old.blobs else 0)
        limit = survey.LISTED_BYTES if self._scope.files is not None else survey.DEFAULT_BYTES * len(self._scope.tops)
        if self._bytes + growth > limit and not self._is_single:
            return replace(entry, unsent=entries.FURTHER)
        if is_calls and growth > 0 and self._room and self._arrived_total + growth > min(list(self._room.values())):
            return replace(entry, unsent=entries.NO_ROOM)
        try:
            with open_files.opened(real, os.stat(real)) as descriptor:
                kept = _kept_blobs(descriptor, old, entry.size)
                start = sum(size for _, size in kept)
                if start < entry.size:
                    kept += (writer.add_blob(blocks_of(descriptor, start, entry.size - start), self._holders),)
        except FileNotFoundError, NotADirectoryError, IsADirectoryError:  # Its event is on the way.
            return None
        except PermissionError:
            return replace(entry, unsent=entries.UNREADABLE)
        return replace(entry, size=sum(size for _, size in kept), blobs=kept)

    def _set(self, path: str, entry: Entry | None, *, is_calls: bool) -> None:
        old = self._tree.pop(path, None)
        if entry is not None:
            self._tree[path] = entry
        before, after = (each.blobs if each is not None else () for each in (old, entry))
        for blobs, step in (after, 1), (before, -1):
            for blob in blobs:
                self._uses[blob] += step
                self._bytes += step * blob[1]
                if self._uses[blob] == max(step, 0) and blob[0] in self._holders:
                    self._live[self._holders[blob[0]].id] += step * blob[1]
                if not self._uses[blob]:
                    del self._uses[blob]
        earlier = self._arrived_bytes.pop(path, 0)
        growth = sum(size for _, size in after) - sum(size for _, size in before)
        if now := max(earlier + growth, 0) if is_calls else 0:
            self._arrived_bytes[path] = now
        self._arrived_total += now - earlier

    # --- Merging ---

    def _to_merge(self) -> list[Layer]:
        sizes = sorted(each.pack.size for each in self._version if each.upload)
        most = sizes[MERGED - 1] if len(sizes) >= LAYERS_MAX else 0
        return [each for each in self._version if not each.upload or each.pack.size <= most or self._is_dead(each)]

    def _is_dead(self, layer: Layer) -> bool:
        live = self._live[layer.id] + ENTRY_BYTES * len(layer.pack.entries)
        return layer.pack.size - live > max(live, DEAD_BYTES)

    def _finish(self, writer: PackWriter, stream: IO[bytes], changed: set[str]) -> None:
        """Add what still counts of the merged layers, and make the new version."""
        merged = self._to_merge()
        others = [each for each in self._version if each not in merged]
        for layer in merged:
            with layer.pack.opened():
                self._copy_blobs(layer, writer)
            for path in layer.pack.entries.keys() - changed:
                changed.add(path)
                if path in self._tree or any(path in each.pack.entries for each in others):
                    writer.add_entry(path, self._tree.get(path))
        size = writer.finish(applied=[*(it for each in merged for it in each.pack.applied), *self._applied])
        new = self._sent(stream, size, writer.marks)
        for layer in merged:
            self._live.pop(layer.id, None)
            for digest in layer.pack.blobs:
                del self._holders[digest]
        self._holders |= dict.fromkeys(new.pack.blobs, new)
        self._live[new.id] = sum(blob[1] for blob in new.pack.sizes.items() if blob in self._uses)
        self._version, self._applied = (*others, new), []

    def _copy_blobs(self, layer: Layer, writer: PackWriter) -> None:
        for blob in layer.pack.sizes.items():
            if blob in self._uses:
                writer.add_blob(layer.pack.blocks(blob))

    def _sent(self, stream: IO[bytes], size: int, marks: Sequence[int]) -> Layer:
        name = os.urandom(6).hex()
        stream.seek(0)
        if size <= INLINE_BYTES:
            return Layer(name, Pack(stream.read()), None)
        return Layer(name, Pack(stream.name), self._transport.send(Path(stream.name), marks))


def _kept_blobs(descriptor: int, old: Entry | None, size: int) -> tuple[Blob, ...]:
    """Return the blobs of the old entry that the file keeps.

    Each must be larger than all that follows it, so that a log with many lines has only a few.
    """
    if old is None or not GROWING_BYTES <= old.size <= size or not starts_with(descriptor, old.blobs):
        return ()
    kept, rest = list(old.blobs), size - sum(each for _, each in old.blobs)
    while kept and kept[-1][1] <= rest:
        rest += kept.pop()[1]
    return tuple(kept)
