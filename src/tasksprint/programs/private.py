"""Registries of the paths that hold daemons' keys and users' data, so that every daemon's sandbox hides all of them.

Without them, a client's programs could read the data directory of another daemon on the same machine. A registry is a
directory of symbolic links, each named after a hash of its target, so that several processes can update it at once.

Each TASKSPRINT_HOME has a registry. The daemons of one account may have different homes, or lose access to theirs with
`--run-as`. They find each other through two more in the temporary directory: one of paths, and one of homes.

Those two keep growing, and each hidden path makes a sandbox slower to start. So a daemon also holds a lock for each of
its entries, which tells them from those of the daemons that have stopped.
"""

import contextlib
import fcntl
import hashlib
import os
import struct
from collections.abc import Callable, Iterable, Sequence
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

from tasksprint.programs.temporary_files import account_folder

REGISTRY = "private"  # The name of the directory of a registry of paths.
HOMES = "homes"  # The name of the directory of the registry of homes.
LOCKS = "locks"  # The name of the empty file whose byte ranges stand for the entries of these registries.
_FLOCK = struct.Struct("hhqqi4x")  # See "Open file description locks" in fcntl(2).
# The internal variable with which tests keep their daemons apart. It replaces the temporary directory here.
MEETING_PLACE = "TASKSPRINT_MEETING_PLACE"
DEFAULT_HOME = ".tasksprint"
# Everything that TaskSprint creates in TASKSPRINT_HOME. Add each new entry, so that sandboxes hide it.
HOME_ENTRIES = (
    "applied", "by-host", "client", "clusters", "coordinator", "coordinator-[0-9]*", "hosts", "kubernetes",
    "*link-key.pem*", "login.json*", REGISTRY, "requirements", "running", "secret", "secrets", "sources",
)  # fmt: skip


def own_paths(home: Path, *, prefers_whole: bool) -> list[Path]:
    """Return the paths to hide for TASKSPRINT_HOME, which may be a scratch directory with the user's data.

    If `prefers_whole` is true and the directory holds nothing else, that is the directory itself. This also hides what
    TaskSprint creates there while a program runs.
    """
    try:
        names = os.listdir(home)
    except OSError:
        return [home]
    own = [home / name for name in names if any(fnmatch(name, pattern) for pattern in HOME_ENTRIES)]
    return [home] if prefers_whole and len(own) == len(names) else own


def of_home(home: Path, *, prefers_whole: bool = False) -> list[Path]:
    """Return the paths to hide for a TASKSPRINT_HOME, and for the daemons that have used it."""
    # Legacy: release 0.3 registered the home too.
    registered = [path for path in remembered(home / REGISTRY) if path != home]
    return [*registered, *own_paths(home, prefers_whole=prefers_whole or home.name == DEFAULT_HOME)]


def announce(home: Path, private: Sequence[Path], *, create: bool) -> Path | None:
    """Register a daemon's home and paths for the account's other daemons. Return where, or None if that failed."""
    folder = account_folder(os.environ.get(MEETING_PLACE), create=create)
    if folder is not None:
        remember(folder / HOMES, [home])
        remember(folder / REGISTRY, private)
        with contextlib.suppress(OSError):
            (folder / LOCKS).touch(0o600)
            held = _kept_open(folder / LOCKS, (folder / LOCKS).stat().st_ino)
            for path in home, *private:
                _lock(held, fcntl.F_OFD_SETLK, fcntl.F_RDLCK, _link(folder, path).name)
    return folder


def announced(folder: Path, *, are_running: bool) -> list[Path]:
    """Return the paths to hide for the running or the stopped daemons that `announce` has registered in `folder`."""
    with contextlib.ExitStack() as stack:
        locks = -1  # Without the file, any daemon may be running.
        with contextlib.suppress(OSError):
            locks = stack.enter_context(open(folder / LOCKS, "rb")).fileno()
        paths, homes = (
            remembered(folder / each, lambda name: _is_locked(locks, name) == are_running) for each in (REGISTRY, HOMES)
        )
    return [*paths, *(path for home in homes for path in of_home(home, prefers_whole=not are_running))]


@cache
def _kept_open(path: Path, inode: int) -> int:
    return os.open(path, os.O_RDONLY)


def _is_locked(descriptor: int, name: str) -> bool:
    with contextlib.suppress(OSError, ValueError):
        return _lock(descriptor, fcntl.F_OFD_GETLK, fcntl.F_WRLCK, name) != fcntl.F_UNLCK
    return True


def _lock(descriptor: int, command: int, kind: int, name: str) -> int:
    """Set or test the lock of the link with this name, and return the kind of lock in the kernel's answer."""
    answer = fcntl.fcntl(descriptor, command, _FLOCK.pack(kind, os.SEEK_SET, int(name[:15], 16), 1, 0))
    return int(_FLOCK.unpack(answer)[0])


def remember(places: Path, private: Iterable[Path]) -> None:
    """Add the files and directories `private` to the registry in the directory `places`.

    Errors are ignored. A path that could not be registered is hidden only by the sandbox of the daemon that owns it.
    """
    with contextlib.suppress(OSError):
        places.mkdir(mode=0o700, parents=True, exist_ok=True)
        for path in private:
            with contextlib.suppress(FileExistsError):
                _link(places, path).symlink_to(os.path.abspath(path))


def forget(places: Path, private: Iterable[Path]) -> None:
    """Remove these paths from the registry. `remembered` removes deleted ones too, but only a sandbox calls it."""
    for path in private:
        with contextlib.suppress(OSError):
            _link(places, path).unlink()


def _link(places: Path, path: Path) -> Path:
    return places / hashlib.sha256(os.fsencode(os.path.abspath(path))).hexdigest()[:16]


def remembered(places: Path, is_wanted: Callable[[str], bool] = bool) -> list[Path]:
    """Return the registered paths that still exist, and remove the others. `is_wanted` gets the name of each link."""
    found = []
    with contextlib.suppress(OSError):
        for link in map(places.joinpath, filter(is_wanted, os.listdir(places))):
            with contextlib.suppress(OSError):  # This account may be unable to reach the path, and so are its programs.
                if link.exists():
                    found.append(Path(os.readlink(link)))
                else:
                    link.unlink()
    return found
