"""Tells the user of machines that have other versions of packages than the script, and of those that are left out.

There is one warning for each version, which names the machines that report it within a second. It is logged instead if
warnings are errors. The versions come from the packages' metadata, as it is at the Executor's first call. On a
long-running cluster, an actor or a call with a `quorum` is checked only when its first task on a machine ends.
"""

from __future__ import annotations

import logging
from collections import deque
from concurrent.futures import Future
from typing import Any

from tasksprint.basics.names import host_of, plain
from tasksprint.basics.user_warnings import warn_user
from tasksprint.executor.runtime.restart_warnings import GATHER_S, ID_CHARS, UNFIT
from tasksprint.executor.runtime.thread import SessionThread
from tasksprint.submitter.caller_job import End
from tasksprint.view.vocabulary import Restart
from tasksprint.worker.packages import differences, distributions
from tasksprint.worker.packages.differences import Difference
from tasksprint.worker.pickling import notices

MACHINES_SHOWN = 10
VERDICT_S = 5.0  # A call that has run this long since it was moved has found a machine that suits it.
_logger = logging.getLogger("tasksprint")


class VersionWarnings:
    """Gives one warning for each version of a package, with the machines that report it at about the same time."""

    def __init__(self, thread: SessionThread) -> None:
        self._thread, self._caller = thread, ""
        self._received: deque[Difference] = deque()  # Any thread appends to it.
        # The session's thread:
        self._machines: dict[Difference, set[str]] = {}  # The keys have no machine.
        self._reported: set[Difference] = set()
        self._is_due = False

    def listen(self, caller: str) -> None:
        """Take the notices of the workers of this caller. Any thread may call this."""
        self._caller = caller
        notices.version_listeners[caller] = self.receive

    def close(self) -> None:
        notices.version_listeners.pop(self._caller, None)
        self.report()

    def receive(self, text: str) -> bool:
        """Take a notice if it is about a version, and return whether it is. Any thread may call this."""
        if (difference := differences.of_notice(text)) is not None:
            self._received.append(difference)
            self._thread.post(self._report_soon)
        return difference is not None

    def _report_soon(self) -> None:
        if not self._is_due:
            self._is_due = True
            self._thread.later(GATHER_S, self.report)

    def report(self) -> None:
        """Warn of the packages that the script has imported too. The others wait, because it may yet import them."""
        self._is_due = False
        while self._received:
            each = self._received.popleft()
            self._machines.setdefault(each._replace(machine=""), set()).add(each.machine)
        if not (new := sorted(self._machines.keys() - self._reported)):
            return
        here = distributions.installed()
        if due := [it for it in new if it.package in here and distributions.is_imported(here[it.package].modules())]:
            self._reported.update(due)
            text = plain(differences.warning([it._replace(machine=_listed(self._machines[it])) for it in due]))
            try:
                warn_user(text)
            except RuntimeWarning:  # Warnings are errors, but this thread has nobody to raise one to.
                _logger.warning("%s", text)


class LeftOutWarnings:
    """Names each machine once that cannot run calls which others can. It belongs to the session's thread.

    If no machine can run a call, its exception says why, and there is no warning.
    """

    def __init__(self, thread: SessionThread) -> None:
        self._thread = thread
        self._moved: dict[int, list[Restart]] = {}  # By task, until it is known whether another machine can run it.
        self._due: list[Restart] = []
        self._futures: dict[int, Future[Any]] = {}  # The end of a task does not show whether its call has raised.
        self._named: set[str] = set()

    def on_restart(self, restart: Restart) -> None:
        if restart.cause == UNFIT and restart.client not in self._named:
            self._moved.setdefault(restart.task, []).append(restart)
            self._thread.later(VERDICT_S, lambda: self._confirm(restart.task))

    def follow(self, task: int, future: Future[Any]) -> None:
        """Record the future of a task that has restarted."""
        if task in self._moved:
            self._futures[task] = future

    def on_end(self, end: End) -> None:
        if end.task in self._moved and end.state != "done":
            del self._moved[end.task]
            self._futures.pop(end.task, None)
        elif end.task in self._moved:
            self._confirm(end.task)

    def _confirm(self, task: int) -> None:
        if task in self._moved and not self._due:
            self._thread.later(GATHER_S, self.report)
        self._due += self._moved.pop(task, ())

    def report(self) -> None:
        raised = {it.task for it in self._due if _has_raised(self._futures.pop(it.task, None))}
        due = {it.client: it for it in self._due if it.client not in self._named and it.task not in raised}
        self._due = []
        self._named.update(due)
        by_error: dict[str, list[Restart]] = {}
        for restart in due.values():
            by_error.setdefault(restart.detail.partition(":")[0], []).append(restart)
        for group in by_error.values():
            names = _listed({f"{it.client[:ID_CHARS]} on {host_of(it.address)}" for it in group})
            who = f"the clients {names} are" if len(group) > 1 else f"the client {names} is"
            reason = " ".join(group[0].detail.split())
            _logger.warning("%s", plain(f"{who} left out, and others run the calls: {reason}"))

    def close(self) -> None:
        self._moved.clear()
        self.report()


def _has_raised(future: Future[Any] | None) -> bool:
    return future is not None and future.done() and (future.cancelled() or Future.exception(future) is not None)


def _listed(names: set[str]) -> str:
    more = f" and {len(names) - MACHINES_SHOWN} more" if len(names) > MACHINES_SHOWN else ""
    return ", ".join(sorted(names)[:MACHINES_SHOWN]) + more
