"""Tests the job outputs that the cluster retains. At the end of some runs, each submitter fetches its outputs again,
and then all outputs are removed.
"""

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from tasksprint.selftest.participants.submitters import JobPlan, SimulatedSubmitter, SimulatedUser
from tasksprint.sim.participants.clients import SimulatedClient
from tasksprint.sim.runtime.world import SECOND_US, World
from tasksprint.sim.scenarios.cluster import SimulatedCluster
from tasksprint.submitter.job_watch import follow
from tasksprint.transfer.fetch import Fetcher
from tasksprint.wire import messages as wire

FETCHED_US = 300 * SECOND_US
ERASED_US = 30 * SECOND_US


class LaterFetcher(SimulatedSubmitter):
    """Fetches a job's outputs long after it has ended, as `tasksprint fetch` does."""

    async def _submit(self) -> None:
        connection = self.connect()
        fetcher = Fetcher(connection.identity)
        outcome = await follow(connection, self.plan.job_id, self.folder, fetcher, self)
        self.files = [path.read_bytes() for _, path in outcome.files]
        self.outcome, self.ended_us = outcome, self.world.now_us
        fetcher.close()
        await connection.close()


class JobRemover(SimulatedUser):
    """Sets a tiny retention limit, and then removes the given jobs (id, number) as `tasksprint remove` does."""

    def __init__(self, cluster: SimulatedCluster, name: str, jobs: list[tuple[str, int]]) -> None:
        super().__init__(cluster, name)
        self.jobs = jobs
        self.is_done = False

    def begin(self) -> None:
        self.spawn(self._remove())

    async def _remove(self) -> None:
        connection = self.connect()
        # Limit the retained outputs to a size of one byte, or to an age of one millisecond.
        rule = (1, 0) if self.world.seed // 8 % 2 else (0, 1)
        await connection.answer(lambda request: wire.KeepRuleRequest(request, *rule))
        for job_id, number in self.jobs:
            await connection.answer(lambda request: wire.RemoveRequest(request, job_id, number))  # noqa: B023
        self.is_done = True
        await connection.close()


Until = Callable[[Callable[[], bool], int, str], None]  # Waits for a condition, or fails the run with a complaint.


class OutputRetention:
    """Makes the jobs of some runs retain their outputs, and checks that these can be fetched and removed."""

    def __init__(self, world: World) -> None:
        self.happens = world.has("keeping", world.seed % 8 == 2 and not world.about)

    def plan(self, plan: JobPlan) -> None:
        if self.happens:
            plan.spec = replace(plan.spec, keep=True)

    def restart_keepers(self, cluster: SimulatedCluster) -> None:
        """Restart the clients that hold a job's outputs if all of them are down, so that the outputs can be fetched."""
        for row in cluster.shadow.world.retention.kept.values():
            holders = [client for client in cluster.clients if row.copies.get(client.name)]
            if not any(client.running for client in holders):
                for client in holders:
                    client.start()

    def fetch_again(self, cluster: SimulatedCluster, submitters: Iterable[SimulatedSubmitter], until: Until) -> None:
        """Fetch all fully retained outputs and compare them with the originals. `until` advances the simulation."""
        kept = {row.job_id for row in cluster.shadow.world.retention.kept.values() if row.is_whole}
        self.restart_keepers(cluster)
        for submitter in submitters:
            if submitter.plan.job_id not in kept:
                continue
            name = f"{submitter.name}-again"
            plan = JobPlan(submitter.plan.spec, submitter.plan.job_id, None)
            again = LaterFetcher(cluster, name, plan, cluster.folder / name, submitter.proof)
            again.start()
            until(lambda: again.outcome is not None, FETCHED_US, "retained outputs cannot be fetched")  # noqa: B023
            cluster.world.counters.hit("retained outputs fetched")
            if again.files != submitter.files:
                cluster.world.violate(
                    "kept", f"the retained outputs of {submitter.name} differ from those it first received"
                )
            again.kill()

    def remove_all(self, cluster: SimulatedCluster, until: Until) -> None:
        """Remove all ended jobs, and check that nothing of them remains in the state or on a client's disk."""
        if not self.happens:
            return
        whole = lambda: all(row.is_whole for row in cluster.shadow.world.retention.kept.values())  # noqa: E731
        until(whole, FETCHED_US, "the outputs to be retained are never fully copied")
        state = cluster.shadow.world
        jobs = [(job.job_id, job.number) for job in state.jobs.values() if job.number in state.registry.ended]

        def has_log(client: SimulatedClient) -> bool:
            return any(client.has_log(job_id) for job_id, _ in jobs)

        are_listed = state.rules.lists_removals
        away = [client for client in cluster.clients if has_log(client)][: cluster.world.between(0, 1)]
        for client in away:
            cluster.world.counters.hit("job removed while a client was down")
            client.crash()
        remover = JobRemover(cluster, "tidier", jobs)
        remover.start()
        until(lambda: remover.is_done, FETCHED_US, "ended jobs cannot be removed")
        for client in away:
            if not client.running:
                client.start()
        until(lambda: all(client.is_up or not client.running for client in away), FETCHED_US, "a client does not start")
        if are_listed:
            until(lambda: not any(map(has_log, cluster.clients)), ERASED_US, "a client keeps the log of a removed job")
        until(
            lambda: not cluster.shadow.world.retention.kept,
            FETCHED_US,
            "retained outputs are not removed although they exceed the quota",
        )
        until(
            lambda: not any(client.outputs() for client in cluster.clients),
            FETCHED_US,
            "removed outputs remain on a client's disk",
        )
        if left := [job_id for job_id, _ in jobs if cluster.shadow.job_number(job_id) is not None]:
            cluster.world.violate("kept", f"jobs {left} were removed, but still exist")
        cluster.world.counters.hit("jobs removed", len(jobs))
        remover.kill()
