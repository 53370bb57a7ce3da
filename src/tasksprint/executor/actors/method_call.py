"""The future of a call of an actor's method, and the decoding of its outcome.

The result of a step cannot be recomputed once a later state has been saved. So no task ever depends on a step. If the
future is an argument of another call, the caller sends its outcome again, as data. The future keeps the encoded outcome
for that purpose, because the user may have changed the decoded one.
"""

from __future__ import annotations

import pickle
from pathlib import Path
from typing import Any, Protocol

from tasksprint.apps.calls import blobs, steps, unpickling
from tasksprint.executor import outcomes
from tasksprint.executor.futures import Call, CallOwner, CallRequest
from tasksprint.executor.spool import SpoolFile

# The numbers of method calls start above this, so that they do not affect the numbers and seeds of ordinary calls.
FIRST_NUMBER = 1 << 48

# An outcome as it arrived: the text of a small blob, the contents or the file of a large one, or one of several
# outcomes (see `steps.copied`).
Encoded = str | bytes | SpoolFile | tuple[Any, ...]


class CallTarget(Protocol):
    """An actor or a pool, as its calls see it."""

    kind: str  # The name of the class.
    modules: set[str]
    names: set[str]

    def enqueue(self, call: MethodCall) -> None: ...

    def kill(self, call: MethodCall) -> bool: ...

    def send_soon(self) -> None: ...


class MethodCall(Call[Any]):
    """The future of a call of an actor's method, or of `Executor.save`."""

    encoded: Encoded | None = None  # None if the value is immutable, or the call has no outcome from its actor.
    is_alone = False  # Whether the call needs a step of its own.
    is_killed = False
    is_supplied = False  # Whether sending the outcome as data has begun.

    def __init__(
        self,
        owner: CallOwner,
        number: int,
        target: CallTarget,
        op: str,
        method: str,
        request: CallRequest | None,
    ) -> None:
        super().__init__(owner, number, f"{target.kind}.{method}", request)
        self.target, self.op, self.method = target, op, method
        self.lineage = ()
        self.modules, self.names = self.modules | target.modules, self.names | target.names

    def __str__(self) -> str:
        return f"actor call {self.number - FIRST_NUMBER} ({self.name})"

    def as_text(self) -> str:
        """Return the outcome of the finished call as the text of a small blob, or "" if it is too large."""
        if isinstance(self.encoded, str | bytes | SpoolFile):
            return self.encoded if isinstance(self.encoded, str) else ""
        kind, pickled, buffers = self._parts()
        return blobs.text(kind, pickled) if blobs.is_small(pickled, buffers) else ""

    def as_file(self, path: Path) -> Path | bytes:
        """Return the contents or the path of a file with the large outcome. `path` is free for writing such a file."""
        if isinstance(self.encoded, bytes | SpoolFile):
            return self.encoded if isinstance(self.encoded, bytes) else Path(self.encoded.path)
        with open(path, "wb", buffering=0) as stream:
            blobs.write(stream, *self._parts())
        self.encoded = SpoolFile(path)
        return path

    def _parts(self) -> tuple[str, bytes, blobs.Buffers]:
        if isinstance(self.encoded, tuple):
            return self.encoded[0], self.encoded[1], [memoryview(data) for data, _ in self.encoded[2]]
        error = self.exception()
        if error is None:
            return blobs.VALUE, *blobs.dumps_simple(self.result())
        return blobs.ERROR, pickle.dumps((pickle.dumps(error), str(error), "")), []


def decoded(encoded: Encoded) -> tuple[str, Any]:
    """Return the kind and the value of an outcome. This runs the user's code, which may raise anything."""
    if isinstance(encoded, str):
        kind, value = blobs.read_text(encoded)
    elif isinstance(encoded, bytes):
        kind, value = blobs.loads(memoryview(bytearray(encoded)))
    elif isinstance(encoded, SpoolFile):
        kind, value = blobs.read_file(encoded.path, own=True)
    else:
        kind, value = encoded[0], unpickling.loads(encoded[1], steps.buffers_of(encoded))
    return kind, value if kind == blobs.VALUE else outcomes.exception(value)
