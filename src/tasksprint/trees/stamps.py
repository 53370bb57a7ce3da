"""Tells from a file's attributes that it has not changed."""

import os
import time

Stamp = tuple[int, int, int, int]


def stamp_of(about: os.stat_result) -> Stamp:
    return about.st_ino, about.st_size, about.st_mtime_ns, about.st_ctime_ns


def is_settled(about: os.stat_result) -> bool:
    """Return whether another write would change the file's times, which advance in steps of up to two seconds."""
    step_ns = 20_000_000 if about.st_ctime_ns % 1_000_000_000 else 2_000_000_000
    return time.time_ns() - about.st_ctime_ns > step_ns
