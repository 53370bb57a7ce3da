"""Keeps the machines of `Cluster.ssh` in their cluster while the script runs.

Each machine that is up has an idle SSH session, which ends when the machine does. It is then started again as soon as
it answers, and so is one that could not start at first. The sessions also pace the machines' keepalives.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from tasksprint.deploy.deployment import Deployment, Report, load_deployment
from tasksprint.deploy.errors import HostFailed
from tasksprint.deploy.ssh import STOPPED, Machines
from tasksprint.submitter.errors import ClusterError

RENEWAL_S = 300
# The pauses between the tries for a machine double, up to a limit for members and another for those that never were.
FIRST_PAUSE_S, MEMBER_PAUSE_S, NEWCOMER_PAUSE_S = 1.0, 8.0, 60.0


class Keeper:
    def __init__(self, deployment: Deployment, machines: Machines, warn: Report, on_start: Callable[[], None]) -> None:
        self._deployment, self._machines, self._warn, self._on_start = deployment, machines, warn, on_start
        self._has_majority = True

    async def keep(self, host: str) -> None:
        """Run until it is cancelled, or the user has stopped the cluster."""
        order, pause_s = self._machines.order, FIRST_PAUSE_S
        while True:
            if host in order.up:
                with suppress(HostFailed):
                    await self._machines.calls.run(host, "cat", None, RENEWAL_S)
                pause_s = FIRST_PAUSE_S
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, MEMBER_PAUSE_S if host in self._deployment.places else NEWCOMER_PAUSE_S)
            if (record := load_deployment(self._deployment.cluster)) is None or STOPPED in record.settings:
                return
            if host in order.up and await self._machines.is_running(host):
                continue
            order.up.discard(host)
            self._check_majority()
            with suppress(ClusterError):
                if await order.retry(host):
                    self._on_start()
                    self._check_majority()

    def _check_majority(self) -> None:
        coordinators = [host for host, id in self._deployment.places.items() if id]
        down = [host for host in coordinators if host not in self._machines.order.up]
        had_majority, self._has_majority = self._has_majority, 2 * len(down) < len(coordinators)
        if had_majority and not self._has_majority:
            self._warn(
                f"the calls wait, because the coordinators have no majority without {' and '.join(down)}: each machine "
                "is started again as soon as SSH reaches it"
            )
