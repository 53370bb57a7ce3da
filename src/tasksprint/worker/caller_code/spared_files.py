"""Keeps an import of the script from truncating the files that the script has opened with `open(path, "w")`.

The script has written to those files already, and may have written more since. What the import writes therefore goes
to a temporary file. If such a file is still open afterwards, further writes are appended to the real one.
"""

from __future__ import annotations

import builtins
import io
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from tasksprint.sdk.import_hook import being_imported


@contextmanager
def sparing_files(appending: list[Any]) -> Iterator[None]:
    """Spare the existing files in the block, and add the file objects that stay open to `appending`."""
    real_open, opened, is_active, outer = io.open, [], True, being_imported()

    def sparing_open(file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
        # A module opens its files in each process, whether or not the script is imported.
        is_spared = is_active and "w" in mode and isinstance(file, str | bytes | os.PathLike) and os.path.isfile(file)
        if not is_spared or options.get("opener") or being_imported() != outer:
            return real_open(file, mode, *arguments, **options)
        options["opener"] = _open_temporary
        opened.append((made := real_open(file, mode, *arguments, **options), os.path.abspath(file)))
        return made

    builtins.open = io.open = sparing_open
    try:
        yield
    finally:
        builtins.open, io.open, is_active = real_open, real_open, False
        for made, path in opened:
            with suppress(OSError, ValueError):  # The file may be closed.
                made.flush()
                with real_open(path, "a+b" if made.readable() else "ab") as real:
                    os.dup2(real.fileno(), made.fileno(), inheritable=False)
                appending.append(made)


def _open_temporary(path: str, flags: int) -> int:
    from tempfile import mkstemp

    descriptor, name = mkstemp(prefix="tasksprint-")
    os.unlink(name)
    return descriptor
