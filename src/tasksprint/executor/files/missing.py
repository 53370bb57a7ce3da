"""Explains the exception of a call that has missed a file, if the script's machine has that file.

Libraries report a missing file in many ways. NumPy's `FileNotFoundError` has no `filename`, and h5py, OpenCV and
pyarrow name the path only in their text. So every word of such a message is tried as a path.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path, PurePath
from subprocess import CalledProcessError

from tasksprint.executor.outcomes import RemoteTraceback
from tasksprint.worker.caller_code.user_code import UNPACKED
from tasksprint.worker.outputs.plan import is_below

MESSAGE_CHARS = 2_000
_SAYS_MISSING = re.compile(
    r"no such file|not found|not exist|n't exist|non-existent|(cannot|can't|could not|couldn't|unable to|failed to|"
    r"error) (open|find|read|load)",
    re.IGNORECASE,
)
_WORDS = re.compile(r"""(?<!\w)'([^'\n]+)'|"([^"\n]+)"|([^\s'"(),=]+)""")
# The working directory of a call on a cluster, with which a path begins that the call has made absolute.
_OF_WORKER = re.compile(rf".*/(?:{re.escape(UNPACKED)}/[^/]+|jobs/[^/]+/work)/")


class MissingFiles:
    def __init__(self, files: Sequence[Path], outputs: Sequence[str]) -> None:
        self._here, self._outputs = Path.cwd(), outputs
        self._files = [self._shown(each) for each in files]

    def advice(self, error: BaseException) -> str:
        """Return what to write so that the call finds its file, or "" if that is not the problem."""
        found = [(Path(os.path.normpath(self._here / _OF_WORKER.sub("", it))), sure) for it, sure in _paths(error)]
        # A file that has been sent may be unreadable for another reason.
        named = [path for path, is_certain in found if is_certain or not is_below(self._shown(path), self._files)]
        for path in named:
            if os.path.exists(path) and not self._here.is_relative_to(path):
                return self._for_existing(path)
        for folder in (each.parent for each in named):
            name = self._shown(folder)
            is_new = name != "." and not os.path.isabs(name) and not is_below(name, [*self._files, *self._outputs])
            if is_new and os.path.isdir(folder):
                return f"only the script's machine has the directory {name!r}. {self._if_written(name)}"
        return ""

    def _for_existing(self, path: Path) -> str:
        """An exception does not say whether the call reads or writes, and an earlier run may have left the file."""
        name = self._shown(path)
        problem = f"only the script's machine has {name!r}"
        if os.path.isabs(name):
            return f"{problem}: pass files={[*self._files, name]}, and open it as {path.name!r}"
        if is_below(name, self._files):
            return (
                f"{problem}: calls get the files that existed when the Executor or Pool was created, except for hidden "
                "ones inside a directory, and must open them by their relative paths"
            )
        wanted = [*self._files, PurePath(name).parts[0]]
        other = "Calls do not get each other's outputs" if is_below(name, self._outputs) else self._if_written(name)
        return f"{problem}. If calls read it, pass files={wanted}, and use that relative path. {other}"

    def _if_written(self, name: str) -> str:
        return f"If calls write there, pass outputs={[*self._outputs, PurePath(name).parts[0]]}"

    def _shown(self, path: Path) -> str:
        return str(path.relative_to(self._here) if path.is_relative_to(self._here) else path)


def _paths(error: BaseException | None) -> Iterator[tuple[str, bool]]:
    """Yield what may be the missing path in an exception and its causes, and whether a file is surely missing."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen and not isinstance(error, RemoteTraceback):
        seen.add(id(error))
        if isinstance(error, FileNotFoundError) and isinstance(error.filename, str | bytes | os.PathLike):
            yield os.fsdecode(error.filename), True
        else:
            with suppress(Exception):  # The user's exception may have a faulty `__str__`.
                yield from ((each, isinstance(error, FileNotFoundError)) for each in _in_message(error))
        error = error.__cause__


def _in_message(error: BaseException) -> list[str]:
    text, is_certain = str(error)[:MESSAGE_CHARS], isinstance(error, FileNotFoundError)
    if isinstance(error, CalledProcessError):  # The program's own message is only in the job's log.
        words = error.cmd.split() if isinstance(error.cmd, str) else map(os.fsdecode, error.cmd)
        return [each.strip("\"'").rpartition("=")[2] for each in words if not each.startswith("/")]
    if not (is_certain or isinstance(error, AssertionError) or _SAYS_MISSING.search(text)):
        return []
    found = [(text.removesuffix(" not found."), ""), *(("".join(it), it[0] or it[1]) for it in _WORDS.findall(text))]
    return [word.rstrip(".:") for word, quoted in found if is_certain or quoted or "/" in word or "." in word]
