"""Decides what a guest's program sees of the machine's files. A guest must not act as the daemon's account.

- It has its own home directory and temporary directories, under the usual paths. They are empty at first, and are kept
  for the guest's later programs.
- Python and its packages stay readable, even inside those, but cannot be changed.
- Neither can the system's directories and those of PATH, since the account runs the programs in them.

The guest controls what is in its directories, so this module follows no link in them.
"""

import contextlib
import json
import os
import pwd
import site
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit

from tasksprint.basics.home import user_home
from tasksprint.basics.names import user_folder_name
from tasksprint.limits import RAM_DISK
from tasksprint.programs.temporary_files import account_folder
from tasksprint.sdk.inheritance import OWNER
from tasksprint.worker.packages import distributions

GUESTS = "guests"  # The directory of the guests' homes, in a daemon's data directory.
SYSTEM = ("/bin", "/boot", "/etc", "/lib", "/lib64", "/opt", "/run", "/sbin", "/sys", "/usr", "/var")
_OF_PREFIX = ("bin", "include", "lib", "lib64", "pyvenv.cfg")  # These stand for a Python that is the home itself.
_BESIDE_PYTHON = (".local/share", ".local/state")  # These are private, even if `~/.local` is a Python's prefix.
_BESIDE_PROJECT = (".env*", ".git")


class GuestFiles(NamedTuple):
    own: Mapping[Path, Path] = {}  # The directories that are replaced, each with the guest's own.
    readable: Iterable[Path] = ()
    protected: Iterable[Path] = ()  # These are read-only if they are visible.
    hidden: Iterable[Path] = ()

    def prepare(self, paths: Iterable[Path]) -> None:
        """Make these paths, and the readable ones, lead to the same places for the guest as on the machine."""
        for path in filter(os.path.exists, [*self.own, *self.readable, *paths]):
            for each in (*_links_to(path), Path(os.path.realpath(path))):
                if place := next((it for it in each.parents if it in self.own), None):
                    with contextlib.suppress(OSError):  # The guest has put something in the way of its own programs.
                        _restore(
                            self.own[place], each.relative_to(place), each.readlink() if each.is_symlink() else None
                        )


def guest_files(store: Path, environment: Mapping[str, str], needed: Iterable[Path]) -> GuestFiles:
    """Create the directories of the job's user, unless they exist. Raises OSError.

    `store` is the daemon's data directory. `needed` has further paths that must be readable.
    """
    homes, own = _homes(), {}
    for place in filter(os.path.isdir, [*homes, "/var/tmp", "/tmp", tempfile.gettempdir(), RAM_DISK]):
        # Temporary files stay in their file system, whose size and cleanup the administrator has chosen.
        is_temporary = place not in (*homes, "/var/tmp")
        parent = account_folder(RAM_DISK if place == RAM_DISK else None, create=True) if is_temporary else None
        (top := (parent or store) / GUESTS).mkdir(mode=0o700, exist_ok=True)
        real = os.path.realpath(place)
        own[Path(real)] = top / user_folder_name(environment[OWNER]) / quote(real, safe="")
        own[Path(real)].mkdir(parents=True, exist_ok=True)
    prefixes = [Path(each) for each in (sys.prefix, sys.exec_prefix, sys.base_prefix, sys.base_exec_prefix)]
    code = _code(environment)
    readable = [*prefixes, *(each / name for each in prefixes for name in _OF_PREFIX), Path(sys.executable), *code]
    readable += [*_entries(environment, "LD_LIBRARY_PATH"), *needed]
    hidden = [Path(home, name) for home in homes for name in _BESIDE_PYTHON]
    hidden += (found for folder in code for pattern in _BESIDE_PROJECT for found in folder.glob(pattern))
    protected = [*map(Path, SYSTEM), *_entries(environment, "PATH")]
    return GuestFiles(
        own,
        [each for each in readable if os.path.exists(each) and each != each.parent],
        [each for each in protected if os.access(each, os.W_OK) and each != each.parent],
        [each for each in hidden if each not in readable],
    )


def _homes() -> list[str]:
    """Return HOME and the account's home. That of a system account may be a directory such as `/` or `/bin`."""
    found = [str(user_home())]
    with contextlib.suppress(KeyError):
        found.append(pwd.getpwuid(os.geteuid()).pw_dir)
    existing = (each for each in found if os.path.isdir(each) and os.path.realpath(each) != "/")
    return [each for each in existing if os.stat(each).st_uid == os.geteuid() or os.access(each, os.W_OK)]


def _code(environment: Mapping[str, str]) -> list[Path]:
    """Return the places from which a program of this Python imports."""
    # The first entry is the daemon's working directory. Its PYTHONPATH counts only if programs get it.
    found = {Path(each).absolute() for each in sys.path[0 if sys.flags.safe_path else 1 :] if each}
    found -= set(_entries(os.environ, "PYTHONPATH"))
    found |= {Path(__file__).parents[1], *_entries(environment, "PYTHONPATH")}
    if site.ENABLE_USER_SITE and os.path.isdir(site.getusersitepackages()):
        found |= {Path(site.getusersitepackages()), Path(site.getuserbase(), "bin")}
    for name, finder in list(sys.modules.items()):
        if name.startswith("__editable__"):  # With such a finder, setuptools maps each module to its source.
            found |= {Path(each + end) for each in getattr(finder, "MAPPING", {}).values() for end in ("", ".py")}
    sources = [each for each in found if not each.is_relative_to(sys.prefix)]
    return [*found, *(it for it in _editable_projects() if not any(each.is_relative_to(it) for each in sources))]


def _editable_projects() -> Iterator[Path]:
    for package in distributions.installed().values():
        with contextlib.suppress(ValueError, LookupError, TypeError):
            if (origin := json.loads(package.read("direct_url.json")))["dir_info"]["editable"]:
                yield Path(unquote(urlsplit(origin["url"]).path))


def _entries(environment: Mapping[str, str], name: str) -> list[Path]:
    return [Path(each) for each in environment.get(name, "").split(os.pathsep) if os.path.isabs(each)]


def _links_to(path: Path) -> Iterator[Path]:
    """Yield the symbolic links through which an existing path leads."""
    for each in (path, *path.parents):
        if each.is_symlink():
            yield (link := Path(os.path.realpath(each.parent), each.name))
            yield from _links_to(link.parent / link.readlink())


def _restore(top: Path, path: Path, target: Path | None) -> None:
    """Make `path` below `top` a link to `target`, or else no link, since bubblewrap would follow that out of `top`."""
    with contextlib.ExitStack() as opened:
        folder = None
        for name, below in zip((str(top), *path.parts), path.parts, strict=False):
            with contextlib.suppress(FileExistsError):
                os.mkdir(name, 0o700, dir_fd=folder)
            opened.callback(os.close, folder := os.open(name, os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=folder))
            with contextlib.suppress(OSError):  # It is not a link.
                if Path(os.readlink(below, dir_fd=folder)) != target:
                    os.unlink(below, dir_fd=folder)
        if target is not None:
            os.symlink(target, path.name, dir_fd=folder)
