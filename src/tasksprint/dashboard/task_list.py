"""The searchable list of a job's tasks, which is read from the task logs of the clients."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any

import msgspec

from tasksprint.basics.names import TASK_TITLES
from tasksprint.view.vocabulary import call_label
from tasksprint.wire import task_log

ROWS_SHOWN = 200
ERROR_CHARS = 4_000  # The maximum number of characters of a task's error message that the list shows.
# The states of an attempt, in the order by which the task list is sorted.
STATES = ("failed", "running", "queued", "done")

Row = dict[str, Any]


def attempt_rows(log: bytes, host: str, running: Collection[int]) -> list[Row]:
    """Return a row for each attempt in one client's task log.

    `running` has the numbers of the tasks that the client is running. TaskSprint's internal tasks are left out. If a
    line of the log is damaged, that line and all later lines are ignored.
    """
    rows = []
    try:
        for line in task_log.decode(log)[1]:
            if line.name not in TASK_TITLES:
                error = line.error or line.raised
                unfinished = "running" if line.task in running else "queued"
                rows.append({
                    "task": line.task, "attempt": line.attempt, "name": line.name, "host": host,
                    "call": call_label(line.args),
                    "state": "failed" if error else "done" if line.digest else unfinished,
                    "error": error, "peak_bytes": line.peak_bytes,
                })  # fmt: skip
    except msgspec.DecodeError:
        return rows
    return rows


def search(rows: list[Row], text: str, *, by_memory: bool = False) -> Row:
    """Search the rows for those that match every word of `text`.

    A word matches a row if it is the row's number, or occurs in the name, state, host or error. Case is ignored. If
    `text` is a single number, it is compared only with the row's number.

    Return the first ROWS_SHOWN matching rows (`tasks`), the number of matching rows (`matching`) and the total number
    of rows (`all`). Failed attempts come first. With `by_memory`, the attempts with the highest peak memory come first
    instead.
    """
    words = re.sub(r"^calls? (?=[0-9])", "", text.casefold()).split()
    if len(words) == 1 and words[0].isdecimal():
        found = [row for row in rows if _has_number(row, words[0])]
    else:
        found = [row for row in rows if _matches(row, words)]
    found.sort(
        key=lambda row: (-row["peak_bytes"] * by_memory, STATES.index(row["state"]), row["task"], row["attempt"])
    )
    shown = [{**row, "error": row["error"][:ERROR_CHARS]} for row in found[:ROWS_SHOWN]]
    return {"tasks": shown, "matching": len(found), "all": len(rows)}


def _matches(row: Row, words: list[str]) -> bool:
    text = f"{row['name']} {row['state']} {row['host']} {row['error']}".casefold()
    return all(word in text or _has_number(row, word) for word in words)


def _has_number(row: Row, word: str) -> bool:
    """Return whether `word` is the number of one of the row's calls or, if it has none, of its task."""
    numbers = [int(each) for each in re.findall("[0-9]+", row["call"])] or [row["task"]]
    return word.isdecimal() and numbers[0] <= int(word) <= numbers[-1]
