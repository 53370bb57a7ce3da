"""A function that runs in a fork leaves this process alone, and cannot stall it."""

import os
import sys
import threading
import warnings

import pytest

from tasksprint.worker.actors import forked

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="forking pytest is safe only on Linux")


def test_the_result_arrives_and_the_effects_do_not(tmp_path):
    items = []
    with open(tmp_path / "log", "w") as log:
        log.write("once")
        assert forked.run(lambda: [items.append(1), log.flush(), "\x1b\n" * 50_000]) == [None, None, "\x1b\n" * 50_000]
    assert (items, (tmp_path / "log").read_text()) == ([], "once")


@pytest.mark.parametrize("function", [lambda: 1 / 0, lambda: os._exit(1), lambda: threading.Event().wait()])
def test_a_function_that_fails_or_stalls_has_no_result(function, monkeypatch):
    monkeypatch.setattr(forked, "LOCKED_MS", 50)
    monkeypatch.setattr(forked, "IDLE_MS", 200)
    assert forked.run(function) is None


def test_a_warning_that_was_shown_is_not_shown_again():
    with warnings.catch_warnings(record=True, action="default") as shown:
        for _ in range(2):
            warnings.warn("once for this line", stacklevel=1)
            forked.run(int)
    assert len(shown) == 1
