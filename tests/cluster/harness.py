"""A harness that runs jobs on a local cluster, kills its processes, and checks that each fault took effect.

Nothing here relies on a fixed delay. A test injects a fault when it sees that the job is partly done. It then waits for
the consequences, with a timeout, by querying the cluster (`status`, `watch`).
"""

import asyncio
import contextlib
import json
import os
import signal
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil
import uvloop
from tests.cluster.cut import Cut
from tests.waiting import TIMEOUT_S, wait_until_async

from tasksprint import limits
from tasksprint.local.cluster import LocalCluster, free_ports
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.job_watch import Outcome, follow
from tasksprint.submitter.new_jobs import new_job_id, submit
from tasksprint.transfer.fetch import Fetcher
from tasksprint.view.operations import JobSpec
from tasksprint.wire import messages as wire

STACK_DUMP_WAIT_S = 1.0
DIAGNOSED_TASKS_MAX = 50  # The maximum number of tasks per job that the diagnostics explain.


class JobEndedEarly(AssertionError):
    """The job ended before it reached the state that the test was waiting for. The test may try again."""


@dataclass
class ClusterHarness:
    """A running cluster and a submitter's connection to it."""

    cluster: LocalCluster
    connection: ClusterConnection
    fetcher: Fetcher
    # With the option `proxied`: the proxies between client-1 and each coordinator, by coordinator ID, and those through
    # which other processes fetch from each client.
    coordinator_proxies: dict[int, Cut] = field(default_factory=dict)
    client_proxies: list[Cut] = field(default_factory=list)

    async def start(self, spec: JobSpec, program: bytes = b"") -> str:
        job_id = new_job_id()
        await submit(self.connection, job_id, spec, program)
        return job_id

    async def until(self, job_id: str, condition: Callable[[wire.JobUpdate], bool]) -> wire.JobUpdate:
        """Wait for the first update of the job that satisfies `condition`, and return it."""
        known = 0
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                update = await self.connection.watch(job_id, known)
                assert update.state in ("running", "finishing"), f"{update.state}: {update.error}"
                if condition(update):
                    return update
                if update.state != "running":
                    raise JobEndedEarly("the job ended before the fault could be injected")
                known = update.number

    async def wait_until_partly_done(self, job_id: str, at_least: int = 1) -> wire.JobUpdate:
        """Wait until at least `at_least` tasks of the job are done and others are still unfinished."""
        return await self.until(job_id, lambda update: at_least <= update.done < update.started)

    async def end(self, job_id: str) -> Outcome:
        """Wait for the job to end, download its output files, and return its outcome."""
        folder = self.cluster.folder / "outputs" / job_id
        folder.mkdir(parents=True)
        async with asyncio.timeout(TIMEOUT_S):
            return await follow(self.connection, job_id, folder, self.fetcher)

    async def status(self, what: str) -> Any:
        return json.loads(await self.connection.answer(lambda request: wire.StatusRequest(request, what)))

    async def coordinators(self) -> dict[int, dict[str, Any]]:
        """Return the status of each coordinator that responds, by coordinator ID."""
        reports = {}
        for address in self.cluster.coordinators:
            data = await self.connection.one(address, lambda request: wire.StatusRequest(request, "self"))
            if data is not None:
                report = json.loads(data)
                reports[report["id"]] = report
        return reports

    async def leader(self) -> dict[str, Any]:
        async def find() -> dict[str, Any] | None:
            return next((report for report in (await self.coordinators()).values() if report["leading"]), None)

        return await wait_until_async(find, "no coordinator leads")

    async def wait_for_clients(self, count: int) -> None:
        async def has_count() -> bool:
            return len((await self.status("cluster"))["clients"]) == count

        await wait_until_async(has_count, f"the cluster does not have {count} live clients")

    def pid(self, name: str) -> int:
        child = self.cluster.members[name].child
        assert child is not None
        return child.pid

    async def wait_for_restart(self, name: str, pid: int) -> None:
        """Wait until the member `name` has a process other than `pid`. A job can end before the restart happens."""
        await wait_until_async(lambda: self.pid(name) != pid, f"{name} was not restarted")

    def send_sigkill(self, name: str) -> int:
        """Send SIGKILL to the member `name` (but not to its process group), and return its PID."""
        pid = self.pid(name)
        os.kill(pid, signal.SIGKILL)
        return pid

    async def kill(self, *names: str) -> None:
        """Kill these members and wait until they have exited. The cluster must have `supervise=False`."""
        for name in names:
            self.send_sigkill(name)
        for name in names:
            await self.cluster.members[name].stopped.wait()

    def restart_members(self, *names: str) -> None:
        for name in names:
            member = self.cluster.members[name]
            member.ready = None
            member.stopped.clear()
            self.cluster.start_again(name)

    def children(self, name: str, text: str) -> list[psutil.Process]:
        """Return the descendants of the member `name` whose command line contains `text`."""
        found = []
        for process in psutil.Process(self.pid(name)).children(recursive=True):
            with contextlib.suppress(psutil.NoSuchProcess, psutil.ZombieProcess):
                if text in " ".join(process.cmdline()):
                    found.append(process)
        return found


async def print_diagnostics(cluster: LocalCluster, connection: ClusterConnection) -> None:
    """Print the cluster's status and each process's stack dump and latest output, to help debug a failed test."""

    async def ask(what: str) -> Any:
        reply = None
        for address in cluster.coordinators:
            reply = reply or await connection.one(address, lambda request: wire.StatusRequest(request, what))
        print(what, "no answer" if reply is None else reply.decode())
        return json.loads(reply or b"{}")

    await ask("cluster")
    for job in await ask("jobs"):
        if job["state"] in ("running", "finishing"):
            await ask(f"job:{job['job']}")
            for task in range(1, min(job["started"], DIAGNOSED_TASKS_MAX) + 1):
                await ask(f"why:{job['job']}:{task}")
    started = [(member, member.child) for member in cluster.members.values() if member.child is not None]
    for member, child in started:
        if member.ready is not None and child.exit_code is None:
            os.kill(child.pid, signal.SIGUSR1)
    await asyncio.sleep(STACK_DUMP_WAIT_S)
    for member, child in started:
        print(f"--- {member.name}, process {child.pid}, exit code {child.exit_code}\n{child.tail}")


@contextlib.asynccontextmanager
async def running_cluster(
    folder: Path, *, clients: int = 1, proxied: bool = False, settled: bool = True, **options: Any
) -> AsyncIterator[ClusterHarness]:
    """Run a cluster in `folder`, and print diagnostics if the test fails.

    With `proxied`, the clients are connected through proxies that a test can cut. Without `settled`, the test begins
    while the daemons are still starting. The other options are those of `LocalCluster`.
    """
    async with contextlib.AsyncExitStack() as stack:
        proxies = stack.enter_context(contextlib.ExitStack())  # They are closed after the cluster.
        cluster = LocalCluster(data_dir=folder, clients=0 if proxied else clients, **options)
        await stack.enter_async_context(cluster)
        connection = ClusterConnection(cluster.coordinators, cluster.identity, patience_ms=limits.LOCAL_SUBMIT_MS)
        fetcher = Fetcher(cluster.identity)
        harness = ClusterHarness(cluster, connection, fetcher)
        try:
            if proxied:
                _add_proxied_clients(harness, clients, proxies)
            elif settled:
                await asyncio.wait_for(cluster.settled(), TIMEOUT_S)  # A test may count on each of its clients.
            yield harness
        except BaseException:
            await print_diagnostics(cluster, connection)
            raise
        finally:
            fetcher.close()
            await connection.close()


def _add_proxied_clients(harness: ClusterHarness, count: int, proxies: contextlib.ExitStack) -> None:
    cluster = harness.cluster
    for number, address in enumerate(cluster.coordinators, 1):
        harness.coordinator_proxies[number] = proxies.enter_context(Cut(address))
    for number, port in enumerate(free_ports(count), 1):
        listen = f"127.0.0.1:{port}"
        harness.client_proxies.append(proxy := proxies.enter_context(Cut(listen)))
        addresses = (
            [cut.address for cut in harness.coordinator_proxies.values()] if number == 1 else cluster.coordinators
        )
        extra = ["--coordinators", ",".join(addresses), "--listen", listen, "--advertise", proxy.address]
        cluster.add_client(f"client-{number}", *extra)


OnCluster = Callable[[Callable[[ClusterHarness], Awaitable[None]]], None]


@contextlib.contextmanager
def shared_cluster(
    make: Callable[[Path], AbstractAsyncContextManager[Any]], folder: Path
) -> Iterator[Callable[..., None]]:
    """Share one cluster among the tests of a module.

    Yield a function `on_cluster(scenario)` that runs `scenario(harness)`, where `harness` is the value of the context
    manager that `make` returns. If a scenario fails, the cluster is shut down and the next scenario gets a new one.
    """
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        active: list[tuple[AbstractAsyncContextManager[Any], Any]] = []

        async def run_scenario(scenario: Callable[[Any], Awaitable[None]]) -> None:
            async with asyncio.timeout(3 * TIMEOUT_S):
                await scenario(active[0][1])

        def on_cluster(scenario: Callable[[Any], Awaitable[None]]) -> None:
            if not active:
                context = make(Path(tempfile.mkdtemp(dir=folder)))
                active.append((context, runner.run(context.__aenter__())))
            try:
                runner.run(run_scenario(scenario))
            except BaseException as error:
                context, _ = active.pop()
                runner.run(context.__aexit__(type(error), error, error.__traceback__))  # This prints the diagnostics.
                raise

        try:
            yield on_cluster
        finally:
            for context, _ in active:
                runner.run(context.__aexit__(None, None, None))


def output_contents(outcome: Outcome) -> list[bytes]:
    """Return the contents of a successful job's output files, in order."""
    assert outcome.state == "done", outcome.error
    return [path.read_bytes() for _, path in outcome.files]
