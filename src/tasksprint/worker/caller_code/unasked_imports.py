"""Warns if a module that no call has asked for destroys a file when a worker imports it.

A worker imports such a module for a callback or a class that it has registered elsewhere, whereas the worker of a
process pool may never do so. The import is only observed. Sparing its files, as `spared_files` does for the script,
would break modules that lock them, write at positions or clean up after themselves.
"""

from __future__ import annotations

import builtins
import io
import os
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from importlib import import_module
from types import ModuleType
from typing import Any
from weakref import WeakSet

from tasksprint.limits import CLOCK_STEP_S
from tasksprint.worker.pickling import notices
from tasksprint.worker.pickling.module_locations import is_user_module, location_of

SHRINKAGE_BYTES = 16  # A file that each import rewrites may vary by this much, as with a time or a process id.


def import_unasked(name: str) -> ModuleType:
    """Import a module. If it is one of the user's, warn of the first file that its import deletes or shortens."""
    if name in sys.modules or not is_user_module(name, location_of(name)):
        return import_module(name)
    files = _ObservedFiles()
    patches = [(vars(it), "open", partial(files.open, it.open)) for it in (builtins, io)]
    patches += [(vars(os), key, partial(files.destroy, vars(os)[key])) for key in ("remove", "unlink")]
    for namespace, key, patch in patches:
        namespace[key] = patch
    try:
        return import_module(name)
    finally:
        for namespace, key, patch in patches:
            if namespace[key] is patch:  # Otherwise the module has installed a patch of its own, which must stay.
                namespace[key] = patch.args[0]
        if shrunk := files.finish():
            notices.warn(
                f"a worker has imported {name} for what it registers, and that has removed data from {shrunk[0]}: "
                "change files in a function, and not at the top of a module"
            )


class _ObservedFiles:
    """The files that this thread overwrites or deletes, with the sizes that they had before."""

    def __init__(self) -> None:
        self._thread, self._began_s = threading.get_ident(), time.time() - CLOCK_STEP_S
        self._sizes: dict[str, int] = {}
        self._opened = WeakSet[io.IOBase]()  # A strong reference would delay the write of `open(...).write(...)`.

    def open(self, real: Any, /, *arguments: Any, **options: Any) -> Any:
        mode = arguments[1] if len(arguments) > 1 else options.get("mode", "r")
        return self.destroy(real, *arguments, **options) if "w" in str(mode) else real(*arguments, **options)

    def destroy(self, real: Any, /, *arguments: Any, **options: Any) -> Any:
        """Call a function that empties or deletes the file in its first argument."""
        if threading.get_ident() != self._thread:
            return real(*arguments, **options)
        with suppress(OSError, LookupError, TypeError, ValueError):  # The real function reports these.
            folder = f"/proc/self/fd/{options['dir_fd']}" if options.get("dir_fd") else ""  # As in `shutil.rmtree`.
            found = os.lstat(path := os.path.join(os.path.realpath(folder), os.fsdecode(arguments[0])))
            # A newer file may be a temporary one that the import has written itself.
            self._sizes.setdefault(path, found.st_size if found.st_mtime < self._began_s else 0)
        if isinstance(result := real(*arguments, **options), io.IOBase):
            self._opened.add(result)
        return result

    def finish(self) -> list[str]:
        """Stop observing, and return the files that have lost data."""
        self._thread = 0  # The module may have kept one of the patches.
        for file in list(self._opened):
            with suppress(OSError, ValueError):  # It may be closed.
                file.flush()
        return [path for path, size in self._sizes.items() if _has_shrunk(path, size)]


def _has_shrunk(path: str, size: int) -> bool:
    """Return whether a file that had data is gone, empty, or shorter by more than SHRINKAGE_BYTES."""
    with suppress(OSError):
        return os.lstat(path).st_size < max(size - SHRINKAGE_BYTES, min(size, 1))
    return size > 0
