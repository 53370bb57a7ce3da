"""Keeps an import in a worker from destroying the files that the script or earlier calls have written.

The import raises if it deletes or moves an existing file, or deletes from a table of SQLite. What it writes over an
existing file goes to a temporary one, and it raises unless that ends up with the same contents. If it leaves such a
file open, a call that writes there raises.

This covers Python code, and `rm`, `mv`, `truncate` and `>` in a command. A library's own import, deletions and hidden
files are its own business. The functions are replaced for the time of the import, because an audit hook cannot be
removed, and makes code such as `copy.deepcopy` twice as slow.
"""

import builtins
import filecmp
import glob
import io
import os
import shlex
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from traceback import walk_stack
from types import FrameType
from typing import Any, NamedTuple, NoReturn

from tasksprint.basics import refusals
from tasksprint.mirror.reading.resolved_paths import is_user_scope
from tasksprint.sdk.import_hook import ImportHook

_GO_BETWEENS = ("genericpath", "logging", "os", "pathlib", "shutil", "subprocess", "tasksprint")
_DESTROYING_WORDS = ("rm", "mv", "truncate", ">", ">|", "&>")
# A virtual table, which has no root page, manages the tables whose names start with its own.
_TABLES = """SELECT name FROM sqlite_master AS t WHERE type = 'table' AND name NOT GLOB 'sqlite_*' AND NOT EXISTS
    (SELECT 1 FROM sqlite_master WHERE type = 'table' AND rootpage = 0 AND t.name GLOB name || '_*')"""


class _Diverted(NamedTuple):
    file: Any  # The file object that the import has got.
    temporary: Any
    reason: str


class ProtectedFiles:
    def __init__(self, *, has_calls: bool = True) -> None:
        """Without `has_calls`, nothing runs `check`, so an import must not leave a diverted file open."""
        self._has_calls = has_calls
        self._thread, self._refusal = 0, ""
        self._created: set[object] = set()  # The inodes that imports have created.
        self._diverted: dict[str, _Diverted] = {}  # By path.
        self._left_open: list[tuple[_Diverted, int]] = []  # Each with its size after the import.
        self._tables: dict[str, set[str]] = {}  # Those that each database had before the import.
        self._patches = ExitStack()

    @contextmanager
    def protecting(self) -> Iterator[None]:
        """Protect the files while this thread makes an import in the block. Raises RuntimeError."""
        if self._thread:
            yield
            return
        self._thread, self._refusal = threading.get_ident(), ""
        try:
            with self._patches:
                self._install()
                yield
        except BaseException:
            if not self._refusal:
                raise
        finally:
            self._thread, diverted, self._diverted = 0, self._diverted, {}
            self._created, self._tables = set(), {}
        for path, each in diverted.items():
            self._refusal = self._refusal or self._judge(path, each)
        if self._refusal:  # The module may have caught the error, or turned it into another.
            raise refusals.refusal(self._refusal)

    def check(self) -> None:
        """Raise RuntimeError if a call has written to a file that an import has left open."""
        for at, (each, size) in enumerate(self._left_open):
            if (now := _size(each)) != size:
                self._left_open[at] = each, now
                raise refusals.refusal(f"a call has written to a file that the worker has not opened: {each.reason}")

    def _judge(self, path: str, diverted: _Diverted) -> str:
        is_dropped = sys.getrefcount(diverted.file) <= 2  # As after `open(path, "w").write(text)`.
        if not (diverted.file.closed or is_dropped or self._has_calls):
            return diverted.reason
        if diverted.file.closed or is_dropped:
            with diverted.temporary as written, open(path, "rb") as file:
                diverted.file.close()
                written.seek(0)
                return "" if file.read(_size(diverted) + 1) == written.read() else diverted.reason
        self._left_open.append((diverted, _size(diverted)))
        logging = sys.modules.get("logging")
        for logger in [logging.root, *logging.root.manager.loggerDict.values()] if logging else ():
            for each in [it for it in getattr(logger, "handlers", ()) if vars(it).get("stream") is diverted.file]:
                logger.removeHandler(each)  # The script's own handler gets the records instead.
        return ""

    # --- The replaced functions ---

    def _install(self) -> None:
        self._patch(builtins, "open", self._open)
        self._patch(io, "open", self._open)
        self._patch(os, "open", self._open_descriptor)
        self._patch(os, "mkdir", self._create)
        self._patch(os, "system", self._start)
        self._patch(os, "popen", self._start)
        self._patch(subprocess, "run", self._start)
        self._patch(subprocess, "call", self._start)
        for name in ("remove", "truncate", "unlink"):
            self._patch(os, name, self._delete)
        for name in ("rename", "replace"):
            self._patch(os, name, self._move)
        if "sqlite3" in sys.modules:
            self._patch(sys.modules["sqlite3"], "connect", self._connect)
            self._patch(sys.modules["sqlite3.dbapi2"], "connect", self._connect)
        else:
            (hook := ImportHook(self._importing_sqlite, {"sqlite3.dbapi2", "sqlite3"}.__contains__)).install()
            self._patches.callback(sys.meta_path.remove, hook)

    @contextmanager
    def _importing_sqlite(self, name: str) -> Iterator[None]:
        yield
        self._patch(sys.modules[name], "connect", self._connect)

    def _patch(self, module: Any, name: str, protected: Callable[..., Any]) -> None:
        def call(real: Any, /, *arguments: Any, **options: Any) -> Any:
            is_protected = threading.get_ident() == self._thread and _importer() is not None
            return protected(real, *arguments, **options) if is_protected else real(*arguments, **options)

        def restore() -> None:
            if getattr(module, name) is patch:  # Otherwise the import has installed a patch of its own.
                setattr(module, name, patch.args[0])

        setattr(module, name, patch := partial(call, getattr(module, name)))
        self._patches.callback(restore)

    def _open(self, real: Any, /, file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
        if "w" not in mode or options.get("opener") or not self._is_users_file(file):
            return self._create(real, file, mode, *arguments, **options)
        from tempfile import TemporaryFile

        reason, temporary = _reason("empty", file), TemporaryFile(buffering=0)
        made = real(file, mode, *arguments, **options | {"opener": lambda _, flags: os.dup(temporary.fileno())})
        self._diverted[os.path.abspath(os.fsdecode(file))] = _Diverted(made, temporary, reason)
        return made

    def _open_descriptor(self, real: Any, /, path: Any, flags: int, *arguments: Any, **options: Any) -> Any:
        if flags & os.O_TRUNC and not options.get("dir_fd") and self._is_users_file(path) and os.path.getsize(path):
            self._refuse("empty", path)
        return self._create(real, path, flags, *arguments, **options)

    def _create(self, real: Any, /, path: Any, *arguments: Any, **options: Any) -> Any:
        is_new = _inode(path, options.get("dir_fd")) is None
        made = real(path, *arguments, **options)
        self._created.update(filter(None, [is_new and _inode(path, options.get("dir_fd"))]))
        return made

    def _delete(self, real: Any, /, path: Any, *arguments: Any, **options: Any) -> Any:
        if self._is_old(path, options.get("dir_fd")) and _is_called_by_user():
            self._refuse("empty" if arguments else "delete", path)
        return real(path, *arguments, **options)

    def _move(self, real: Any, /, src: Any, dst: Any, **options: Any) -> Any:
        if _is_called_by_user():
            if self._is_old(src, options.get("src_dir_fd")):
                self._refuse("move", src)
            if self._is_old(dst) and os.path.isfile(dst) and not filecmp.cmp(src, dst, shallow=False):
                self._refuse("replace", dst)
        return real(src, dst, **options)

    def _start(self, real: Any, /, *arguments: Any, **options: Any) -> Any:
        line = arguments[0] if arguments else options.get("args", options.get("command", ""))
        is_destroying, words = False, list[str]()
        with suppress(TypeError, ValueError):  # The real function reports these.
            words = list(map(os.fsdecode, line)) if isinstance(line, list | tuple) else _words(os.fsdecode(line))
        for word in words if _is_called_by_user() else ():
            is_destroying = word in _DESTROYING_WORDS or (is_destroying and word not in (";", "&&", "||", "|"))
            for path in glob.glob(os.path.join(options.get("cwd") or "", word)) if is_destroying else ():
                if self._is_old(path) and (os.path.isfile(path) or os.path.isdir(path)):
                    self._refuse("delete or empty", path)
        return real(*arguments, **options)

    def _connect(self, real: Any, /, *arguments: Any, **options: Any) -> Any:
        connection, sqlite3 = real(*arguments, **options), sys.modules["_sqlite3"]

        def authorize(action: int, table: Any, _: Any, database: Any, trigger: Any) -> Any:
            is_deletion = (action, database, trigger) == (sqlite3.SQLITE_DELETE, "main", None)  # So is DROP TABLE.
            if is_deletion and threading.get_ident() == self._thread and table in self._tables.get(file, ()):
                self._refuse("delete from the table", table)
            return sqlite3.SQLITE_OK

        with suppress(sqlite3.Error):  # The import gets the same error when it uses the connection.
            (_, _, file), *_ = sqlite3.Cursor(connection).execute("PRAGMA database_list")
            if file and file not in self._tables:
                with closing(sqlite3.connect(file)) as other:  # A read could leave a lock on the import's connection.
                    self._tables[file] = {name for (name,) in other.execute(_TABLES)}
            if file:
                connection.set_authorizer(authorize)
        return connection

    def _is_users_file(self, path: Any) -> bool:
        if isinstance(path, int) or not self._is_old(path) or not os.path.isfile(path):
            return False
        parts = Path(os.path.relpath(os.fsdecode(path))).parts
        return _is_called_by_user() or not any(each.startswith(".") and each != ".." for each in parts)

    def _is_old(self, path: Any, folder: int | None = None) -> bool:
        inode = _inode(path, folder)
        return bool(inode) and self._created.isdisjoint([inode, _inode(os.path.dirname(path) or ".", folder)])

    def _refuse(self, verb: str, path: Any) -> NoReturn:
        self._refusal = self._refusal or _reason(verb, path)
        raise refusals.refusal(self._refusal)


def _reason(verb: str, path: Any) -> str:
    frame = _importer()
    assert frame is not None
    return (
        f"line {frame.f_lineno} of {os.path.basename(frame.f_code.co_filename)} would {verb} {os.fsdecode(path)!r} in "
        "each worker that imports it, and so destroy what the script or calls have written: do that in a function, or "
        'under `if __name__ == "__main__":`'
    )


def _frames() -> Iterator[FrameType]:
    return (frame for frame, _ in walk_stack(sys._getframe(1)))


def _importer() -> FrameType | None:
    """Return the top level of the module that is being imported, unless that is a library."""
    for frame in _frames():
        if frame.f_globals.get("__name__", "").startswith(("importlib.", "_frozen_importlib")):
            return None
        if frame.f_code.co_name == "<module>" and not frame.f_code.co_filename.startswith("<"):
            return frame if is_user_scope(frame.f_globals) else None
    return None


def _is_called_by_user() -> bool:
    scopes = (frame.f_globals for frame in _frames())
    return is_user_scope(next(it for it in scopes if str(it.get("__name__")).partition(".")[0] not in _GO_BETWEENS))


def _words(line: str) -> list[str]:
    words = shlex.shlex(line, posix=True, punctuation_chars=True)
    words.whitespace_split = True
    return list(words)


def _inode(path: Any, folder: int | None = None) -> tuple[int, int] | None:
    with suppress(OSError, TypeError, ValueError):  # The real function reports these.
        return (found := os.lstat(path, dir_fd=folder)).st_dev, found.st_ino
    return None


def _size(diverted: _Diverted) -> int:
    with suppress(ValueError):  # It may be closed.
        diverted.file.flush()
    return os.fstat(diverted.temporary.fileno()).st_size
