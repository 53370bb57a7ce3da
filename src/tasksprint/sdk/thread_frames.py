"""A safe form of `sys._current_frames`."""

from __future__ import annotations

import gc
import sys
from types import FrameType


def current_frames() -> dict[int, FrameType]:
    """Return the innermost frame of each thread.

    Python 3.11 can deadlock if a collection starts meanwhile: https://github.com/python/cpython/issues/106883.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        return sys._current_frames()
    finally:
        if was_enabled:
            gc.enable()
