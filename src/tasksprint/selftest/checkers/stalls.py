"""Checks that a client that returns as the same process does not count against any task.

No task can then have lost more clients than there were sessions that ended without such a return.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice

from tasksprint.selftest.checkers.deaths import registered_in_this_entry
from tasksprint.sim.observers.checker import Checker
from tasksprint.view import Machine
from tasksprint.view.operations import AnyOperation, Register
from tasksprint.view.state.records import process_of

TASKS_CHECKED = 200  # The number of open tasks to check per job.


class StalledClientChecker(Checker):
    name = "stalls"
    promise = "a client that returns as the same process does not count against its tasks"

    def __init__(self) -> None:
        self._sessions = 0  # The sessions that were not followed by one of the same process.
        self._processes: dict[str, int] = {}  # The process of each client's latest session under the new rules.

    def after_entry(self, machine: Machine, operations: Sequence[AnyOperation]) -> None:
        names = [one.client for one in operations if isinstance(one, Register)]
        names = [name for name in names if registered_in_this_entry(machine, name)]
        for name in names:
            process = process_of(machine.world.clients[name].nonce)
            self._sessions += self._processes.pop(name, None) != process or names.count(name) > 1
            if machine.world.rules.remembers_blamed_clients:
                self._processes[name] = process
        died = self._sessions - len(machine.world.live_clients)
        for job in machine.running_jobs() if names else ():
            for number in islice(job.open, TASKS_CHECKED):
                if (deaths := job.tasks[number].deaths) > died:
                    self.fail(f"task {job.number}/{number} is blamed for {deaths} deaths, but only {died} can be real")
