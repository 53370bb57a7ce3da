"""Deterministic packing of a job's program files, and validated unpacking.

The format is a magic number followed by the MessagePack of [(name, executable, content), ...], sorted by name. Names
are normalized relative paths with `/` as the separator. Symbolic links, owners and timestamps are not stored. Unpacking
treats its input as untrusted: anyone who has the cluster secret can send it, and it must not be able to write outside
the target directory.
"""

import hashlib
import itertools
import os
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

from tasksprint.basics.credential_places import is_credential_place
from tasksprint.limits import PROGRAM_BYTES
from tasksprint.storage.errors import StorageError

FILES_MAX = 10_000
NAME_BYTES = 1_024
SKIPPED = frozenset({"__pycache__", ".mypy_cache", ".ruff_cache", ".pytest_cache", ".venv"})

_MAGIC = b"TSprogr1"


class ProgramError(StorageError):
    """Program files cannot be packed or unpacked."""


class PackedFile(msgspec.Struct, array_like=True, frozen=True):
    name: str
    executable: bool
    content: bytes


_decode = msgspec.msgpack.Decoder(list[PackedFile]).decode
_encode = msgspec.msgpack.Encoder().encode


def pack_program(folder: Path, names: Iterable[str] | None = None) -> bytes:
    """Pack the files and directories `names` from `folder`, or all of it if `names` is None. "." names all of it too.

    Caches (SKIPPED) and the usual places of credentials are left out, unless they are among `names`.
    """
    try:
        found = sorted(set(_walk(folder, ["."] if names is None else names, [])))
        return _pack(folder, found)
    except OSError as error:
        raise ProgramError(f"cannot read {error.filename or folder}: {error.strerror}") from error


def pack_files(files: list[PackedFile]) -> bytes:
    """Pack files that are already sorted by name."""
    return _MAGIC + _encode(files)


def unpack_program(data: bytes, folder: Path) -> None:
    """Write the packed files into `folder`, replacing files of the same name.

    Raises ProgramError, before anything is written, if the data is invalid or a path contains a symbolic link.
    """
    files = read_packed(data)
    for file in files:
        _check_inside(folder, folder / file.name)
    for file in files:
        path = folder / file.name
        path.parent.mkdir(parents=True, exist_ok=True)
        _write(path, file)


def content_hash(data: bytes) -> str:
    """Return the hexadecimal SHA-256 by which a job refers to its program files."""
    return hashlib.sha256(data).hexdigest()


def read_packed(data: bytes) -> list[PackedFile]:
    """Decode and validate packed program files. Raises ProgramError if they are invalid."""
    if len(data) > PROGRAM_BYTES:
        raise ProgramError(f"the program files have {len(data)} bytes, but the limit is {PROGRAM_BYTES}")
    if not data.startswith(_MAGIC):
        raise ProgramError("the data is not in the format of packed program files")
    try:
        files = _decode(memoryview(data)[len(_MAGIC) :])
    except msgspec.DecodeError as error:
        raise ProgramError(f"the packed program files are damaged: {error}") from None
    if len(files) > FILES_MAX:
        raise ProgramError(f"there are {len(files)} program files, but the limit is {FILES_MAX}")
    names = [check_name(file.name) for file in files]
    if any(a >= b for a, b in itertools.pairwise(names)):
        raise ProgramError("the names of the packed program files are not sorted or not unique")
    taken = set(names)
    for name in names:
        for parent in Path(name).parents:
            if str(parent) in taken:
                raise ProgramError(f"the packed program uses {str(parent)!r} as both a file and a directory")
    return files


def check_name(name: str) -> str:
    """Return `name` unchanged if it is a normalized relative path. Raises ProgramError otherwise."""
    parts = name.split("/")
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        raise ProgramError(f"the file name {name!r} is not valid UTF-8: rename the file") from None
    if size > NAME_BYTES or any(part in ("", ".", "..") for part in parts) or "\0" in name or "\\" in name:
        raise ProgramError(f"{name!r} is not a plain relative path: a program's files must be inside its directory")
    return name


def credentials_left_out(folder: Path, names: Iterable[str]) -> tuple[str, ...]:
    """Return the places of credentials that `pack_program` leaves out. Raises OSError."""
    skipped: list[str] = []
    named = {os.path.normpath(each) for each in _walk(folder, names, skipped)}
    return tuple(sorted(each for each in set(skipped) if not any(f"{it}/".startswith(f"{each}/") for it in named)))


def _walk(folder: Path, names: Iterable[str], skipped: list[str]) -> Iterator[str]:
    """Yield the relative name of every file in or below `names`, and add the places of credentials to `skipped`."""
    for name in names:
        path = folder / check_name(name) if name != "." else folder
        status = path.lstat()
        if stat.S_ISDIR(status.st_mode):
            inside = [os.path.normpath(f"{name}/{entry}") for entry in os.listdir(path) if entry not in SKIPPED]
            skipped += filter(is_credential_place, inside)
            yield from _walk(folder, sorted(each for each in inside if not is_credential_place(each)), skipped)
        elif stat.S_ISREG(status.st_mode):
            yield name
        else:
            raise ProgramError(
                f"{path} is neither a regular file nor a directory: a program cannot include symbolic links or "
                "special files"
            )


def _pack(folder: Path, names: list[str]) -> bytes:
    if not names:
        raise ProgramError(f"{folder} contains no program files")
    if len(names) > FILES_MAX:
        raise ProgramError(
            f"{folder} contains {len(names)} files, but a job can include at most {FILES_MAX}: list only those it needs"
        )
    files, size = [], 0
    for name in names:
        path = folder / name
        size += path.stat().st_size
        if size <= PROGRAM_BYTES:
            executable = bool(path.stat().st_mode & stat.S_IXUSR)
            files.append(PackedFile(name, executable, path.read_bytes()))
    data = pack_files(files) if size <= PROGRAM_BYTES else b""
    size = max(size, len(data))
    if size > PROGRAM_BYTES:
        raise ProgramError(
            f"the program files in {folder} have {size} bytes, but a job can include at most {PROGRAM_BYTES}: "
            "refer to large files by a path that exists on every machine"
        )
    return data


def _check_inside(folder: Path, path: Path) -> None:
    """Raise ProgramError if `path` or one of its parents below `folder` is a symbolic link."""
    for parent in [path, *path.parents]:
        if parent == folder:
            return
        if parent.is_symlink():
            raise ProgramError(f"{parent} is a symbolic link: remove it")


def _write(path: Path, file: PackedFile) -> None:
    """Write the file atomically, because a node may be starting from the file that it replaces."""
    temporary = path.with_name(path.name + ".unpacking")
    temporary.unlink(missing_ok=True)
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o700 if file.executable else 0o600)
    try:
        with open(descriptor, "wb") as target:
            target.write(file.content)
        os.rename(temporary, path)
    except OSError:
        temporary.unlink(missing_ok=True)
        raise
