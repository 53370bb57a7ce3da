"""Keeps an import of the script from truncating, replacing, moving or deleting the files that it has not created.

What the import writes with `open(path, "w")` goes to a temporary file. If such a file is still open afterwards, further
writes are appended to the real one. Modules and libraries treat their files as they do in any process.
"""

from __future__ import annotations

import builtins
import io
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from traceback import walk_stack
from typing import Any

from tasksprint.sdk.import_hook import being_imported
from tasksprint.worker.pickling.module_locations import is_library

_FILE_MODULES = ("os", "pathlib", "pathlib._local", "shutil", __name__)
_CHANGES = ("mkdir", "open", "remove", "rename", "replace", "rmdir", "unlink")
_unlink = os.unlink


@contextmanager
def sparing_files(appending: list[Any]) -> Iterator[None]:
    """Spare the existing files in the block, and add the file objects that stay open to `appending`."""
    real_open, opened, is_active, has_spared, outer = io.open, [], True, False, being_imported()
    real, thread = {name: vars(os)[name] for name in _CHANGES}, threading.get_ident()
    created = set[object]()  # The inodes of the files and directories that the block has created.

    def sparing_open(file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
        is_path = is_active and isinstance(file, str | bytes | os.PathLike)
        is_truncated = is_path and "w" in mode and is_old(file) and os.path.isfile(file)
        if is_truncated and not options.get("opener") and being_imported() == outer:
            options["opener"] = _open_temporary
            opened.append((made := real_open(file, mode, *arguments, **options), os.path.abspath(file)))
            return made
        is_new, made = is_path and not _inode(file), real_open(file, mode, *arguments, **options)
        created.update([_inode(file)] if is_new else ())
        return made

    def is_old(path: Any, folder: int | None = None) -> bool:
        inode = _inode(path, folder)
        return bool(inode) and created.isdisjoint([inode, _inode(os.path.dirname(path) or ".", folder)])

    def sparing(name: str, *arguments: Any, **options: Any) -> Any:
        nonlocal has_spared
        is_move = name in ("rename", "replace")
        given = dict(zip(["src", "dst"] if is_move else ["path"], arguments, strict=False)) | options
        path, folder = given.get("src", given.get("path", "")), given.get("src_dir_fd", given.get("dir_fd"))
        if not (is_active and threading.get_ident() == thread and being_imported() == outer):
            return real[name](*arguments, **options)
        # After a deletion, the script may create the directory again.
        if name != "open" and (name != "mkdir" or has_spared) and is_old(path, folder) and _is_for_user():
            has_spared = True
            return None
        before = _inode(path, folder)
        if is_move and is_old(given.get("dst"), given.get("dst_dir_fd")) and os.path.isfile(path) and _is_for_user():
            return sparing("unlink", path)  # It would replace an existing file.
        result = real[name](*arguments, **options)
        if (after := _inode(path, folder)) != before and not is_move:
            created.discard(before)  # Another process may get the same inode.
            created.update([after] if after else ())
        return result

    builtins.open = io.open = sparing_open
    vars(os).update({name: partial(sparing, name) for name in real})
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


def _inode(path: Any, folder: int | None = None) -> tuple[int, int] | None:
    with suppress(OSError, TypeError, ValueError):  # The real function reports these.
        return (found := os.lstat(path, dir_fd=folder)).st_dev, found.st_ino
    return None


def _is_for_user() -> bool:
    modules = (frame.f_globals.get("__name__", "") for frame, _ in walk_stack(sys._getframe()))
    caller = next(name for name in modules if name not in _FILE_MODULES)
    return caller == "__mp_main__" or not is_library(caller)


def _open_temporary(path: str, flags: int) -> int:
    from tempfile import mkstemp

    descriptor, name = mkstemp(prefix="tasksprint-")
    _unlink(name)
    return descriptor
