"""Writes the files of calls on the script's machine.

A call's files are first *staged* under hidden names near their destinations, which is slow and may fail for lack of
space. Only when all are there, and none conflicts with another call's, are they renamed. A worker is not trusted: the
script creates nothing but files and directories, and only where `outputs=` leads after all links are resolved.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import IO, NamedTuple

from tasksprint.basics import permissions
from tasksprint.executor.outcomes import CallFailed, DiskFailed
from tasksprint.sdk.machine_faults import is_out_of_space
from tasksprint.worker.outputs import archive


class _File(NamedTuple):
    name: str  # The relative path that the call has written.
    destination: str
    temporary: str  # It is "" for a directory.
    digest: bytes
    withheld: int


class Staged(NamedTuple):
    """The staged files of one call, or the reason why they could not be staged."""

    files: list[_File]
    fault: Exception | None = None


class Delivery:
    """`stage` may run in any thread, and the other methods belong to the session's."""

    def __init__(self, outputs: Sequence[str]) -> None:
        self.outputs, self._here = outputs, os.getcwd()
        self._written: dict[str, tuple[bytes, str]] = {}  # For each destination, its digest and the call that wrote it.
        self._temporaries: set[str] = set()
        self._is_closed = False

    def stage(self, stream: IO[bytes]) -> Staged:
        files: list[_File] = []
        roots = [os.path.join(os.path.realpath(os.path.join(self._here, each)), "") for each in self.outputs]
        try:
            for entry, blocks in archive.read(stream):
                destination = self._destination(entry.path, roots)
                temporary = "" if entry.kind == archive.DIRECTORY else self._temporary(destination)
                files.append(_File(entry.path, destination, temporary, b"", entry.withheld))
                if temporary:
                    mode = permissions.first_mode(destination, entry.withheld, executable=entry.kind == archive.PROGRAM)
                    files[-1] = files[-1]._replace(digest=_write(temporary, mode, blocks))
        except (OSError, ValueError) as fault:
            self.discard(Staged(files))
            if isinstance(fault, OSError) and files:
                fault.filename = files[-1].name
            return Staged([], fault)
        if self._is_closed:
            self.close()
        return Staged(files)

    def commit(self, staged: Staged, call: str) -> Exception | None:
        """Give the files their names. Return the exception for the call's future if that is not possible."""
        try:
            if staged.fault is not None:
                return failure(call, staged.fault)
            for each in staged.files:
                digest, other = self._written.get(each.destination, (each.digest, ""))
                if digest != each.digest:
                    return FileExistsError(
                        f"{other} and {call} have written different contents to {each.name!r}, which keeps that of "
                        "the former: give each call files of its own, since calls cannot append to a shared one"
                    )
            for each in staged.files:
                self._rename(each, call)
        except OSError as fault:
            fault.filename, fault.filename2 = each.name, None
            return failure(call, fault)
        finally:
            self.discard(staged)
        return None

    def discard(self, staged: Staged) -> None:
        self._remove(each.temporary for each in staged.files)

    def close(self) -> None:
        self._is_closed = True
        self._remove(list(self._temporaries))

    def _destination(self, name: str, roots: Sequence[str]) -> str:
        if not (os.path.isabs(name) or ".." in name.split("/")):
            path = os.path.realpath(os.path.join(self._here, name))
            if os.path.join(path, "").startswith(tuple(roots)):
                return path
            if os.path.normpath(os.path.join(self._here, name)) != path:
                raise ValueError(f"{name!r} leads to {path!r} through a link: name the link in outputs= to allow that")
        raise ValueError(f"{name!r} is not below outputs={list(self.outputs)}")

    def _temporary(self, destination: str) -> str:
        folder = os.path.dirname(destination)
        while not os.path.isdir(folder):
            folder = os.path.dirname(folder)
        path = os.path.join(folder, f".tasksprint-{os.urandom(8).hex()}")
        self._temporaries.add(path)
        return path

    def _rename(self, file: _File, call: str) -> None:
        if not file.temporary:
            os.makedirs(file.destination, 0o777 & ~(file.withheld & permissions.PRIVATE), exist_ok=True)
        else:
            os.makedirs(os.path.dirname(file.destination), exist_ok=True)
            permissions.inherit(file.destination, file.temporary, file.withheld)
            os.replace(file.temporary, file.destination)
            self._temporaries.discard(file.temporary)
            self._written.setdefault(file.destination, (file.digest, call))

    def _remove(self, temporaries: Iterable[str]) -> None:
        for each in filter(self._temporaries.__contains__, temporaries):
            self._temporaries.discard(each)
            with suppress(OSError):
                os.unlink(each)


def failure(call: str, fault: Exception) -> Exception:
    """Return the exception for a call whose files cannot be delivered."""
    text = f"{call} has ended, but its files cannot be written on the script's machine: {fault}"
    if not (isinstance(fault, OSError) and is_out_of_space(fault)):
        return CallFailed(text)
    failed = DiskFailed(text)
    failed.errno = fault.errno
    return failed


def _write(path: str, mode: int, blocks: Iterable[bytes]) -> bytes:
    """Create a file, and return the digest of its contents."""
    from xxhash import xxh3_128

    digest = xxh3_128()
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
        for block in blocks:
            digest.update(block)
            file.write(block)
    return digest.digest()
