"""A job's own output among its inputs. It is left out, and the user is warned before its records are replaced.

An input that names the output, as a shell's expansion of `data/*` does, reads it. A directory that is chosen after the
submission, with `Job.fetch` or `submit --job`, is not known to be the output.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from tasksprint.basics.names import NEW_OUTPUT, OLD_OUTPUT
from tasksprint.data.inputs.stores import is_s3
from tasksprint.data.inputs.unfinished import is_part


class LeftOutOutput(NamedTuple):
    """An earlier output that lies inside an input, and that the job will replace without reading it."""

    input: str
    output: str

    def command_warning(self) -> str:
        return self._warning(f"add {shlex.quote(self.output)} to the inputs", "an --output")

    def python_warning(self) -> str:
        return self._warning(f"list it among the inputs, as in {list(self)!r}", "an output")

    def _warning(self, including: str, option: str) -> str:
        return (
            f"the job will replace its earlier output in {self.output}, which it does not read as part of "
            f"{self.input!r}: to keep those records, {including}. To end this warning without reading them, choose "
            f"{option} outside the inputs, or an input pattern that does not match it"
        )


class OwnOutput:
    """Recognizes the paths and URLs that belong to `output`, which is a directory, a URL, or "" if it is unknown."""

    def __init__(self, output: str, include_hidden: bool) -> None:
        self._output, self._place = output, cache(_place)
        folder, name = os.path.split(self._place(output))
        names = ("{}", NEW_OUTPUT, OLD_OUTPUT) if output else ()
        self._folders = tuple(os.path.join(folder, each.format(name), "") for each in names)
        self._is_hidden = name.startswith((".", "_")) and not include_hidden  # No release would have read it.
        self._found: LeftOutOutput | None = None

    def skipping(self, given: str, root: str) -> Callable[[str], bool]:
        """Return a function that says whether to leave a path or URL out of the input `given`.

        `root` is that input up to its first wildcard. If it lies in the output, the user wants that read, and the
        function is always false.
        """
        if not self._folders or f"{self._place(root)}/".startswith(self._folders):
            return lambda path: False

        def is_skipped(path: str) -> bool:
            if (is_own := self._holds(path)) and not self._found and _has_parts(path):
                self._found = LeftOutOutput(given, self._output)
            return is_own

        return is_skipped

    def left_out(self, read: Iterable[str]) -> LeftOutOutput | None:
        """Return the earlier output that was skipped, unless some of it is among the files that are `read`."""
        return None if not self._found or self._is_hidden or any(map(self._holds, read)) else self._found

    def _holds(self, path: str) -> bool:
        folder, name = os.path.split(path)  # This resolves the links once for each directory, and not for each file.
        return os.path.join(self._place(folder), name, "").startswith(self._folders)


def _has_parts(path: str) -> bool:
    """Return whether a path or URL is an output file, or a local directory that has one."""
    with suppress(OSError):
        return any(map(is_part, os.listdir(path)))
    return bool(is_part(os.path.basename(path)))


def _place(path: str) -> str:
    """Return one spelling for all paths and URLs of the same directory."""
    scheme, is_url, rest = path.partition("://")
    if not is_url or scheme == "file":
        return os.path.realpath(rest if is_url else path)
    return f"{'s3' if is_s3(path) else scheme}://{rest.strip('/')}"
