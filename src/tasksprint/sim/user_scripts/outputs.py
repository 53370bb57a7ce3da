"""Compares the outputs of two runs of a script: its exit status, its stdout and the files that it has written.

A script may print how long it took, or the date. That depends on faults too, but it is no mistake. `Reference`
therefore takes a second run without faults in which only the script's own clock was wrong, and ignores the words that
differ between the two. A file whose name has the time in it is matched with the other run's file of the same form.
This module does no I/O.
"""

from __future__ import annotations

import calendar
import enum
import hashlib
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import zip_longest
from pathlib import PurePath

STDOUT = "the printed output"
SHOWN_CHARS = 100  # The maximum length of a line in a report.
WORD = re.compile(r"[\w.:+-]+|\S")
CALENDAR_WORDS = (
    *calendar.month_name[1:],
    *calendar.month_abbr[1:],
    *calendar.day_name,
    *calendar.day_abbr,
    "AM",
    "PM",
)
TIME_PART = re.compile("|".join((r"\d+", *CALENDAR_WORDS)))  # A part of a file's name that may come from the clock.
# The lines of a text, the digest of other content, or None for a deleted file.
Content = tuple[str, ...] | bytes | None


def content_of(data: bytes) -> Content:
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return hashlib.sha256(data).digest()
    return hashlib.sha256(data).digest() if "\0" in text else tuple(text.removesuffix("\n").split("\n") if text else ())


@dataclass(frozen=True)
class Outputs:
    """What one run has produced."""

    exit_code: int | None  # None if the script has not ended.
    errors: str  # The script's stderr, or why it has not ended. It is not compared.
    contents: Mapping[str, Content]  # The content of STDOUT and of each file, by a name such as "the file a.txt".


@dataclass(frozen=True)
class Ignored:
    """The files and the lines that the user has excluded from the comparison."""

    files: tuple[str, ...] = ()  # Shell patterns.
    lines: tuple[str, ...] = ()  # Regular expressions.

    def has_file(self, name: str) -> bool:
        """Return whether a pattern matches the relative path, its last part, or one of its directories."""
        path = PurePath(name)
        names = (name, path.name, *map(str, path.parents[:-1]))
        return any(fnmatchcase(each, str(PurePath(pattern))) for pattern in self.files for each in names)

    def without_lines(self, content: Content) -> Content:
        if not isinstance(content, tuple) or not self.lines:
            return content
        return tuple(line for line in content if not any(re.search(pattern, line) for pattern in self.lines))


class Kind(enum.Enum):
    HANGS = enum.auto()
    EXIT = enum.auto()
    ORDER = enum.auto()  # The same lines in another order.
    REPEATED = enum.auto()  # The same lines, but some of them more often.
    CONTENT = enum.auto()
    EXTRA_FILE = enum.auto()


@dataclass(frozen=True)
class Difference:
    kind: Kind
    summary: str
    details: tuple[str, ...] = ()
    output: str = ""  # The name of the output that differs, if the difference concerns one.


class Reference:
    """The outputs of a run without faults, except for the parts that depend on the script's own clock."""

    def __init__(self, outputs: Outputs, with_wrong_clock: Outputs) -> None:
        self.outputs = outputs
        self.ignored: list[str] = []  # The outputs that are not compared, or not completely.
        self._masks: dict[str, _Mask] = {}
        self._unstable: set[str] = set()
        self._fixed_names = outputs.contents.keys() & with_wrong_clock.contents.keys()
        self._timed_names = _by_form(outputs.contents.keys() - self._fixed_names)
        others = self._renamed(with_wrong_clock.contents)
        self._has_unstable_names = outputs.contents.keys() != others.keys()
        for name, one in outputs.contents.items():
            other = others.get(name, b"")
            if one == other:
                continue
            if isinstance(one, tuple) and isinstance(other, tuple) and len(one) == len(other):
                self._masks[name] = _Mask(one, other)
                self.ignored.append(f"parts of {name}")
            else:
                self._unstable.add(name)
                self.ignored.append(name)

    @property
    def compares_output(self) -> bool:
        """Whether any output is compared, apart from the exit status."""
        for name, content in self.outputs.contents.items():
            if name in self._masks and isinstance(content, tuple):
                if not self._masks[name].hides_all(content):
                    return True
            elif name not in self._unstable and (content != () or name != STDOUT):
                return True
        return False

    def _renamed(self, found: Mapping[str, Content]) -> dict[str, Content]:
        """Give each file with a time in its name the name that it has in the reference run."""
        renamed = dict(found)
        for form, names in _by_form(found.keys() - self._fixed_names).items():
            free = list(self._timed_names.get(form, ()))
            if len(free) != len(names):
                continue
            rest = [renamed.pop(name) for name in names]
            # Equal contents are paired first, because the files may have been written in another order.
            for name in list(free):
                if (content := self.outputs.contents[name]) in rest:
                    renamed[name] = content
                    rest.remove(content)
                    free.remove(name)
            renamed.update(zip(free, rest, strict=True))
        return renamed

    def differences(self, found: Outputs) -> list[Difference]:
        """Return how a run differs. If the script has failed, its incomplete output is not listed."""
        if found.exit_code is None:
            return [Difference(Kind.HANGS, "the script does not end", tuple(found.errors.splitlines()))]
        if found.exit_code != self.outputs.exit_code:
            summary = f"the script exits with status {found.exit_code} instead of {self.outputs.exit_code}"
            return [Difference(Kind.EXIT, summary, last_error(found.errors))]
        return list(self._content_differences(self._renamed(found.contents)))

    def _content_differences(self, found: Mapping[str, Content]) -> Iterator[Difference]:
        expected = self.outputs.contents
        for name in [name for name in expected if name not in self._unstable]:
            one, other = expected[name], found.get(name)
            if name not in found:
                yield Difference(Kind.CONTENT, f"{name} is not {'deleted' if one is None else 'written'}", output=name)
            elif isinstance(one, tuple) and isinstance(other, tuple):
                yield from _text_differences(name, one, other, self._masks.get(name, _Mask((), ())))
            elif one != other:
                yield Difference(
                    Kind.CONTENT, f"{name} {'is deleted' if other is None else 'is different'}", output=name
                )
        for name in () if self._has_unstable_names else (name for name in found if name not in expected):
            kind, change = (Kind.CONTENT, "deleted") if found[name] is None else (Kind.EXTRA_FILE, "written")
            yield Difference(kind, f"{name} is {change} unexpectedly", output=name)


def _by_form(names: Iterable[str]) -> dict[str, list[str]]:
    """Group the names that differ only in numbers and in the names of months and days."""
    groups: dict[str, list[str]] = {}
    for name in sorted(names, key=lambda name: (len(name), name)):
        groups.setdefault(TIME_PART.sub("*", name), []).append(name)
    return groups


def last_error(errors: str) -> tuple[str, ...]:
    """Return the last exception of a traceback, or else the last line."""
    lines = errors.strip().splitlines()
    frames = [index for index, line in enumerate(lines) if line.startswith("  ")]
    return tuple(lines[frames[-1] + 1 :] if frames else lines[-1:])[:5]


class _Mask:
    """Hides the words in which two versions of a text differ, wherever a line of the same form occurs."""

    def __init__(self, one: tuple[str, ...], other: tuple[str, ...]) -> None:
        # For each number of words and set of hidden positions, the lines of that form with those words hidden.
        self._forms: dict[tuple[int, frozenset[int]], set[str]] = {}
        self._whole_lines: set[int] = set()
        for index, (first, second) in enumerate(zip(one, other, strict=True)):
            if first == second:
                continue
            words, others = WORD.findall(first), WORD.findall(second)
            hidden = frozenset(at for at, pair in enumerate(zip(words, others, strict=False)) if pair[0] != pair[1])
            if len(words) != len(others) or len(hidden) == len(words):
                self._whole_lines.add(index)
            else:
                self._forms.setdefault((len(words), hidden), set()).add(_without(words, hidden))

    def hides_all(self, lines: tuple[str, ...]) -> bool:
        return len(self._whole_lines) == len(lines)

    def apply(self, lines: tuple[str, ...]) -> list[str]:
        return ["*" if index in self._whole_lines else self._masked(line) for index, line in enumerate(lines)]

    def _masked(self, line: str) -> str:
        words = WORD.findall(line) if self._forms else []
        for (count, hidden), forms in self._forms.items():
            if count == len(words) and (form := _without(words, hidden)) in forms:
                return form
        return line


def _without(words: list[str], hidden: frozenset[int]) -> str:
    return " ".join("*" if at in hidden else word for at, word in enumerate(words))


def _text_differences(name: str, one: tuple[str, ...], other: tuple[str, ...], mask: _Mask) -> Iterator[Difference]:
    expected, found = mask.apply(one), mask.apply(other)
    if expected == found:
        return
    before, after = Counter(expected), Counter(found)
    if before != after and before.keys() == after.keys() and before <= after:
        line = next(iter(after - before))
        detail = f"{_shown(line)} occurs {after[line]} times instead of {before[line]}"
        yield Difference(Kind.REPEATED, f"{name} has repeated lines", (detail,), name)
        return
    index = next(index for index, pair in enumerate(zip_longest(expected, found)) if pair[0] != pair[1])
    pair = [lines[index] if index < len(lines) else None for lines in (one, other)]
    characters = zip_longest(*(line or "" for line in pair))
    start = max(next((at for at, (old, new) in enumerate(characters) if old != new), 0) - SHOWN_CHARS // 2, 0)
    details = tuple(
        f"line {index + 1} {label} {'missing' if line is None else _shown(line, start)}"
        for label, line in zip(("was", "is "), pair, strict=True)
    )
    if before == after:
        yield Difference(Kind.ORDER, f"{name} has the same lines in another order", details, name)
    else:
        yield Difference(Kind.CONTENT, f"{name} is different", details, name)


def _shown(line: str, start: int = 0) -> str:
    return f"{'...' * (start > 0)}{line[start : start + SHOWN_CHARS]!r}{'...' * (len(line) > start + SHOWN_CHARS)}"
