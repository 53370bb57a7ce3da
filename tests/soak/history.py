"""The history of a run: a line of JSON when an operation begins, and another with its outcome.

An operation has an `id`, a `kind`, an `argument` and the time when it `began`. Once it has `ended`, it also has a
`value` or an `error`. All times come from the monotonic clock, which the virtual hosts share.
"""

import itertools
import json
import threading
import time

OPERATIONS, EFFECTS = "history.jsonl", "effects.txt"
ERROR_CHARS = 1_000


class Recorder:
    """Writes the history. All threads of the script share it."""

    def __init__(self, folder):
        self._path, self._lock, self._ids = folder / OPERATIONS, threading.Lock(), itertools.count()

    def begin(self, kind, argument):
        operation = {"id": next(self._ids), "kind": kind, "argument": argument, "began": time.monotonic()}
        self._write(operation)
        return operation

    def end(self, operation, outcome):
        """Call `outcome`, and record what it returns or raises. Return the exception, or None."""
        try:
            self._write({**operation, "value": outcome(), "ended": time.monotonic()})
        except BaseException as error:  # A cancelled call raises an exception that is not an `Exception`.
            text = f"{type(error).__name__}: {error}"[:ERROR_CHARS]
            self._write({**operation, "error": text, "ended": time.monotonic()})
            return error
        return None

    def _write(self, operation):
        with self._lock, open(self._path, "a") as file:
            file.write(json.dumps(operation) + "\n")


class Progress:
    """Follows a history while it is written."""

    def __init__(self, folder):
        self._path, self._offset = folder / OPERATIONS, 0
        self._latest_s = {}  # For each kind, when its last successful operation began.

    def stalled(self, kinds, since_s):
        """Return the kinds of which no operation has both begun after `since_s` and succeeded."""
        with open(self._path, "rb") as file:
            file.seek(self._offset)
            for line in file.read().split(b"\n")[:-1]:
                self._offset += len(line) + 1
                if "value" in (operation := json.loads(line)):
                    self._latest_s[operation["kind"]] = operation["began"]
        return [kind for kind in kinds if self._latest_s.get(kind, 0) <= since_s]


def read_operations(folder):
    lines = (folder / OPERATIONS).read_text().split("\n")[:-1]
    return list({operation["id"]: operation for operation in map(json.loads, lines)}.values())


def read_attempts(folder):
    """Return the attempts of the calls with side effects, each with the `first` and `last` time when it was alive."""
    attempts = {}
    for line in (folder / EFFECTS).read_text().splitlines():
        number, attempt, host, moment = line.split()
        new = {"id": attempt, "number": int(number), "host": host, "first": float(moment)}
        attempts.setdefault(attempt, new)["last"] = float(moment)
    return list(attempts.values())
