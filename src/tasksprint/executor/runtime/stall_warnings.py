"""Warns the user about calls that are stuck because of missing machines, or because other jobs use up their limit."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Any

from tasksprint.executor.futures import Call
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError, ClusterUnavailable
from tasksprint.view.vocabulary import MAIL, Obstacle
from tasksprint.wire import queries

# The time without progress after which the cluster is asked for the reason. The delay doubles after each query, from
# CHECK_S up to CHECK_MAX_S.
CHECK_S, CHECK_MAX_S = 1.0, 30.0
# With an autoscaler, it is normal to wait this long for a machine. It is also the longest delay, as the reason changes.
AUTOSCALED_S = 5.0
_logger = logging.getLogger("tasksprint")

Fail = Callable[[Call[Any], str], None]


async def report_stalls(
    connection: ClusterConnection, job_id: str, calls: dict[int, Call[Any]], fail: Fail | None
) -> None:
    """Watch for stalls until cancelled, and report each reason once.

    Parameters:
        connection: The connection to the cluster.
        job_id: The Executor's job.
        calls: The calls on the cluster by task number, oldest first.
        fail: Called with a call that no machine can run and the reason, instead of logging a warning. It is given only
            for a local cluster, which cannot gain machines.
    """
    warnings = StallWarnings(calls, fail)
    last, stalled_s, delay_s, due_s = (0, 0), 0.0, CHECK_S, CHECK_S
    while True:
        await asyncio.sleep(CHECK_S)
        now = len(calls), next(reversed(calls), 0)  # Any progress changes this pair.
        if not now[0] or now != last:
            last, stalled_s, delay_s, due_s = now, 0.0, CHECK_S, CHECK_S
            continue
        stalled_s += CHECK_S
        if stalled_s < due_s:
            continue
        try:
            warnings.read(await connection.query(queries.JobStatus(job_id)), stalled_s)
        except ClusterUnavailable:
            warnings.warn_of_outage(connection.tunnels)
        except ClusterError:
            pass  # The calls' futures report that the job is over.
        delay_s = min(2 * delay_s, AUTOSCALED_S if warnings.is_autoscaled else CHECK_MAX_S)
        due_s = stalled_s + delay_s


class StallWarnings:
    """Turns the status of a stalled job into warnings that have not been given yet."""

    def __init__(self, calls: dict[int, Call[Any]], fail: Fail | None) -> None:
        self._calls, self._fail = calls, fail
        self._reported: set[tuple[int, str]] = set()
        self._reported_restarts: set[tuple[int, str]] = set()
        self._has_reported_limit = self._has_reported_outage = False
        self._autoscaler_error = ""  # The latest one that was reported.
        self.is_autoscaled = False

    def read(self, status: dict[str, Any], stalled_s: float) -> None:
        autoscaler = status.get("autoscaler", {})
        self.is_autoscaled, self._has_reported_outage = bool(autoscaler), False
        why, error = autoscaler.get("why", ""), autoscaler.get("error", "")
        # A task that has got a machine is reported again if it loses it.
        stuck = {row["task"] for row in status.get("unplaceable_tasks", ())}
        self._reported = {key for key in self._reported if key[0] in stuck}
        if error or not autoscaler or stalled_s >= AUTOSCALED_S:
            rows = zip(status.get("unplaceable_tasks", ()), status.get("unplaceable", ()), strict=False)
            for row, sentence in rows:
                self._report_unplaceable(row, sentence, why and f"; {why}")
                self._autoscaler_error = error
        if error not in ("", self._autoscaler_error):
            self._autoscaler_error = error
            _logger.warning("the cluster may get fewer machines than it needs: %s", error)
        for row in status.get("restarted_tasks", ()):
            self._report_restart(row)
        # Waiting for a limit is normal, so one warning is enough.
        for row in status.get("limited_tasks", ()) if self._fail is None else ():
            if not self._has_reported_limit and (call := self._calls.get(row["task"])) is not None:
                self._has_reported_limit = True
                _logger.warning("%s %s", call, row["reason"])

    def _report_restart(self, row: dict[str, Any]) -> None:
        call, has_died = self._calls.get(row["task"]), row.get("code") == "client_died"
        # A death restarts every call that the client had, so one of them stands for all.
        key = (0 if has_died else row["task"], row["reason"])
        if key not in self._reported_restarts and not (has_died and (call is None or self._fail is not None)):
            self._reported_restarts.add(key)
            _logger.warning("%s %s", call or f"task {row['task']}", row["reason"])

    def _report_unplaceable(self, row: dict[str, Any], sentence: str, suffix: str) -> None:
        call, reason = self._calls.get(row["task"]), row["reason"] + suffix
        # A task that collects the calls of actors is for one client, and is killed once that has left.
        if (row["task"], reason) in self._reported or row.get("name") == MAIL:
            return
        self._reported.add((row["task"], reason))
        if call is not None and self._fail is not None and row["code"] == Obstacle.NO_SUITABLE_CLIENT:
            self._fail(call, reason)
        # Do not warn that a local cluster has no client, since its client is just still starting.
        elif self._fail is None or row["code"] != Obstacle.NO_CLIENT:
            _logger.warning("%s", f"{call} {reason}" if call is not None else sentence + suffix)

    def warn_of_outage(self, tunnels: Sequence[str]) -> None:
        if self._fail is not None or self._has_reported_outage:
            return
        self._has_reported_outage = True
        if tunnels:
            _logger.warning(
                "no coordinator answers through the tunnel at %s. If it has closed, open it again: the calls of an "
                "Executor with a `name` continue meanwhile, but those of others are cancelled",
                ", ".join(tunnels),
            )
        else:
            _logger.warning(
                "no coordinator answers, so the calls wait for up to `grace_s` seconds; if `tasksprint up` has started "
                "the cluster, run that command again"
            )
