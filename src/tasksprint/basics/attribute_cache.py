"""A network file system answers `stat` from a cache, which lags up to a minute behind the writes of other machines.

`open` asks the server, but closing the file again would release the process's locks on it. See "Data and metadata
coherence" in https://man7.org/linux/man-pages/man5/nfs.5.html, and AT_STATX_FORCE_SYNC in statx(2).
"""

import os
import sys
from collections.abc import Callable
from functools import cache

_AT_FDCWD, _FORCE_SYNC, _BASIC_STATS, _STATX_BYTES = -100, 0x2000, 0x7FF, 256


def refresh(path: str | bytes) -> None:
    """Make `stat` tell the truth about a file, or about which entries a directory has. Links are followed."""
    _refresher()(os.fsencode(path))


@cache
def _refresher() -> Callable[[bytes], object]:
    import ctypes

    if sys.platform != "linux" or (statx := getattr(ctypes.CDLL(None), "statx", None)) is None:
        return len
    ignored = ctypes.create_string_buffer(_STATX_BYTES)
    return lambda path: statx(_AT_FDCWD, path, _FORCE_SYNC, _BASIC_STATS, ignored)
