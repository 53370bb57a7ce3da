"""How long a call that holds an actor's handle waits for a silent script."""

from types import SimpleNamespace

import pytest

from tasksprint.limits import GRACE_S
from tasksprint.worker.letters import mailbox, sending


@pytest.mark.parametrize(
    ("grace", "limit_s"),
    [(None, sending.SILENCE_S), (b"5.0", sending.SILENCE_S), (b"900.0", 900), ("unseen", GRACE_S)],
)
def test_a_call_waits_for_the_grace_time_of_its_script(tmp_path, monkeypatch, grace, limit_s):
    clock = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr(sending, "time", clock)
    if grace != "unseen":
        (tmp_path / mailbox.PRESENCE).write_bytes(b"mark")
    if isinstance(grace, bytes):
        (tmp_path / sending.GRACE).write_bytes(grace)
    silence = sending.Silence(tmp_path)
    for now_s in (0, limit_s - 1, limit_s + 1):
        clock.monotonic = lambda now_s=now_s: now_s
        assert silence.is_too_long() == (now_s > limit_s)
