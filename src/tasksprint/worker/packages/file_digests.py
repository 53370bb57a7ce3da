"""Identifies the code of an installed package by its files, because a name and a version do not.

Reading all files of a large environment would take seconds. A package's RECORD has their checksums, and installers
write it last. So a file is read only if it is newer than the RECORD, or has another size than is listed there.
"""

import hashlib
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from tasksprint.worker.packages.distributions import Distribution, checksum

# These depend on how a package was installed, or are shipped by many packages, which overwrite each other's.
_INCIDENTAL = re.compile(
    r"(bin|etc|include|man|share|docs?|examples?|tests?|[^/]+\.dist-info)/"
    r"|(AUTHORS|CHANGE|COPYING|LICEN[CS]E|NOTICE|README|[^/]+-nspkg\.pth)[^/]*$"
)


class Survey(NamedTuple):
    digest: str  # It is the same wherever and however the files were installed.
    edited: set[str]  # The files that have been changed since then.


def is_pure(package: Distribution) -> bool:
    """Return whether a package lists its files, and has the same ones on every platform."""
    tags = re.findall(r"(?m)^Tag: *(\S+)", package.read("WHEEL"))
    return bool(tags) and all(tag.endswith("-any") for tag in tags) and os.path.exists(f"{package.path}/RECORD")


def survey(package: Distribution, suffix: str = "") -> Survey:
    """Examine the files of a package whose names end with `suffix`.

    Extension modules do not count, so a pure package equals an edition of it that has compiled accelerators.
    """
    root, ignored = os.path.dirname(package.path), () if is_pure(package) else (".so",)
    lines, edited, installed_ns = [], set(), 0
    with suppress(OSError):
        installed_ns = os.stat(f"{package.path}/RECORD").st_mtime_ns
    for path, (listed, size) in package.files().items():
        if not path.endswith(suffix) or path.endswith(ignored) or _INCIDENTAL.match(path):
            continue
        try:
            status, is_listed = os.stat(file := f"{root}/{path}"), listed.startswith("sha256=")
            is_intact = is_listed and status.st_mtime_ns <= installed_ns and str(status.st_size) == size
            actual = listed if is_intact else checksum(file)
        except OSError:
            continue
        lines.append(f"{path} {actual}")
        if is_listed and actual != listed:
            edited.add(path)
    return Survey(hashlib.sha256("\n".join(sorted(lines)).encode()).hexdigest()[:32], edited)


def of_script(packages: Mapping[str, Distribution]) -> tuple[dict[str, str], list[str]]:
    """Return the digests of the packages that can be compared by their files, and those that the user has edited.

    The builds of a compiled package differ, so it is compared only if one of its modules has been edited.
    """
    found, edited = {}, []
    for name, package in packages.items():
        is_portable = is_pure(package)
        # conda and the distributions of Linux change files after they have been listed.
        if is_portable or package.read("INSTALLER").strip() in ("pip", "uv"):
            surveyed = survey(package, "" if is_portable else ".py")
            # Two packages may have the same file, as the editions of OpenCV do.
            others = (each.files() for each in packages.values() if each is not package)
            if surveyed.edited and surveyed.edited.difference(*others):
                edited.append(name)
            if is_portable or name in edited:
                found[name] = (surveyed if is_portable else survey(package)).digest
    return found, edited
