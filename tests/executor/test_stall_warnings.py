"""A call that no machine can run fails on a local cluster, and causes one warning on a remote cluster."""

from __future__ import annotations

import asyncio
import json
import logging
from typing import Any

import pytest

from tasksprint.executor.runtime import stall_warnings
from tasksprint.submitter.connection import ClusterConnection

NEEDS = "is to run, but no live client has what it needs: 200 slots"
WHY = [f"task 2 (f) {NEEDS}", "task 3 (f) is to run, but no client is alive"]
ROWS = [
    {"task": 2, "code": "no_suitable_client", "reason": NEEDS},
    {"task": 3, "code": "no_client", "reason": "is to run, but no client is alive"},
]
STATUS = {"unplaceable": WHY, "unplaceable_tasks": ROWS}
CALLS: Any = {2: "call 1 (f)", 3: "call 2 (f)"}


def run_checks(times: int, fail: Any) -> list[str]:
    """Run the stall check until it has made `times` queries, and return the queries."""
    asked: list[str] = []

    async def scenario() -> None:
        enough = asyncio.Event()

        class FakeConnection:
            query = ClusterConnection.query

            async def answer(self, make: Any) -> bytes:
                asked.append(make(1).what)
                if len(asked) == times:
                    enough.set()
                return json.dumps(STATUS).encode()

        explaining = asyncio.create_task(stall_warnings.report_stalls(FakeConnection(), "abc", CALLS, fail))  # type: ignore[arg-type]
        await enough.wait()
        explaining.cancel()

    asyncio.run(scenario())
    return asked


def test_each_reason_for_a_stall_is_logged_once(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(stall_warnings, "CHECK_S", 0)
    with caplog.at_level(logging.WARNING, "tasksprint"):
        assert run_checks(3, None) == ["job:abc"] * 3
    expected = [f"call 1 (f) {NEEDS}", "call 2 (f) is to run, but no client is alive"]
    assert sorted(record.getMessage() for record in caplog.records) == expected


def test_a_call_that_no_machine_can_run_fails_on_a_local_cluster(monkeypatch, caplog) -> None:
    """A call does not fail merely because the only client is restarting."""
    monkeypatch.setattr(stall_warnings, "CHECK_S", 0)
    failed: list[tuple[Any, str]] = []
    run_checks(3, lambda call, why: failed.append((call, why)))
    assert failed == [("call 1 (f)", NEEDS)]
    assert not caplog.records


@pytest.mark.parametrize(("fail", "expected"), [(None, ["call 1 (f) first", "call 1 (f) second"]), (print, [])])
def test_each_death_of_a_remote_client_causes_one_warning(caplog, fail, expected) -> None:
    warnings = stall_warnings.StallWarnings(CALLS, fail)
    for reason in ("first", "first", "second"):
        rows = [{"task": task, "code": "client_died", "reason": reason} for task in (1, 2, 3)]
        warnings.read({"restarted_tasks": rows}, 1)
    assert caplog.messages == expected


def test_an_outage_behind_a_tunnel_does_not_promise_the_grace_time(caplog) -> None:
    stall_warnings.StallWarnings(CALLS, None).warn_of_outage(["127.0.0.1:7101"])
    assert "tunnel at 127.0.0.1:7101" in caplog.text and "`name`" in caplog.text and "grace_s" not in caplog.text
