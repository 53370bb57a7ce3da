"""When an actor's calls stop bypassing the log because of their saves."""

from types import SimpleNamespace

import pytest

from tasksprint.executor.actors.direct_calls import STREAK_MIN, DirectCalls
from tasksprint.worker.actors import steps


@pytest.mark.parametrize(("saves_s", "stays_direct"), [([0.1, 0, 0.1, 0.1, 0, 0.1], True), ([0.1, 0.1, 0.1], False)])
def test_only_saves_that_are_always_costly_count(saves_s, stays_direct):
    direct = DirectCalls(SimpleNamespace(flight=[]), None)
    call = SimpleNamespace(op=steps.CHANGE, is_alone=False)
    end = SimpleNamespace(state="done", client="a", address="a:1", values={"value": b"", "direct": b'"token"'})
    for _ in range(STREAK_MIN):
        direct.on_step(SimpleNamespace(op=steps.CHANGE, calls=[call]), end)
    for each in saves_s:
        direct.note_save(each)
    assert direct.accepts(call) == stays_direct
