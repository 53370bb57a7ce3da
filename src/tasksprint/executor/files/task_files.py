"""The version of the script's directory that a call gets, and the form in which its task names that."""

import itertools
from binascii import b2a_base64
from collections.abc import Sequence
from typing import Any, NamedTuple

from tasksprint.limits import MIB
from tasksprint.trees.versions import Version
from tasksprint.worker.file_requests import LayerSource, Request

KEPT_BYTES = MIB  # A future keeps a layer of at most this size, so that its lost result can be recomputed.
_numbers = itertools.count()


class Upload(NamedTuple):
    """A layer on the cluster."""

    file: Any  # The `Shared` that owns its file. It is also the upload, unless there are parts.
    parts: Sequence[Any] = ()  # Its parts in the replicated log.


class TaskFiles:
    """All calls with one version share this object."""

    def __init__(self, version: Version, *, may_stay: bool = False, is_view: bool = False) -> None:
        self.version, self.may_stay, self.is_view = version, may_stay, is_view
        self.number = next(_numbers)  # A later version has a higher one.
        self.given: dict[int, Any] = {}  # The uploads, by their numbers.
        self.lineage = [each.upload for each in version if each.upload and each.pack.size <= KEPT_BYTES]
        layers: dict[str, LayerSource] = {}
        for name, pack, upload in version:
            if upload is None:
                layers[name] = b2a_base64(pack.read_all(), newline=False).decode()
            else:
                self.given |= {each.number: each for each in upload.parts or [upload.file]}
                layers[name] = [each.number for each in upload.parts] or upload.file.number
        self.request = Request(layers=layers)
        if may_stay:
            self.request["may_stay"] = True
        if is_view:
            self.request["is_view"] = True

    def size_of(self, path: str) -> int:
        """Return the size of a file in the version, or 0 if it has none."""
        entry = next((each.pack.entries[path] for each in reversed(self.version) if path in each.pack.entries), None)
        return 0 if entry is None else entry.size

    @property
    def is_copied(self) -> bool:
        """Whether the call gets a copy on every machine."""
        return not (self.may_stay or self.is_view)
