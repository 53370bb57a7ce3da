"""Runs the threads of a puppet one at a time, in an order that a seed determines.

A thread runs until it blocks, and then chooses the next thread among those that can continue. If there is none, it
calls `idle`, which lets time pass.
"""

import _thread
import importlib._bootstrap
import math
import time
from collections.abc import Callable
from random import Random

_real_sleep = time.sleep
# A thread that reads the clock this often without blocking may be waiting in a loop, so it sleeps for BUSY_SLEEP_S.
BUSY_READS, BUSY_SLEEP_S = 1_000, 0.002
PREEMPTED_S = 0.002  # The longest time for which a preempted thread is delayed.
POLL_S = 0.001  # How often a thread that does not take turns checks its condition, in real time.


class Turn:
    """The scheduling state of one thread."""

    def __init__(self, ident: int = 0) -> None:
        self.ident = ident
        self.is_ready: Callable[[], object] = lambda: True
        self.deadline_us: int | None = None
        self.has_ended = False
        self.permit = _thread.allocate_lock()  # The thread waits for this lock while it is not its turn.
        self.permit.acquire()


class Turns:
    """The threads and the clock of this process."""

    def __init__(self) -> None:
        self.now_us = 0
        self.random = Random(0)
        self.preemption = 0.0  # The probability that `may_preempt` delays the thread.
        self._reads = 0
        self.detach()

    def detach(self) -> None:
        """Forget all other threads, and wait in real time from now on. A forked child must call this."""
        self._current = Turn(_thread.get_ident())
        self._all = [self._current]
        self.idle: Callable[[int | None], None] = self._idle_in_real_time

    def read_us(self) -> int:
        """Return the time. Reading it takes a microsecond, so that no duration is zero."""
        self.now_us += 1
        self.note_poll()
        return self.now_us

    def note_poll(self) -> None:
        """Record that the thread has checked for a change without blocking, and let time pass if it keeps doing so."""
        self._reads += 1
        if self._reads > BUSY_READS and not _is_importing():
            self.sleep(BUSY_SLEEP_S)

    def may_preempt(self) -> None:
        """Sometimes let other threads run and some time pass, as an operating system would."""
        if self.preemption and self.random.random() < self.preemption and not _is_importing():
            self.sleep(self.random.random() * PREEMPTED_S)

    def sleep(self, seconds: float) -> None:
        self.wait_until(lambda: False, seconds)

    def wait_until(self, is_ready: Callable[[], object], timeout_s: float | None = None) -> bool:
        """Block this thread until `is_ready()` is true or the timeout expires, and return which it was."""
        if is_ready():
            return True
        mine = self._current
        deadline_us = None if timeout_s is None else self.now_us + math.ceil(min(timeout_s, 1e9) * 1e6)
        if mine.ident != _thread.get_ident():  # A compiled library has started this thread.
            while not is_ready() and (deadline_us is None or self.now_us < deadline_us):
                _real_sleep(POLL_S)
            return bool(is_ready())
        mine.is_ready, mine.deadline_us = is_ready, deadline_us
        self._pass_on()
        mine.permit.acquire()
        mine.is_ready = bool  # Drop the condition, which may keep the user's objects alive.
        return bool(is_ready())

    def add(self) -> Turn:
        """Register a thread that is about to start. It must call `run` first."""
        self._all.append(Turn())
        return self._all[-1]

    def run(self, turn: Turn, work: Callable[[], None]) -> None:
        """Wait for the new thread's first turn, do its work, and pass the turn on."""
        turn.ident = _thread.get_ident()
        turn.permit.acquire()
        try:
            work()
        finally:
            turn.has_ended = True
            self._all.remove(turn)
            self._pass_on()

    def _pass_on(self) -> None:
        self._reads = 0
        while not (ready := [turn for turn in self._all if self._can_run(turn)]):
            self.idle(min((it.deadline_us for it in self._all if it.deadline_us is not None), default=None))
        self._current = self.random.choice(ready)
        self._current.permit.release()

    def _can_run(self, turn: Turn) -> bool:
        return (turn.deadline_us is not None and turn.deadline_us <= self.now_us) or bool(turn.is_ready())

    def _idle_in_real_time(self, wake_us: int | None) -> None:
        _real_sleep(POLL_S)
        self.now_us += int(POLL_S * 1e6)


def _is_importing() -> bool:
    """Return whether a module is being imported. Its lock is a real one, so no other thread may ask for it."""
    return bool(importlib._bootstrap._module_locks)  # type: ignore[attr-defined]


turns = Turns()
