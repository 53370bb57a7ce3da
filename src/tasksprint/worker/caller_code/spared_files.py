"""Keeps an import that no call has asked for from destroying the files of the script and of earlier calls.

That is an import of the script, or of a user's module that is needed only for what it has registered elsewhere. What it
writes to an existing file goes to a temporary one. If that is still open afterwards, further writes are appended to the
real file. A deletion is skipped with a warning, because compiled code may then add to the old contents unseen. The
import is stopped where skipping is known to go wrong. Libraries, and the modules that the script's import needs, treat
their files as they do in any process.
"""

from __future__ import annotations

import builtins
import io
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from importlib import import_module
from traceback import walk_stack
from types import ModuleType
from typing import Any

from tasksprint.sdk.import_hook import being_imported
from tasksprint.worker.pickling import notices
from tasksprint.worker.pickling.module_locations import SPAWNED, is_library, is_user_module, location_of

_FILE_MODULES = ("logging.handlers", "os", "pathlib", "pathlib._local", "shutil", __name__)
_CHANGES = ("mkdir", "open", "remove", "rename", "replace", "rmdir", "unlink")


def import_unasked(name: str) -> ModuleType:
    """Import a module that a pool's worker might never import.

    If it cannot do without changing a file, warn and import it normally, because a call may need what it registers.
    """
    if name not in sys.modules and is_user_module(name, location_of(name)):
        files = SparedFiles(name)
        try:
            with files.guarding():
                return import_module(name)
        except (Exception, SystemExit) as error:
            if not (files.refusal or files.has_spared):
                raise
            cause = files.refusal or f"it fails with {error!r} otherwise: {files.remedy}"
            notices.warn(f"a worker imports {name} and lets it change existing files, because {cause}")
    return import_module(name)


class SparedFiles:
    def __init__(self, module: str = "") -> None:
        """Without a `module`, this is for the script."""
        self._module = module
        self.remedy = "do that in a function" if module else 'do that under `if __name__ == "__main__":`'
        self.appending: list[Any] = []  # The open files that append, unlike the script's.
        self._created, self._spared, self._deleted = set[object](), set[object](), set[object]()  # Inodes.
        # The file objects that write to a temporary file, their paths, and whether they would have truncated those.
        self._opened: list[tuple[Any, Any, bool]] = []
        self.refusal = ""  # Why the import has been stopped.
        self._importer: tuple[int, set[str]] | None = None  # The thread, and the imports around the block.

    @property
    def has_spared(self) -> bool:
        return bool(self._spared or self._deleted)

    @contextmanager
    def guarding(self) -> Iterator[None]:
        """Spare the existing files in the block, and raise SystemExit if it cannot do without changing one."""
        self._importer, real_open = (threading.get_ident(), being_imported()), io.open
        patches = [(vars(it), "open", it.open, partial(self._open, it.open)) for it in (builtins, io)]
        patches += ((vars(os), it, vars(os)[it], partial(self._change, it, vars(os)[it])) for it in _CHANGES)
        for namespace, name, _, patch in patches:
            namespace[name] = patch
        tables = ExitStack()
        try:
            with suppress(ImportError):  # Python can be built without SQLite.
                from tasksprint.worker.caller_code.spared_tables import watching

                tables.enter_context(watching(self._is_importing, partial(self._refuse, "deletes from the table")))
            yield
        finally:
            tables.close()
            self._importer = None
            for namespace, name, real, patch in patches:
                if namespace[name] is patch or not self._module:  # A module's own patch must stay.
                    namespace[name] = real
            for made, path, is_truncating in self._opened:
                with suppress(OSError, ValueError):  # The file may be closed.
                    made.flush()
                    with real_open(path, "a+b" if made.readable() else "ab") as file:
                        os.dup2(file.fileno(), made.fileno(), inheritable=False)
                    self.appending += [made] * is_truncating
        if self.refusal:  # The script has a bare `except`.
            raise SystemExit

    def _open(self, real: Any, /, file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
        if not self._is_importing() or not isinstance(file, str | bytes | os.PathLike):
            return real(file, mode, *arguments, **options)
        inode = _inode(file)
        if "w" in mode and inode in self._spared:  # It may be a scratch file, which the next line reads.
            self._refuse("overwrites", file)
        is_reset = inode in self._spared or inode in self._deleted
        is_repeated = not self._module and "+" not in mode and _is_for_user()
        is_written = "w" in mode or ("a" in mode and (is_reset or is_repeated))
        if is_written and self._is_old(file) and os.path.isfile(file) and not options.get("opener"):
            self._spared.update([inode] if "w" in mode else ())
            made = real(file, mode, *arguments, **options | {"opener": _open_temporary})
            self._opened.append((made, os.path.abspath(file), "w" in mode))
        else:
            made = real(file, mode, *arguments, **options)
            self._created.update(() if inode else [_inode(file)])
        return made

    def _change(self, name: str, real: Any, /, *arguments: Any, **options: Any) -> Any:
        if not self._is_importing():
            return real(*arguments, **options)
        is_move = name in ("rename", "replace")
        given = dict(zip(["src", "dst"] if is_move else ["path"], arguments, strict=False)) | options
        path, folder = given.get("src", given.get("path", "")), given.get("src_dir_fd", given.get("dir_fd"))
        before = _inode(path, folder)
        if name == "mkdir" and before in self._deleted:
            return None
        if name not in ("mkdir", "open") and self._is_old(path, folder) and _is_for_user():
            if is_move or before in self._deleted:  # A loop may be waiting for the file to disappear.
                self._refuse("moves" if is_move else "deletes", path)
            return self._skip_deletion(before)
        if is_move and self._is_old(given.get("dst")) and os.path.isfile(path) and _is_for_user():
            self._spared.add(_inode(given["dst"]))  # It has been written under another name, to replace it atomically.
            return os.unlink(path)
        result = real(*arguments, **options)
        if (after := _inode(path, folder)) != before and not is_move:
            self._created.discard(before)  # Another process may get the same inode.
            self._created.update([after] if after else ())
        return result

    def _is_importing(self) -> bool:
        if self._importer is None or self._importer[0] != threading.get_ident():
            return False
        return all(self._module and not is_library(name) for name in being_imported() - self._importer[1])

    def _is_old(self, path: Any, folder: int | None = None) -> bool:
        inode = _inode(path, folder)
        return bool(inode) and self._created.isdisjoint([inode, _inode(os.path.dirname(path) or ".", folder)])

    def _skip_deletion(self, inode: object) -> None:
        if not self._deleted:
            sys.addaudithook(self._check_database)
            notices.warn(
                f"a worker imports {self._module or 'the script'} but skips {self._line()}, which would delete "
                f"files that the script or earlier calls have written, so the next lines see those files: {self.remedy}"
            )
        self._deleted.add(inode)

    def _check_database(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "sqlite3.connect" and self._is_importing() and _inode(arguments[0]) in self._deleted:
            self._refuse("recreates the database", arguments[0])

    def _refuse(self, verb: str, path: Any) -> None:
        self.refusal = f"{self._line()} {verb} {os.fsdecode(path)}, which is in use: {self.remedy}"
        raise SystemExit  # The script may ignore errors with `except Exception`.

    def _line(self) -> str:
        """Return the line that is running in the script, or in the innermost of the user's modules."""
        for frame, line in walk_stack(sys._getframe()):
            name = frame.f_globals.get("__name__", "")
            if name == SPAWNED or (self._module and is_user_module(name, location_of(name))):
                return f"line {line} of {name}" if self._module else f"line {line}"
        return "a line"


def _inode(path: Any, folder: int | None = None) -> tuple[int, int] | None:
    with suppress(OSError, TypeError, ValueError):  # The real function reports these.
        return (found := os.lstat(path, dir_fd=folder)).st_dev, found.st_ino
    return None


def _is_for_user() -> bool:
    modules = (frame.f_globals.get("__name__", "") for frame, _ in walk_stack(sys._getframe()))
    caller = next(name for name in modules if name not in _FILE_MODULES)
    return caller == SPAWNED or not is_library(caller)


def _open_temporary(path: str, flags: int) -> int:
    from tempfile import mkstemp

    descriptor, name = mkstemp(prefix="tasksprint-")
    os.unlink(name)
    return descriptor
