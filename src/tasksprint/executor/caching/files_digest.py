"""The part of a cache key that stands for the contents of `files=`.

It starts with the digest of a ZIP archive of the files, in which release 0.6 sent them. That must stay exactly as it
is, or the entries of earlier releases would not be found.
"""

import hashlib
import io
import os
import shutil
import tempfile
import zipfile
from contextlib import suppress
from pathlib import Path

from tasksprint.executor.caller_code.archive_entries import Entries, member_for, size_of, walk
from tasksprint.limits import MIB
from tasksprint.trees.entries import FILE
from tasksprint.trees.scope import Scope, is_below_any
from tasksprint.trees.survey import Found, Survey

COMPRESSED_BYTES = 256 * MIB


class FilesDigest:
    """Follows the files, because a call sees their later changes too."""

    def __init__(self, scope: Scope, temporary: Path) -> None:
        """Raises ValueError if the files exceed their limit, or OSError."""
        self._scope = scope = scope._replace(outputs=())
        self._survey = Survey(scope, lambda path: False, has_credentials=True)  # A call in place can read them.
        found, here, entries = self._survey.walk(), Path(scope.here), Entries()
        for path in map(Path, scope.sent):
            entries |= walk(str(path), str(path.relative_to(here)) if path.is_relative_to(here) else path.name)
        entries = {name: each for name, each in entries.items() if name.encode(errors="replace").decode() == name}
        self._of_archive, self._others, self._text = _archive_digest(entries, temporary), dict[str, str](), ""
        archived = {path for path, _ in entries.values()}
        self._add({path: each for path, each in found.items() if path not in archived})

    def current(self, *, is_exact: bool = True) -> str:
        """Without `is_exact`, the changes of other machines may be found late."""
        events: dict[str, int] = {}
        if not self._survey.is_quiet():
            self._survey.collect(events)
            found = self._survey.follow(events)
            if found := found | (self._survey.unreported() if self._survey.must_walk(is_exact=is_exact) else {}):
                self._add(found)
        return self._text

    def close(self) -> None:
        self._survey.close()

    def _add(self, found: Found) -> None:
        for path, entry in found.items():
            real = self._survey.logs.get(path, "")
            if (real or is_below_any(path, self._scope.sent)) and (entry is None or entry.kind == FILE):
                self._others[self._scope.shown(path)] = ""
                with suppress(OSError), open(real or path, "rb") as file:
                    self._others[self._scope.shown(path)] = hashlib.file_digest(file, "sha256").hexdigest()
        others = hashlib.sha256(ascii(sorted(self._others.items())).encode()).hexdigest() if self._others else ""
        self._text = self._of_archive + others


def _archive_digest(entries: Entries, temporary: Path) -> str:
    is_compressed = size_of(entries) <= COMPRESSED_BYTES
    with tempfile.TemporaryFile(dir=temporary) as file:
        with zipfile.ZipFile(file, "w") as archive:
            for inside, (path, size) in sorted(entries.items()):
                member = member_for(inside, path)
                member.file_size = size
                if is_compressed:
                    member.compress_type = zipfile.ZIP_DEFLATED
                    member.compress_level = 1
                is_folder = inside.endswith(os.sep)
                with io.BytesIO() if is_folder else open(path, "rb") as source, archive.open(member, "w") as target:
                    shutil.copyfileobj(source, target, 8 * MIB)
        file.seek(0)
        return hashlib.file_digest(file, "sha256").hexdigest()[:32]
