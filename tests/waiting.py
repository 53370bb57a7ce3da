"""Polling for a condition, for tests that involve other processes or threads."""

import asyncio
import inspect
import time

TIMEOUT_S = 90.0
PAUSE_MIN_S, PAUSE_MAX_S = 0.01, 0.5


def wait_until(condition, message="", *, timeout_s=TIMEOUT_S):
    """Poll `condition` until it returns a true value, and return that value.

    After `timeout_s`, raise AssertionError with `message`, which may also be a function that returns the text.
    """
    deadline_s = time.monotonic() + timeout_s
    while True:
        began_s = time.monotonic()
        if found := condition():
            return found
        if time.monotonic() > deadline_s:
            raise _timed_out(message, timeout_s)
        time.sleep(_pause_s(began_s))


async def wait_until_async(condition, message="", *, timeout_s=TIMEOUT_S):
    """Like `wait_until`, but let the event loop run meanwhile. `condition` may return an awaitable."""
    try:
        async with asyncio.timeout(timeout_s) as limit:
            while True:
                began_s = time.monotonic()
                found = condition()
                if found := (await found if inspect.isawaitable(found) else found):
                    return found
                await asyncio.sleep(_pause_s(began_s))
    except TimeoutError:
        if not limit.expired():
            raise
        raise _timed_out(message, timeout_s) from None


def _pause_s(began_s):
    """Pause for as long as the last poll took, so that an expensive one leaves CPU time to the processes under test."""
    return min(max(time.monotonic() - began_s, PAUSE_MIN_S), PAUSE_MAX_S)


def _timed_out(message, timeout_s):
    return AssertionError(f"timed out after {timeout_s:g} s: {message() if callable(message) else message}")
