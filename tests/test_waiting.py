"""The two forms of `wait_until`, on which the tests with real processes rely."""

import asyncio

import pytest
from tests.waiting import wait_until, wait_until_async


def wait_in_a_loop(condition, *args, **options):
    async def ask():
        return condition()

    return asyncio.run(wait_until_async(ask, *args, **options))


@pytest.mark.parametrize("wait", [wait_until, wait_in_a_loop])
def test_waiting_returns_the_first_true_value_or_fails_with_the_message(wait):
    assert wait(iter([None, 0, "found", "later"]).__next__) == "found"
    for message in ("the reason", lambda: "the reason"):
        with pytest.raises(AssertionError, match="timed out after 0.02 s: the reason"):
            wait(list, message, timeout_s=0.02)
