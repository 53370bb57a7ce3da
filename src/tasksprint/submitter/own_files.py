"""TaskSprint's own files on the submitting machine, which are never sent with a directory that contains them."""

import os
import re
import tempfile
from collections.abc import Callable
from pathlib import Path

from tasksprint.basics.home import home
from tasksprint.programs import private

# The names that TaskSprint gives to entries of the temporary directory: with a user's id, from `tempfile`, or random.
_TEMPORARY_NAME = r"tasksprint-(\d+|([^/]*-)?[a-z0-9_]{8}|[0-9a-f]{16})"


def own_files(*others: Path) -> Callable[[str], bool]:
    """Return the test for keys, daemons' data, temporary files, and these further paths, but not their entries."""
    temporary = os.path.realpath(tempfile.gettempdir())
    paths = [*private.of_home(home(), prefers_whole=True), Path(temporary), *others]
    own = {*map(os.path.abspath, paths), *map(os.path.realpath, paths)}
    has_our_name = re.compile(re.escape(os.path.join(temporary, "")) + _TEMPORARY_NAME).fullmatch
    return lambda path: path in own or (has_our_name(path) is not None and _is_private(path))


def _is_private(path: str) -> bool:
    """All of TaskSprint's temporary files are private, unlike a user's `tasksprint-examples`."""
    try:
        return not os.lstat(path).st_mode & 0o077
    except OSError:
        return True
