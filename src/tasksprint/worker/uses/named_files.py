"""The inputs that arguments have named. Such a file counts for each call that has the argument, or uses the file.

An argument names a file by its path, or by its last part, as in `process(name, folder)`. The latter holds only for the
first file of that name, or a call with the argument "data.csv" would depend on that of every directory.
"""

import os
from collections import defaultdict
from typing import Any

from tasksprint.trees.paths_in_values import texts_in
from tasksprint.worker.uses.facts import Fact

PATH_CHARS = 4_096
ARGUMENT_OBJECTS = 1_000  # So many objects of a call's arguments are searched.


class NamedFiles:
    def __init__(self) -> None:
        self.facts = defaultdict[bytes, list[Fact]](list)  # By path.
        self._by_name: dict[bytes, bytes] = {}

    def texts_in(self, arguments: Any, folder: bytes) -> set[bytes]:
        """Return the texts among the arguments as absolute paths, and those without a slash also as they are."""
        found = (text for text, _ in texts_in([arguments], ARGUMENT_OBJECTS) if 0 < len(text) < PATH_CHARS)
        texts = {_encoded(each) for each in found}
        return {os.path.normpath(os.path.join(folder, each)) for each in texts} | {it for it in texts if b"/" not in it}

    def add(self, path: bytes, fact: Fact, texts: set[bytes]) -> bool:
        """Keep the fact if one of the texts names its file, and return whether it does."""
        name = os.path.basename(path)
        if is_named := path in texts or (name in texts and self._by_name.setdefault(name, path) == path):
            self.facts[path].append(fact)
        return is_named

    def of(self, texts: set[bytes]) -> list[Fact]:
        return [fact for path in {self._by_name.get(each, each) for each in texts} for fact in self.facts.get(path, ())]


def _encoded(text: str) -> bytes:
    try:
        return os.fsencode(text)
    except UnicodeError:  # It is no path.
        return b"\0"
