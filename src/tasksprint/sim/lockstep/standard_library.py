"""Makes the standard library block through `turns`, and show virtual time and seeded entropy.

Conditions, events, queues and futures are all built on locks, so replacing the lock covers them. `install` must run
before other modules are imported, because they bind names such as `time.monotonic` and create locks at import.
"""

import _thread
import functools
import os
import queue
import select
import selectors
import subprocess  # noqa: F401  # Importing it now binds the real clock, by which it must wait for real processes.
import threading
from collections.abc import Callable
from concurrent.futures import Future
from random import Random
from typing import Any

from tasksprint.sim.lockstep.turns import turns
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.system_sources import replace_clocks, replace_entropy, seed_global_generators

REAL_WAIT_S = 0.05  # How long an event loop that has real connections waits for them before virtual time passes.
# The main thread has random numbers of its own, so that they do not depend on how often other threads reconnect.
_main_entropy, _other_entropy = Random(0), Random(0)
_hashes = Random(0)


class Lock:
    """A `threading.Lock` that passes the turn to another thread while it waits."""

    def __init__(self) -> None:
        self._is_locked = False

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        if blocking and not self._is_locked:
            turns.may_preempt()
        if self._is_locked and blocking:
            turns.wait_until(lambda: not self._is_locked, None if timeout < 0 else timeout)
        if self._is_locked:
            return False
        self._is_locked = True
        return True

    def release(self) -> None:
        if not self._is_locked:
            raise RuntimeError("release unlocked lock")
        self._is_locked = False

    def locked(self) -> bool:
        return self._is_locked

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *error: object) -> None:
        self.release()

    def _at_fork_reinit(self) -> None:
        self._is_locked = False


class Selector(selectors.PollSelector):
    """The selector of asyncio's event loops."""

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        poll = super().select
        if timeout is not None and timeout <= 0:
            return poll(0)
        # Every loop watches its own wake-up socket. Anything else is outside the simulation and needs real time.
        if len(self.get_map()) > 1:
            timeout = min(timeout or REAL_WAIT_S, REAL_WAIT_S)
            poll(timeout)
        turns.wait_until(lambda: poll(0), timeout)
        return poll(0)


def install(read_us: Callable[[], int]) -> None:
    """Replace the clocks, the entropy, the locks and the threads of this process for good."""
    patch = Patch()
    replace_clocks(patch, read_us, turns.sleep)
    replace_entropy(patch, _random_bytes)
    for module, name in ((threading, "_time"), (queue, "time")):
        patch.set(module, name, lambda: turns.now_us / 1e6)
    for name in ("Lock", "_allocate_lock"):
        patch.set(threading, name, Lock)
    for module in (threading, functools):
        patch.set(module, "RLock", vars(threading)["_PyRLock"])
    patch.set(queue, "SimpleQueue", vars(queue)["_PySimpleQueue"])
    patch.set(selectors, "DefaultSelector", Selector)
    _replace_threads(patch)
    patch.wrap(Future, "done", _polling)
    Future.__hash__ = seeded_hash  # type: ignore[method-assign, assignment]
    os.register_at_fork(after_in_child=_after_fork)


def _after_fork() -> None:
    turns.detach()
    # `Thread.start` takes this lock before the thread exists, so it must not pass the turn to that thread.
    vars(threading)["_active_limbo_lock"] = _thread.RLock()


def seed(entropy: str, timing: str) -> None:
    """Seed a new puppet. `Launch` describes the arguments."""
    _main_entropy.seed(entropy)
    seed_global_generators(_main_entropy.getrandbits(64))
    for number, generator in enumerate((_other_entropy, _hashes, turns.random)):
        generator.seed(f"{timing} {number}")


def seeded_hash(value: Any) -> int:
    """Return a hash that does not depend on the object's address, so that a seed determines the order of a set."""
    if not hasattr(value, "_seeded_hash"):
        value._seeded_hash = _hashes.getrandbits(60)
    return int(value._seeded_hash)


def read_in_turns(descriptor: int) -> None:
    """Make `os.read` pass the turn on while it waits for this pipe, through whichever descriptor it is read."""
    real_read, pipe = os.read, os.fstat(descriptor)

    def read(source: int, size: int, /) -> bytes:
        if os.path.samestat(os.fstat(source), pipe):
            poll = select.poll()
            poll.register(source, select.POLLIN)
            turns.wait_until(lambda: poll.poll(0))
        return real_read(source, size)

    os.read = read


def _random_bytes(size: int) -> bytes:
    is_main = threading.get_ident() == threading.main_thread().ident
    return (_main_entropy if is_main else _other_entropy).randbytes(size)


def _polling(real: Callable[[Any], bool]) -> Callable[[Any], bool]:
    def done(future: Any) -> bool:
        turns.note_poll()
        return real(future)

    return done


def _replace_threads(patch: Patch) -> None:
    real = dict(vars(threading.Thread))

    def start(thread: Any) -> None:
        if not hasattr(thread, "_turn"):
            thread._turn = turns.add()
        real["start"](thread)

    def is_alive(thread: Any) -> bool:
        turns.note_poll()
        return not thread._turn.has_ended if hasattr(thread, "_turn") else bool(real["is_alive"](thread))

    def join(thread: Any, timeout: float | None = None) -> None:
        if hasattr(thread, "_turn") and thread is not threading.current_thread():
            turns.wait_until(lambda: thread._turn.has_ended, timeout)
        else:
            real["join"](thread, timeout)

    def bootstrap(thread: Any) -> None:
        turns.run(thread._turn, lambda: real["_bootstrap"](thread))

    for name, method in {"start": start, "is_alive": is_alive, "join": join, "_bootstrap": bootstrap}.items():
        patch.set(threading.Thread, name, method)
