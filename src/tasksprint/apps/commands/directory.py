"""Where the commands of a task run on a cluster: in the user's own directory, or in a copy (see `tasksprint.trees`)."""

import io
import os
import pickle
import sys
from binascii import a2b_base64, b2a_base64
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, NamedTuple

from tasksprint.basics.home import home
from tasksprint.sdk import File
from tasksprint.trees import sharing
from tasksprint.trees.scope import Scope

if TYPE_CHECKING:
    from tasksprint.trees.call_directory import CallDirectory

INLINE_BYTES = 1 << 10  # A larger change is a piece of its own.


class Place(NamedTuple):
    """What a task says about the user's directory."""

    scope: Scope
    marks: Sequence[sharing.Mark] = ()  # Those of the directories elsewhere that the task's arguments name.
    beside: Sequence[str] = ()  # These directories, in which its commands may write too.

    def to_text(self) -> str:
        return b2a_base64(pickle.dumps((tuple(self.scope), self.marks, self.beside)), newline=False).decode()

    @classmethod
    def from_text(cls, text: str) -> Place:
        scope, marks, beside = pickle.loads(a2b_base64(text))
        return cls(Scope(*scope), marks, beside)


class Directory:
    """The directory of one node."""

    def __init__(self, scope: Scope, parent: str) -> None:
        self._scope, self._parent = scope, parent
        self._shares = sharing.shares(scope.marks)
        self._copy: CallDirectory | None = None
        self._steps = 0
        os.umask(scope.umask)

    def is_shared(self, place: Place) -> bool:
        return self._shares and sharing.shares(place.marks)

    def show(self, place: Place, layers: dict[str, str | int], inputs: Sequence[File]) -> CallDirectory:
        """Return the copy with this version. Each layer is base64 text, or an index among the inputs."""
        from tasksprint.observer.attach import Unavailable
        from tasksprint.trees.call_directory import CallDirectory

        sources: dict[str, Callable[[], Any]] = {
            name: partial(a2b_base64, each) if isinstance(each, str) else inputs[each].__fspath__
            for name, each in layers.items()
        }
        if self._copy is None:
            # Later tasks may work in place, so a machine that shares the directory must not cover it.
            kept = [str(Path(self._parent).parents[3]), str(home()), *(it for it in sys.path if os.path.isabs(it))]
            first = dict(list(sources.items())[:1])
            is_seen = sharing.sees(self._scope.marks)
            self._copy = CallDirectory(
                self._scope, self._parent, first, kept=kept, is_seen=is_seen, may_mount=not self._shares
            )
            self._copy.sentry.advise("name it in the command")
            with suppress(Unavailable):  # The command line stands for `files=`.
                self._copy.observe()
        self._copy.forget_steps()
        self._copy.show(sources)
        self._copy.allow(place.beside)
        return self._copy

    def change(self, file: Path) -> str | File:
        """Return what the last command has done: as base64 text, or in this file. Later commands go on seeing it."""
        assert self._copy is not None
        stream: IO[bytes] = io.BytesIO()

        def open_stream(size: int) -> IO[bytes]:
            nonlocal stream
            return (stream := stream if size <= INLINE_BYTES else open(file, "wb"))

        try:
            self._copy.write_change(open_stream, 0)
            self._steps += 1
            self._copy.keep(self._steps)
            if isinstance(stream, io.BytesIO):
                return b2a_base64(stream.getvalue(), newline=False).decode()
            return File(file.name)
        finally:
            stream.close()
