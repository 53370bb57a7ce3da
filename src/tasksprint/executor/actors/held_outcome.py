"""Futures that keep their outcome in encoded form, so that the caller can send it to the cluster again, as data.

No task depends directly on a step of an actor, because a step cannot be recomputed once a later state has been saved.
And no step depends directly on an ordinary call, because a replay needs exactly the same arguments, even if that call
is not deterministic or its own arguments are gone. The decoded value would not do, since the user may have changed it.
"""

import pickle
from pathlib import Path
from typing import Any

from tasksprint.executor import outcomes
from tasksprint.executor.futures import Call
from tasksprint.executor.pickling import result_memory
from tasksprint.executor.pickling.spare_memory import Region, claim
from tasksprint.executor.pickling.spool import Spooled, SpoolFile, in_memory
from tasksprint.pickling import answers, blobs, unpickling
from tasksprint.sdk import machine_faults
from tasksprint.wire.results import Piece

# An outcome as it arrived: the text of a small blob, the contents or the file of a large one, its place in
# `spare_memory`, or one of several outcomes (see `steps.copied`).
Encoded = str | bytes | SpoolFile | Spooled | tuple[Any, ...]


class HeldOutcome(Call[Any]):
    """A future whose `task` is not its own, but one that holds its outcome as data, or 0 if there is none."""

    is_data = True
    encoded: Encoded | None = None  # None if the value is immutable, or if no node has produced the outcome.
    is_supplied = False  # Whether sending the outcome as data has begun.

    def inline(self) -> str:
        """Return the outcome for the arguments of a task, if `FutureArguments` has not supplied it as data."""
        return self.as_text() or self.location()

    def as_text(self) -> str:
        """Return the outcome of the finished call as the text of a small blob, or "" if it is too large."""
        if isinstance(self.encoded, str | bytes | SpoolFile | Spooled):
            return self.encoded if isinstance(self.encoded, str) else ""
        kind, pickled, buffers = self._parts()
        return blobs.text(kind, pickled) if blobs.is_small(pickled, buffers) else ""

    def location(self) -> str:
        """Return where a node on this machine finds the outcome, or "" if it is not in a file."""
        if isinstance(file := self.encoded, Spooled):
            return file.location
        if not isinstance(file, SpoolFile) or file.piece is None or not file.piece.checksum:
            return ""
        return blobs.location(file.path, 0, file.piece.size, file.piece.checksum, file.made_s)

    def as_file(self, path: Path) -> Path | bytes:
        """Return the contents or the path of a file with the large outcome. `path` is free for writing such a file."""
        if isinstance(self.encoded, Spooled):
            return bytes(contents_of(self.encoded))
        if isinstance(self.encoded, bytes | SpoolFile):
            return self.encoded if isinstance(self.encoded, bytes) else Path(self.encoded.path)
        with machine_faults.naming_directory(path):
            blobs.write_file(path, *self._parts())
        self.encoded = SpoolFile(path)
        return path

    def _parts(self) -> tuple[str, bytes, blobs.Buffers]:
        if isinstance(self.encoded, tuple):
            return self.encoded[0], self.encoded[1], [memoryview(data) for data, _ in self.encoded[2]]
        error = self.exception()
        if error is None:
            return blobs.VALUE, *blobs.dumps_simple(blobs.out_of_band(self.result()))
        return blobs.ERROR, pickle.dumps((pickle.dumps(error), str(error), "")), []


def encoded_answer(answer: bytes | Spooled) -> Encoded:
    """Raises OSError if the answer's file is missing or corrupt."""
    data = answer if isinstance(answer, bytes) else blobs.pickle_at(answer.location)
    kind, pickled, buffers, _ = answers.decode(data)
    views: blobs.Buffers = [memoryview(each) for each in buffers]
    if blobs.is_small(pickled, views):
        return blobs.text(kind, pickled)
    return b"".join(blobs.file_parts(kind, pickled, views))


def encoded_piece(piece: Piece) -> Encoded:
    """Return the outcome in a piece that has been fetched. Its file is removed when the outcome is dropped."""
    if piece.value is not None:
        return bytes(piece.value) if piece.is_file else piece.value[1:-1].decode()
    assert piece.path is not None
    file = SpoolFile(piece.path, piece, room := claim(piece.path.parent, piece.size))
    return file if room is not None else in_memory(*blobs.unpacked_file(file.path, own=False))


def contents_of(outcome: Spooled) -> memoryview:
    assert isinstance(outcome.file, Region)
    return outcome.file.contents()


def decoded(encoded: Encoded) -> tuple[str, Any]:
    """Return the kind and the value of an outcome. This runs the user's code, which may raise anything."""
    from tasksprint.worker.actors import steps

    if isinstance(encoded, str):
        kind, value = blobs.read_text(encoded)
    elif isinstance(encoded, bytes):
        kind, value = blobs.loads(memoryview(bytearray(encoded)))
    elif isinstance(encoded, Spooled):
        kind, value = blobs.loads(contents_of(encoded))
    elif isinstance(encoded, SpoolFile):
        kind, value = blobs.loads(result_memory.load(encoded.path, encoded.piece, is_verified=encoded.is_fresh))
    else:
        kind, value = encoded[0], unpickling.loads(encoded[1], steps.buffers_of(encoded))
    return kind, value if kind == blobs.VALUE else outcomes.exception(value)
