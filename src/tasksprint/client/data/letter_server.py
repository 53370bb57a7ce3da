"""Reads the letters of a job's running calls for their script, and writes the script's answers.

The files are those of `worker.letters.mailbox`. The job's programs own their directory and may be sandboxed, so this
module follows no link in it, and reads only regular files.
"""

import contextlib
import os
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO

from tasksprint.wire.letters import PART_BYTES, FilePart
from tasksprint.worker.letters.mailbox import BELL, FOLDERS, LETTER


class LetterServer:
    """Serves one connection."""

    def __init__(self, job_folder: Path) -> None:
        self._job_folder = job_folder
        self._sent: set[str] = set()
        self._partly: tuple[str, int] = "", 0  # The letter whose next part is due, and the offset of that.
        self._suffix = os.urandom(4).hex()  # That of the files that are being written.

    def unsent(self) -> Iterator[FilePart]:
        """Yield what is new. The caller may stop after any part, and continue with another call."""
        # If the directory does not exist, no call has sent a letter here, or the job has ended.
        with contextlib.suppress(OSError), _opened(self._job_folder) as folder:
            names = {each for each in os.listdir(folder) if each.endswith(LETTER)}
            self._sent &= names
            for name in sorted(names - self._sent, key=lambda it: (it != self._partly[0], it)):
                with contextlib.suppress(OSError):  # Its sender may have given up.
                    yield from self._parts(folder, name)

    def _parts(self, folder: int, name: str) -> Iterator[FilePart]:
        with _open(folder, name, "rb", 0) as file:
            about, offset = os.fstat(file.fileno()), self._partly[1] if name == self._partly[0] else 0
            while stat.S_ISREG(about.st_mode) and name not in self._sent:
                data = os.pread(file.fileno(), min(PART_BYTES, max(about.st_size - offset, 0)), offset)
                part = FilePart(name.removesuffix(LETTER), data, offset, offset + PART_BYTES >= about.st_size)
                offset += PART_BYTES
                self._partly = ("", 0) if part.is_last else (name, offset)
                if part.is_last:
                    self._sent.add(name)
                yield part

    def open_bell(self) -> int | None:
        """Return a descriptor that gets a byte for each letter of an observer, if a worker has asked for that."""
        with contextlib.suppress(OSError), _opened(self._job_folder) as folder:
            bell = os.open(BELL, os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=folder)
            if stat.S_ISFIFO(os.fstat(bell).st_mode):
                return bell
            os.close(bell)
        return None

    def write(self, parts: Sequence[FilePart]) -> bool:
        """Return whether all parts have been written, or no call can want them."""
        try:
            with _opened(self._job_folder) as folder:
                for part in parts:
                    self._write(folder, part)
        except FileNotFoundError:
            return not os.path.lexists(self._job_folder.joinpath(*FOLDERS))
        except OSError, ValueError:
            return False
        return True

    def _write(self, folder: int, part: FilePart) -> None:
        """A file appears at once and whole."""
        if os.sep in part.name:
            raise ValueError(f"{part.name!r} is not the name of a file")
        draft = f"{part.name}.{self._suffix}"
        if part.data is None or not part.offset:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(part.name if part.data is None else draft, dir_fd=folder)
        if part.data is None:
            return
        with _open(folder, draft, "r+b" if part.offset else "xb", -1) as file:
            if file.seek(0, os.SEEK_END) != part.offset:
                raise ValueError(f"a part of {part.name!r} is missing")
            file.write(part.data)
        if part.is_last:
            os.rename(draft, part.name, src_dir_fd=folder, dst_dir_fd=folder)


@contextlib.contextmanager
def _opened(job_folder: Path) -> Iterator[int]:
    with contextlib.ExitStack() as stack:
        folder = None
        for name in (job_folder, *FOLDERS):
            folder = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=folder)
            stack.callback(os.close, folder)
        assert folder is not None
        yield folder


def _open(folder: int, name: str, mode: str, buffering: int) -> IO[bytes]:
    def opener(path: str, flags: int) -> int:
        return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o666, dir_fd=folder)

    return open(name, mode, buffering, opener=opener)
