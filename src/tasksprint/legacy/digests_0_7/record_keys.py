"""The digests by which the record of `resume=` of release 0.7 knows a call."""

import pickle
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import PurePath
from types import CodeType, ModuleType
from typing import Any

from xxhash import xxh3_128

from tasksprint.executor.caller_code import sameness
from tasksprint.executor.caller_code.sameness import Description, Undecidable
from tasksprint.executor.resume.record import Record
from tasksprint.executor.resume.tickets import Ticket
from tasksprint.legacy.digests_0_7.pythons import Python, available
from tasksprint.pickling import generated


class _Walk(sameness.Walk):
    def __init__(self, handles: sameness.Handles, python: Python) -> None:
        super().__init__(handles)
        self._python = python

    def of_code(self, code: CodeType) -> str:
        return self._python.describe(code).digest

    def chains(self, code: CodeType) -> list[tuple[str, ...]]:
        return self._python.describe(code).chains

    def is_namespace(self, value: Any) -> bool:
        return isinstance(value, ModuleType) and super().is_namespace(value)

    def of_text(self, text: str, add: Callable[[bytes], None]) -> None:
        return None

    def reduce_path(self, path: PurePath) -> Any:
        return self._python.reduce_path(path)

    def name_of(self, kind: type) -> str:
        name, minor = super().name_of(kind), self._python.minor
        if minor == 13 and kind.__module__ == "pathlib":
            return f"pathlib._local.{kind.__qualname__}"
        return f"_{name}" if minor == 11 and name == "collections._tuplegetter" else name

    def of_class(self, kind: type) -> Any:
        members = self._python.members(kind)
        written = [each for each in generated.written_members(members) if each[0] != "_abc_impl"]
        return type(kind), kind.__bases__, written, list(members.get("__annotations__", ()))


class FormerKeys:
    """Finds the calls that release 0.7 has entered in a record."""

    def __init__(self, record: Record) -> None:
        self._record, self._pythons = record, available()
        self.matched: set[str] = set()  # The versions of Python on which the matched entries were recorded.

    def digests_of(self, value: Any, handles: sameness.Handles, *, is_setup: bool) -> dict[Python, bytes]:
        found = {}
        for python in self._pythons:
            walk = _Walk(partial(_former, handles, python), python)
            with suppress(Undecidable):
                found[python] = sameness.describe(_setup_in(python, *value) if is_setup else value, walk).digest
        return found

    def keys_of(self, parts: Sequence[Description], count: Callable[[bytes], int]) -> dict[Python, bytes]:
        """Return the keys of a call from the descriptions of its setup, its function and its arguments."""
        digests = {}
        for python in self._pythons:
            with suppress(LookupError):
                digests[python] = xxh3_128(b"".join(_digest_in(each, python) for each in parts)).digest()
        keys = {digest: b"%s%d" % (digest, count(digest)) for digest in set(digests.values())}
        return {python: keys[digest] for python, digest in digests.items()}

    def migrate(self, ticket: Ticket, seeds: bytes) -> None:
        """Give the ticket's key to the entry that has one of its former keys."""
        for python, key in ticket.former.items():
            if self._record.rename(key, ticket.key, ticket.python, seeds):
                self.matched.add(f"3.{python.minor}")
                return


def _setup_in(python: Python, setup: Any, seeds: dict[str, bytes]) -> Any:
    """The states of the random generators were pickled with the default protocol."""
    pickled = (name for name in seeds if name != "torch" and python.minor < 14)
    return setup, seeds | {name: pickle.dumps(pickle.loads(seeds[name]), 4) for name in pickled}


def _digest_in(found: Description, python: Python) -> bytes:
    return found.digest if found.former is None else found.former[python]


def _former(handles: sameness.Handles, python: Python, handle: Any) -> Description:
    return Description(_digest_in(handles(handle), python), [], [])
