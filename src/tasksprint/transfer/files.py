"""Files that come in one message: with all their bytes, or as a path on this machine."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from tasksprint.transfer.plan import Damaged
from tasksprint.wire import messages as wire
from tasksprint.wire.content import piece_checksum, piece_digest
from tasksprint.wire.results import Piece


def piece_of(message: wire.Piece, file: Path, changed_ns: int = 0) -> Piece:
    """The file that has come, whole."""
    if not changed_ns:
        with contextlib.suppress(OSError):  # it has gone with its job
            changed_ns = os.stat(file).st_mtime_ns
    return Piece(message.size, message.digest, True, path=file, changed_ns=changed_ns, checksum=message.checksum)


def written(message: wire.Piece, file: Path) -> Piece:
    """Check the message's bytes, and write them.  Raises Damaged and OSError; no file is left then."""
    data = message.data
    if len(data) != message.size:
        raise Damaged(f"{len(data)} bytes came, {message.size} were announced")
    found = piece_checksum(data) if message.checksum else piece_digest(data)
    if found != (message.checksum or message.digest):
        raise Damaged(f"the {message.size} bytes that came have another digest than was announced")
    return piece_of(message, file, _write(file, data))


def _write(file: Path, data: bytes) -> int:
    """Returns its time of change."""
    try:
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o666)
    except FileNotFoundError:  # it is the first one of its folder
        file.parent.mkdir(parents=True)
        return _write(file, data)
    try:
        done = 0
        while done < len(data):
            done += os.pwrite(descriptor, data[done:], done)
        return os.fstat(descriptor).st_mtime_ns
    except OSError:
        file.unlink(missing_ok=True)
        raise
    finally:
        os.close(descriptor)


def linked(message: wire.Piece, file: Path) -> bool:
    """Whether `file` is now the file that the message names."""
    try:
        try:
            os.link(message.path, file)
        except FileNotFoundError:  # it is the first one of its folder
            file.parent.mkdir(parents=True)
            os.link(message.path, file)
        found = file.stat()
        if (found.st_ino, found.st_size) != (message.inode, message.size):
            return False
        file.chmod(found.st_mode & 0o555)  # a node that writes into its input would change it for the other client too
    except OSError:  # another disk, or it is gone
        return False
    return True
