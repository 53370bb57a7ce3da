"""The class and the functions that generated programs run, both on a cluster and in plain Python."""

import threading
import time
import zlib

import numpy

import tasksprint


class Ledger:
    """An object whose results depend on all earlier changes and on their order."""

    def __init__(self, cells, *, has_lock):
        self.count = self.hash = 0
        self.cells = numpy.arange(cells)
        self.words = set()
        self.lock = threading.Lock() if has_lock else None  # A lock cannot be pickled.

    def add(self, value):
        data = value.tobytes() if isinstance(value, numpy.ndarray) else repr(value).encode()
        self.count, self.hash = self.count + 1, zlib.crc32(data, self.hash)
        self.cells[self.hash % len(self.cells)] += 1
        return self.count, self.hash

    def add_slowly(self, value, seconds):
        self.add(value)
        pause(seconds)
        return self.add(value)[1]

    def add_and_raise(self, value):
        raise LookupError(self.add(value))

    async def add_async(self, value):
        return self.add(value)[1]

    def remember(self, word):
        """Return a set, whose order differs between processes."""
        self.words.add(f"{word}{self.add(word)[1] % 10}")
        return self.words

    def resize(self, cells):
        self.cells = numpy.resize(self.cells, cells)
        return self.add(self.cells)

    def shift(self, count):
        """Return a view of an array that later calls change."""
        self.cells += self.add(count)[1] % 7
        return self.cells[:count]

    @tasksprint.read_only
    def summary(self):
        return self.count, self.hash, int(self.cells.sum())

    @tasksprint.read_only
    def peek(self, count):
        return self.cells[:count]


def pause(seconds):
    time.sleep(seconds)


def checksum(value):
    return zlib.crc32(value.tobytes() if isinstance(value, numpy.ndarray) else repr(value).encode())


def ramp(length):
    return numpy.arange(length) * 3


def numbers(count, cells, seconds, fails):
    """Yield numbers, or one array that changes between the items."""
    array = numpy.zeros(cells)
    for number in range(count):
        array += number
        yield array if cells else number
        pause(seconds)
    if fails:
        raise LookupError(count)
