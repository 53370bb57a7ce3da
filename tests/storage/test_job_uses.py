"""The records of which jobs have used a client's shared data."""

import pytest

from tasksprint.limits import ENDED_JOBS_DAYS
from tasksprint.storage import job_uses
from tasksprint.storage.job_uses import JobUses


def test_a_job_that_is_too_old_to_be_removed_does_not_hold_an_item_forever(tmp_path, monkeypatch):
    times = iter([0, *[ENDED_JOBS_DAYS * 86_400 + 1] * 5])
    uses = JobUses(tmp_path / "uses.db", lambda: next(times))
    for job in ("ancient", "older", "newer"):
        uses.add("item", job, "anna")
    uses.expire()
    assert uses.remove([("older", ""), ("newer", "")]) == ["item"]
    monkeypatch.setattr(job_uses, "USES_KEPT", 0)
    uses.add("item", "newest", "anna")
    uses.expire()
    assert uses.remove([("newest", "")]) == []


@pytest.mark.warns
def test_a_damaged_database_is_set_aside(tmp_path):
    (tmp_path / "uses.db").write_text("not a database" * 100)
    uses = JobUses(tmp_path / "uses.db", lambda: 0)
    assert uses.remove([("job", "")]) == []
    uses.add("item", "job", "anna")
    assert uses.remove([("job", "")]) == ["item"]
    assert (tmp_path / "uses.db.unreadable-1").exists()
