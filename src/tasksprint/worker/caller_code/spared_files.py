"""Keeps an import of the script from truncating, moving or deleting the files of the script and of earlier calls.

What the import writes with `open(path, "w")` goes to a temporary file. If such a file is still open afterwards, further
writes are appended to the real one. Modules and libraries treat their files as they do in any process.
"""

from __future__ import annotations

import builtins
import io
import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from traceback import walk_stack
from typing import Any

from tasksprint.sdk.import_hook import being_imported
from tasksprint.worker.pickling.module_locations import is_library

_FILE_MODULES = ("os", "pathlib", "pathlib._local", "shutil", __name__)
_CHANGES = ("mkdir", "remove", "rename", "replace", "rmdir", "unlink")
_unlink = os.unlink


@contextmanager
def sparing_files(appending: list[Any]) -> Iterator[None]:
    """Spare the existing files in the block, and add the file objects that stay open to `appending`."""
    real_open, opened, is_active, outer = io.open, [], True, being_imported()
    real, thread = {name: vars(os)[name] for name in _CHANGES}, threading.get_ident()
    created, spared = set[str](), list[Any]()

    def sparing_open(file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
        is_written = is_active and "w" in mode and isinstance(file, str | bytes | os.PathLike)
        if is_written and not os.path.isfile(file):
            created.add(os.path.abspath(file))
        elif is_written and not options.get("opener") and being_imported() == outer:
            options["opener"] = _open_temporary
            opened.append((made := real_open(file, mode, *arguments, **options), os.path.abspath(file)))
            return made
        return real_open(file, mode, *arguments, **options)

    def sparing(change: Callable[..., None], path: Any, *arguments: Any, **options: Any) -> None:
        is_of_script = is_active and threading.get_ident() == thread and being_imported() == outer and _is_for_user()
        exists = os.access(path, os.F_OK, dir_fd=options.get("dir_fd"))
        is_deletion = change is not real["mkdir"]  # After one, the script may create the directory again.
        if is_of_script and exists and (is_deletion or spared) and os.path.abspath(path) not in created:
            spared.append(path)
        else:
            change(path, *arguments, **options)

    builtins.open = io.open = sparing_open
    vars(os).update({name: partial(sparing, each) for name, each in real.items()})
    try:
        yield
    finally:
        builtins.open, io.open, is_active = real_open, real_open, False
        vars(os).update(real)
        for made, path in opened:
            with suppress(OSError, ValueError):  # The file may be closed.
                made.flush()
                with real_open(path, "a+b" if made.readable() else "ab") as file:
                    os.dup2(file.fileno(), made.fileno(), inheritable=False)
                appending.append(made)


def _is_for_user() -> bool:
    modules = (frame.f_globals.get("__name__", "") for frame, _ in walk_stack(sys._getframe()))
    caller = next(name for name in modules if name not in _FILE_MODULES)
    return caller == "__mp_main__" or not is_library(caller)


def _open_temporary(path: str, flags: int) -> int:
    from tempfile import mkstemp

    descriptor, name = mkstemp(prefix="tasksprint-")
    _unlink(name)
    return descriptor
