"""Reads the permissions of files, for tests of outputs."""

import os
from contextlib import contextmanager


def modes(*paths):
    """Return the permissions in octal, separated by spaces."""
    return " ".join(f"{os.stat(each).st_mode & 0o7777:o}" for each in paths)


@contextmanager
def umask(mask):
    before = os.umask(mask)
    try:
        yield
    finally:
        os.umask(before)
