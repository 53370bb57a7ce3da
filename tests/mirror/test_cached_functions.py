"""The entries of a `functools` cache are read from the garbage collector, whose list may change with Python."""

from functools import lru_cache

import pytest

from tasksprint.sdk.cached_results import entries


@pytest.mark.parametrize(("size", "kept"), [(None, "abc"), (8, "abc"), (2, "bc"), (0, "")])
def test_the_entries_are_the_keys_and_results_that_the_cache_holds(size, kept):
    cached = lru_cache(size)(lambda key: {key: 1})
    assert entries(cached) == []
    for key in "abc":
        cached(key)
    assert entries(cached) == [(key, {key: 1}) for key in kept]
