"""Explains the exception of a call that has missed a file, if the script's machine has that file.

Libraries report a missing file in many ways. NumPy's `FileNotFoundError` has no `filename`, and h5py, OpenCV and
pyarrow name the path only in their text. So every word of such a message is tried as a path.
"""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from subprocess import CalledProcessError

from tasksprint.basics.credential_places import has_credential_place
from tasksprint.executor.outcomes import RemoteTraceback
from tasksprint.trees.scope import Scope, is_below, is_below_any

MESSAGE_CHARS = 2_000
_SAYS_MISSING = re.compile(
    r"no such file|not found|not exist|n't exist|non-existent|(cannot|can't|could not|couldn't|unable to|failed to|"
    r"error) (open|find|read|load)",
    re.IGNORECASE,
)
_WORDS = re.compile(r"""(?<!\w)'([^'\n]+)'|"([^"\n]+)"|([^\s'"(),=]+)""")
_OF_COPY = re.compile(r".*/work-\d+/(?:root|overlay/merged)(?=/)")  # It begins a path that a call has made absolute.


def advice(error: BaseException, scope: Scope) -> str:
    """Return what to write so that the call finds its file, or "" if that is not the problem."""
    for text, may_be_new in _paths(error):
        path = os.path.normpath(os.path.join(scope.here, _OF_COPY.sub("", text)))
        folder, is_new = os.path.dirname(path), may_be_new and not os.path.exists(path)
        if is_new and _stays_behind(folder, scope) and not is_below_any(folder, scope.outputs or ()):
            name = scope.shown(folder)
            return f"only the script's machine has the directory {name!r}. If calls write there, name it in outputs="
        if _stays_behind(path, scope):
            listed = [scope.shown(each) for each in (scope.tops if scope.files is None else scope.files)]
            name = scope.shown(path)
            is_single = os.path.isabs(name) or scope.files is None or has_credential_place(name)
            wanted = name if is_single else name.partition("/")[0]
            writing = ". If they write there, name it in outputs=" if os.path.isdir(path) else ""
            return f"only the script's machine has {name!r}. If calls read it, pass files={[*listed, wanted]}{writing}"
    return ""


def _stays_behind(path: str, scope: Scope) -> bool:
    if not os.path.exists(path) or any(is_below(each, path) for each in scope.roots):
        return False
    root = next((each for each in reversed(scope.roots) if each in scope.sent and is_below(path, each)), None)
    if root is None or has_credential_place(os.path.relpath(path, root)):
        return True
    return root in scope.tops and path.startswith(os.path.join(root, "."))


def _paths(error: BaseException | None) -> Iterator[tuple[str, bool]]:
    """Yield what may be the missing path in an exception and its causes, and whether it may be that of a new file."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen and not isinstance(error, RemoteTraceback):
        seen.add(id(error))
        if isinstance(error, FileNotFoundError) and isinstance(error.filename, str | bytes | os.PathLike):
            yield os.fsdecode(error.filename), True
        else:
            with suppress(Exception):  # The user's exception may have a faulty `__str__`.
                may_be_new = isinstance(error, FileNotFoundError | CalledProcessError)
                yield from ((each, may_be_new) for each in _in_message(error))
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
