"""A word count for MapReduce that gets into trouble once, and leaves a folder to prove it."""

import errno
import os
import signal
import threading
from pathlib import Path

import psutil

asked = {}


def setup(trouble, phase, folder):
    asked.update(trouble=trouble, phase=phase, folder=Path(folder))


def kill_client():
    next(each for each in psutil.Process().parents() if "client" in each.cmdline()).kill()
    kill_node()


def kill_node():
    os.kill(os.getpid(), signal.SIGKILL)


def lack_memory():
    bytearray(1 << 60)


def lack_room():
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def hang():
    threading.Event().wait()


def damage_pieces():
    """Counts become no MessagePack: a file that was just hashed is hashed again only when its task fails."""
    for folder, _, names in os.walk(asked["folder"] / "data"):
        for name in names:
            try:
                with open(os.path.join(folder, name), "r+b") as file:
                    data = file.read()
                    if data[:1] == b"\x92" and data[2:6] == b"word":
                        os.pwrite(file.fileno(), data.replace(b"\x01\x92", b"\xc1\x92"), 0)
                        (asked["folder"] / "damaged").touch()
            except OSError:  # files come and go
                pass


def reach(phase):
    if phase == asked["phase"]:
        try:
            (asked["folder"] / "reached").mkdir()
        except FileExistsError:
            return
        globals()[asked["trouble"]]()


def map(line):
    if line == "word-last":
        reach("map")
    yield line, 1
    if line == "poison":
        (asked["folder"] / "poisoned").touch()
        raise ValueError("this record is poisoned")


def reduce(word, counts):
    reach("reduce")
    yield word, sum(counts)
