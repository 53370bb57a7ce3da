"""The functions and the actor that the workloads run on the cluster. The checkers compute with them too."""

import hashlib
import os
import time

EFFECT_S = 2


def mix(value):
    return hashlib.sha256(str(value).encode()).hexdigest()[:12]


def slow_mix(value):
    time.sleep(0.02)
    return mix(value)


def grow(before, number, size=1_000_000):
    """Return a value that is large enough to be stored in a file, and depends on every byte of `before`."""
    return hashlib.shake_128(hashlib.sha256(before).digest() + str(number).encode()).digest(size)


def digest(*values):
    return hashlib.sha256(b"".join(values)).hexdigest()


def table():
    """Return the value of the script's large global."""
    return grow(b"table", 0, 300_000)


def fold(before, number):
    return mix(f"{before},{number}")


class Appender:
    """A list of numbers. Each answer has the list's length and digest, and so describes the whole list."""

    def __init__(self, padding):
        self.numbers, self.digest = [], ""
        self.padding = grow(b"", 0, padding)

    def append(self, number):
        self.numbers.append(number)
        self.digest = fold(self.digest, number)
        return [len(self.numbers), self.digest]

    def read(self):
        return self.numbers


def effect(path, number):
    """Write a line every 20 ms, and return this attempt's id. The lines show when the attempt was alive."""
    attempt, end_s = os.urandom(6).hex(), time.monotonic() + EFFECT_S
    with open(path, "ab", buffering=0) as file:
        while True:
            moment_s = time.monotonic()
            file.write(f"{number} {attempt} {os.uname().nodename} {moment_s:.4f}\n".encode())
            if moment_s >= end_s:
                return attempt
            time.sleep(0.02)
