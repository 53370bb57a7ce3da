"""Warns the user about calls that are stuck because of missing machines, or because other jobs use up their limit."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Any

from tasksprint.executor.futures import Call
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.vocabulary import MAIL, Obstacle
from tasksprint.wire import queries

# The time without progress after which the cluster is asked for the reason. The delay doubles after each query, from
# CHECK_S up to CHECK_MAX_S.
CHECK_S, CHECK_MAX_S = 1.0, 30.0
_logger = logging.getLogger("tasksprint")


async def report_stalls(
    connection: ClusterConnection,
    job_id: str,
    calls: dict[int, Call[Any]],
    fail: Callable[[Call[Any], str], None] | None,
) -> None:
    """Watch for stalls until cancelled, and report each reason once.

    Parameters:
        connection: The connection to the cluster.
        job_id: The Executor's job.
        calls: The calls on the cluster by task number, oldest first.
        fail: Called with a call that no machine can run and the reason, instead of logging a warning. It is given only
            for a local cluster, which cannot gain machines.
    """
    reported: set[tuple[int, str]] = set()
    has_reported_limit = False
    last, stalled_s, delay_s = (0, 0), 0.0, CHECK_S
    while True:
        await asyncio.sleep(CHECK_S)
        now = len(calls), next(reversed(calls), 0)  # Any progress changes this pair.
        if not now[0] or now != last:
            last, stalled_s, delay_s = now, 0.0, CHECK_S
            continue
        stalled_s += CHECK_S
        if stalled_s < delay_s:
            continue
        stalled_s, delay_s = 0.0, min(2 * delay_s, CHECK_MAX_S)
        with contextlib.suppress(ClusterError):  # Connection errors are reported through the calls' futures.
            report = await connection.query(queries.JobStatus(job_id))
            for row, sentence in zip(report.get("unplaceable_tasks", ()), report.get("unplaceable", ()), strict=False):
                call, reason = calls.get(row["task"]), row["reason"]
                # A task that collects the calls of actors is for one client, and is killed once that has left.
                if (row["task"], reason) in reported or row.get("name") == MAIL:
                    continue
                reported.add((row["task"], reason))
                if call is not None and fail is not None and row["code"] == Obstacle.NO_SUITABLE_CLIENT:
                    fail(call, reason)
                # Do not warn that a local cluster has no client, since its client is just still starting.
                elif fail is None or row["code"] != Obstacle.NO_CLIENT:
                    _logger.warning("%s", f"{call} {reason}" if call is not None else sentence)
            # Waiting for a limit is normal, so one warning is enough.
            for row in report.get("limited_tasks", ()) if fail is None else ():
                if not has_reported_limit and (call := calls.get(row["task"])) is not None:
                    has_reported_limit = True
                    _logger.warning("%s %s", call, row["reason"])
