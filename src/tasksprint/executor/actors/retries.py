"""Decides what a retry after an exception gets from the actors that its earlier try has called.

By default it gets the recorded answers, like a call that has lost its machine. With `repeat_actor_calls`, each run that
raises ends a *round*, and the letters of each round have senders of their own. A run stays in the round in which it has
begun, because two runs of one call can overlap.
"""

from __future__ import annotations

import logging

from tasksprint.basics import codec
from tasksprint.executor.actors.remote import RAISED, Letter
from tasksprint.executor.actors.resident import Services

OPTION = "repeat_actor_calls"
REPLAYED = (
    "a call that is retried after an exception does not call %s again, but gets the answer of its earlier try. Submit "
    f"it with options({OPTION}=True) to repeat such calls, as a semaphore needs, or with False to accept this"
)


class Retries:
    """The runs of the calls that have sent letters. It belongs to the session's thread."""

    def __init__(self, residents: Services) -> None:
        self._residents = residents
        self._rounds: dict[int, int] = {}  # The current round of each call that has raised, by its seed.
        self._round_of_run: dict[int, int] = {}
        self._raised: set[int] = set()  # The runs that have raised.
        self._options: dict[int, bool | None] = {}  # By task.

    def in_round(self, letter: Letter) -> Letter:
        """Take note of a letter, and return it with the sender that it has in its round."""
        number = self._round_of_run.setdefault(letter.run, self._rounds.get(letter.origin, 0))
        if letter.kind == RAISED:
            self._raised.add(letter.run)
            if self._option(letter.task):
                self._rounds[letter.origin] = max(number + 1, self._rounds.get(letter.origin, 0))
        return letter._replace(sender=codec.seed64(letter.sender, "round", number)) if number else letter

    def note_replay(self, letter: Letter, first_run: int, kind: str) -> None:
        """Warn, once for each class of actors, if a letter gets the answer of a run that has raised."""
        is_retry = first_run in self._raised and first_run != letter.run
        if is_retry and (OPTION, kind) not in self._residents.warned and self._option(letter.task) is None:
            self._residents.warned.add((OPTION, kind))
            logging.getLogger("tasksprint").warning(REPLAYED, f"{kind}.{letter.method}")

    def _option(self, task: int) -> bool | None:
        if task not in self._options:
            with self._residents.thread.lock:
                request = next((each.request for each in self._residents.open_calls.calls if each.task == task), None)
            self._options[task] = None if request is None else request.options[OPTION]
        return self._options[task]
