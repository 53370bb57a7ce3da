"""The disk of one daemon, and what can happen to its files.

A disk is a tmpfs, which keeps unsynced writes. The loss of such writes is left to the simulator.
"""

import contextlib
import errno
import filecmp
import os
import shutil
import stat
import subprocess
import time
from pathlib import Path

SIZE = "3G"
BALLAST_MIB = 32


class Disk:
    """A file system that the hosts see at `mount_point`, and this process at `path`."""

    def __init__(self, switch, mount_point):
        mount_point.mkdir(parents=True)
        switch.mount(SIZE, mount_point)
        self.switch, self.mount_point = switch, mount_point
        self.path = Path(f"/proc/{switch.pid}/root{mount_point}")

    def used_mib(self):
        return shutil.disk_usage(self.path).used >> 20

    def fill(self):
        """Leave no free byte. The disk shrinks first, so that the ballast takes little memory."""
        self._resize(f"{self.used_mib() + BALLAST_MIB}M")
        with open(self.path / "ballast", "wb", buffering=0) as ballast:
            try:
                while True:
                    ballast.write(bytes(1 << 20))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise

    def free(self):
        self._resize(SIZE)
        (self.path / "ballast").unlink()

    def _resize(self, size):
        remount = ["mount", "-o", f"remount,size={size}", self.mount_point]
        subprocess.run(["nsenter", "--target", str(self.switch.pid), "--mount", *remount], check=True)


def copy_files(source, target):
    """Copy the files that `target` lacks. Those that a running task deletes meanwhile are left out."""

    def copy(file, to):
        if os.path.isfile(file) and not os.path.exists(to):
            shutil.copy2(file, to)

    try:
        shutil.copytree(source, target, symlinks=True, copy_function=copy, dirs_exist_ok=True)
    except shutil.Error as error:
        if any(os.strerror(errno.ENOENT) not in reason for _, _, reason in error.args[0]):
            raise


def restore_as_copy(snapshot, folder):
    """Restore a directory as from a backup. Every file is new, so a daemon can recognise the copy."""
    shutil.rmtree(folder)
    copy_files(snapshot, folder)


def restore_in_place(snapshot, folder):
    """Restore a directory as a snapshot of the disk would. Unchanged files keep their inodes and their times."""
    for path in sorted(folder.rglob("*"), reverse=True):  # A directory comes after its entries.
        old = snapshot / path.relative_to(folder)
        if path.is_dir() and not path.is_symlink():
            if not old.is_dir():
                path.rmdir()
        elif path.is_symlink() or not (old.is_file() and filecmp.cmp(old, path, shallow=False)):
            path.unlink()
    copy_files(snapshot, folder)


def flip_byte(file):
    """Invert the middle byte of an open file. A second call restores it."""
    middle = os.fstat(file.fileno()).st_size // 2
    if byte := os.pread(file.fileno(), 1, middle):
        os.pwrite(file.fileno(), bytes([byte[0] ^ 0xFF]), middle)


def open_files(folder, pattern, age_s, seen):
    """Open the files that match `pattern`, are at least `age_s` old and are not in `seen`. Add their inodes to that."""
    for parent, _, names in os.walk(folder):
        for path in (Path(parent, name) for name in names):
            with contextlib.suppress(FileNotFoundError):
                status = path.lstat()
                is_wanted = pattern.fullmatch(str(path.relative_to(folder))) and time.time() - status.st_mtime >= age_s
                if is_wanted and stat.S_ISREG(status.st_mode) and status.st_ino not in seen:
                    seen.add(status.st_ino)
                    yield open(path, "r+b", buffering=0)
