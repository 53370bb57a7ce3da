"""Gives a worker the time zone of its script, even if its machine has other zone files or none.

The C library takes the zone from `TZ`, which is a file in `TZDIR`, a path or a rule such as "JST-9", and otherwise from
/etc/localtime. It falls back to UTC without an error. See tzset(3).
"""

import os
import sys
import time
import zlib
from contextlib import suppress
from pathlib import Path

from tasksprint.basics.atomic_files import replacing

LOCAL_FILE, ZONES = "/etc/localtime", "/usr/share/zoneinfo"
FILE_BYTES = 256 << 10  # No zone file is nearly as large.
# The value of `TZ` or None, the zone's name such as "Europe/Berlin" or "", and the contents of its file or `b""`.
Zone = tuple[str | None, str, bytes]


def describe(variable: str | None) -> Zone:
    """Return the zone that this value of `TZ` selects on this machine."""
    path = _file_of(variable)
    _, is_named, name = (os.readlink(path) if os.path.islink(path) else path).rpartition("zoneinfo/")
    if variable and not os.path.isabs(key := variable.removeprefix(":")):
        is_named, name = key, key
    return variable, name if is_named else "", _contents(path)


def apply(zone: Zone, folder: str) -> None:
    """Use the zone in this process and its children. Its file is stored in `folder` if the machine lacks it."""
    variable, name, data = zone
    if not data:
        chosen: str | None = "UTC0" if variable is None else variable
    else:
        matching = (each for each in (variable, name) if each != "" and _contents(_file_of(each)) == data)
        chosen = next(matching, "")
        if chosen == "":
            chosen = _install(name, data, Path(folder, f"zoneinfo-{zlib.crc32(name.encode() + data):08x}"))
    if chosen is None:
        os.environ.pop("TZ", None)
    else:
        os.environ["TZ"] = chosen
    time.tzset()


def apply_in_job(zone: Zone) -> None:
    """Like `apply`, for the programs of a MapReduce job."""
    if "tasksprint.executor.opening" not in sys.modules:  # The script loads the job's file too, to check it.
        apply(zone, os.getcwd())


def _install(name: str, data: bytes, folder: Path) -> str:
    """Store a zone's file, and return the value of `TZ` that selects it.

    A name is better than a path, because Java and ICU have their own data and understand only names. Only glibc reads
    `TZDIR`. The machine's other zones are linked into the new directory, so that a call can still select them.
    """
    parts = Path(name).parts if name and ".." not in name and _has_glibc() else ()
    path = folder.joinpath(*parts or ["localtime"])
    path.parent.mkdir(parents=True, exist_ok=True)
    with replacing(path, durable=False) as new:
        new.write_bytes(data)
    if not parts:
        return str(path)
    for depth, own in enumerate(parts):
        for other in Path(_directory(), *parts[:depth]).glob("*"):
            with suppress(FileExistsError):  # Another worker may have made it.
                if other.name != own:
                    folder.joinpath(*parts[:depth], other.name).symlink_to(other)
    os.environ["TZDIR"] = str(folder)
    return name


def _has_glibc() -> bool:
    with suppress(ValueError, OSError):
        return bool(os.confstr("CS_GNU_LIBC_VERSION"))
    return False


def _directory() -> str:
    return os.environ.get("TZDIR") or ZONES


def _file_of(variable: str | None) -> str:
    return LOCAL_FILE if variable is None else os.path.join(_directory(), variable.removeprefix(":"))


def _contents(path: str) -> bytes:
    with suppress(OSError), open(path, "rb") as file:
        return data if (data := file.read(FILE_BYTES)).startswith(b"TZif") else b""
    return b""
