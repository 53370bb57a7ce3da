"""A SQLite database in WAL mode has its latest rows in a second file, without which a reader silently gets old ones.

That *log* lies beside the real file, and not beside a link to it. See https://sqlite.org/fileformat2.html.
"""

import os
from contextlib import suppress

from tasksprint.trees.open_files import OpenFiles

LOG = "-wal"
_MAGIC, _VERSION_AT, _WAL_VERSION, _PAGE_MIN_BYTES = b"SQLite format 3\0", 19, 2, 512


def may_have_log(path: str, about: os.stat_result) -> bool:
    if about.st_size and not about.st_size % _PAGE_MIN_BYTES:
        with suppress(OSError), OpenFiles().opened(path, about) as descriptor:
            header = os.pread(descriptor, _VERSION_AT + 1, 0)
            return header.startswith(_MAGIC) and header[-1] == _WAL_VERSION
    return False
