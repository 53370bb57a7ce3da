"""Lists the installed packages. `importlib.metadata` takes a hundred times as long, because it parses their metadata.

The format is in https://packaging.python.org/en/latest/specifications/recording-installed-packages/.
"""

import base64
import hashlib
import os
import re
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

from tasksprint.observer.muting import unobserved

_PLAIN_DIRECTORY = re.compile(r"([^-]+)-([0-9][0-9a-z.]*)\.dist-info")
_MODULE_FILE = re.compile(r"^((?:\w+/)*\w+)\.(?:py|(?:[\w-]+\.)?so),", re.MULTILINE)
_TOP_PACKAGE = re.compile(r"\n(\w+)/__init__\.py,")
_COMMAND_FILE = re.compile(r"\.\./bin/([\w.+-]+),")


class Distribution(NamedTuple):
    """An installed package."""

    version: str
    path: str  # Its `.dist-info` or `.egg-info`.

    def read(self, name: str) -> str:
        """Return the text of one of its metadata files, or "" if there is none."""
        return _text(os.path.join(self.path, name))

    @property
    def metadata(self) -> str:
        return self.read("METADATA") or self.read("PKG-INFO") or _text(self.path)

    @property
    def record(self) -> str:
        """A digest of its list of files, which has their checksums."""
        listed = sorted((path, it) for path, (it, _) in self.files().items() if "-info/" not in path)
        return hashlib.sha256(repr(listed).encode()).hexdigest()

    def files(self) -> dict[str, tuple[str, str]]:
        """Return its files beside its metadata directory, without bytecode. Each has its checksum and size, or ""."""
        rows = (line.rsplit(",", 2) for line in self.read("RECORD").splitlines())
        found = {row[0].strip('"'): (row[1], row[2]) for row in rows if len(row) == 3}
        return {
            path: it for path, it in found.items() if not path.startswith(("..", "/")) and "__pycache__" not in path
        }

    def modules(self) -> set[str]:
        """Return its outermost modules. A namespace such as `google` is shared, so its members count instead."""
        record = self.read("RECORD")
        packages = tuple(f"{top}/" for top in _TOP_PACKAGE.findall(f"\n{record}"))  # They may have thousands of files.
        others = "\n".join(line for line in record.splitlines() if not line.startswith(packages))
        paths = {path.removesuffix("/__init__") for path in _MODULE_FILE.findall(others)} | {it[:-1] for it in packages}
        names = {path.replace("/", ".") for path in paths} or set(self.read("top_level.txt").split())
        names = names or {os.path.basename(self.path).partition("-")[0].removesuffix(".egg")}
        return {name for name in names if name.rpartition(".")[0] not in names}

    def commands(self) -> list[str]:
        return _COMMAND_FILE.findall(self.read("RECORD"))


def bare_metadata(name: str, version: str) -> str:
    return f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"


def public(version: str) -> str:
    """Return a version without the name of its build, such as "+cpu"."""
    return version.partition("+")[0]


def checksum(path: str) -> str:
    """Return the checksum of a file, as a RECORD has it."""
    with open(path, "rb") as file:
        return "sha256=" + base64.urlsafe_b64encode(hashlib.file_digest(file, "sha256").digest()).decode().rstrip("=")


def normalized(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


@unobserved()
def installed(folders: Iterable[str] | None = None) -> dict[str, Distribution]:
    """Return the packages in these directories, by default `sys.path`, by normalized name.

    If there are several of a name, the one counts whose code an import finds.
    """
    found: dict[str, dict[Distribution, None]] = {}
    for folder in sys.path if folders is None else folders:
        with suppress(OSError, TypeError, ValueError):  # `sys.path` may hold anything.
            for entry in sorted(filter(_is_metadata, os.listdir(folder or "."))):
                path = os.path.abspath(os.path.join(folder, entry))
                name, version = plain.groups() if (plain := _PLAIN_DIRECTORY.fullmatch(entry)) else _identity(path)
                if name and version:
                    found.setdefault(normalized(name), {})[Distribution(version, path)] = None
    return {name: _in_effect(list(each)) for name, each in found.items()}


def _is_metadata(entry: str) -> bool:
    """An interrupted pip leaves the directories that it was removing behind, with `~` as their first letter."""
    return entry.endswith((".dist-info", ".egg-info")) and not entry.startswith("~")


def _in_effect(candidates: list[Distribution]) -> Distribution:
    """An upgrade may leave old metadata behind: beside the new, as `pip install --target` does, or without its code."""
    if len({each.version for each in candidates}) == 1:
        return candidates[0]
    folder = os.path.dirname(next(filter(_has_code, candidates), candidates[0]).path)
    beside = [each for each in candidates if os.path.dirname(each.path) == folder]
    if len(beside) == 1:
        return beside[0]
    return max(beside, key=lambda each: (_intact_share(each), os.lstat(each.path).st_mtime_ns))


def _has_code(package: Distribution) -> bool:
    stems = [os.path.join(os.path.dirname(package.path), *name.split(".")) for name in package.modules()]
    paths = [os.path.join(os.path.dirname(package.path), path) for path in package.files() if "-info/" not in path]
    return any(map(os.path.isfile, paths or [stem + end for stem in stems for end in (".py", "/__init__.py")]))


def _intact_share(package: Distribution) -> float:
    """Return the share of its modules that have the recorded checksum."""
    listed = {path: it for path, (it, _) in package.files().items() if it and path.endswith(".py")}
    intact = 0
    for path, recorded in listed.items():
        with suppress(OSError):
            intact += recorded == checksum(os.path.join(os.path.dirname(package.path), path))
    return intact / len(listed) if listed else 1.0


def _identity(path: str) -> list[str]:
    text = Distribution("", path).metadata
    found = (re.search(rf"^{field}: *(\S+)", text, re.MULTILINE) for field in ("Name", "Version"))
    return [each[1] if each else "" for each in found]


def _text(path: str) -> str:
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.read()
    except OSError:
        return ""
