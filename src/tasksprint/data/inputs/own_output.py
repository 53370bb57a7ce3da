"""Recognise a job's own output among the files that its inputs match, so that the next run does not read it."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import cache

from tasksprint.basics.names import NEW_OUTPUT, OLD_OUTPUT
from tasksprint.data.inputs.stores import is_s3


def own_output_test(output: str, root: str) -> Callable[[str], bool]:
    """Return a function that says whether a path or URL belongs to `output`, which is a directory, a URL or "".

    `root` is an input up to its first wildcard. If it lies in the output, the user wants that read, and the function is
    always false.
    """
    if not output:
        return lambda path: False
    place = cache(_place)
    folder, name = os.path.split(place(output))
    own = tuple(os.path.join(folder, each.format(name), "") for each in ("{}", NEW_OUTPUT, OLD_OUTPUT))
    if f"{place(root)}/".startswith(own):
        return lambda path: False

    def is_output(path: str) -> bool:
        folder, name = os.path.split(path)  # This resolves the links once for each directory, and not for each file.
        return os.path.join(place(folder), name, "").startswith(own)

    return is_output


def _place(path: str) -> str:
    """Return one spelling for all paths and URLs of the same directory."""
    scheme, is_url, rest = path.partition("://")
    if not is_url or scheme == "file":
        return os.path.realpath(rest if is_url else path)
    return f"{'s3' if is_s3(path) else scheme}://{rest.strip('/')}"
