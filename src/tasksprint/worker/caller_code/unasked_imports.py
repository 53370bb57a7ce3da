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

from tasksprint.worker.pickling import notices
from tasksprint.worker.pickling.module_locations import is_user_module, location_of

SHRINKAGE_BYTES = 16  # A file that each import rewrites may vary by this much, as with a time or a process id.
CLOCK_STEP_NS = 20_000_000  # The times of files come from a coarser clock, by which a new one may seem older.


def import_unasked(name: str) -> ModuleType:
    if name in sys.modules or not is_user_module(name, location_of(name)):
        return import_module(name)
    sizes, opened = dict[str, int](), WeakSet[io.IOBase]()
    thread, began_ns = threading.get_ident(), time.time_ns() - CLOCK_STEP_NS

    def observe(real: Any, /, *arguments: Any, **options: Any) -> Any:
        mode = [*arguments[1:], options.get("mode", "r")][0] if real not in deleting else "w"
        if threading.get_ident() != thread or "w" not in str(mode):
            return real(*arguments, **options)
        with suppress(OSError, LookupError, TypeError, ValueError):  # The real function reports these.
            folder = f"/proc/self/fd/{options['dir_fd']}" if options.get("dir_fd") else ""  # As in `shutil.rmtree`.
            found = os.lstat(path := os.path.join(os.path.realpath(folder), os.fsdecode(arguments[0])))
            sizes.setdefault(path, found.st_size if found.st_mtime_ns < began_ns else 0)
        if isinstance(result := real(*arguments, **options), io.IOBase):
            opened.add(result)
        return result

    deleting, places = (os.remove, os.unlink), [(builtins, "open"), (io, "open"), (os, "remove"), (os, "unlink")]
    patches = [(vars(module), key, partial(observe, vars(module)[key])) for module, key in places]
    for namespace, key, patch in patches:
        namespace[key] = patch
    try:
        return import_module(name)
    finally:
        thread = 0  # The module may have kept one of the patches.
        for namespace, key, patch in patches:
            if namespace[key] is patch:
                namespace[key] = patch.args[0]
        for file in list(opened):
            with suppress(OSError, ValueError):  # It may be closed.
                file.flush()
        for path in [path for path, size in sizes.items() if _has_shrunk(path, size)][:1]:
            notices.warn(
                f"a worker has imported {name} for what it registers, and that has removed data from {path}: change "
                "files in a function, and not at the top of a module"
            )


def _has_shrunk(path: str, size: int) -> bool:
    with suppress(OSError):
        return os.lstat(path).st_size < max(size - SHRINKAGE_BYTES, min(size, 1))
    return size > 0
