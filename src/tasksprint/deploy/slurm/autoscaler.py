"""The autoscaler, which submits and cancels Slurm jobs as `tasksprint.autoscaling_policy` decides.

It runs inside the `tasksprint host` process on Slurm's login machine, and uses these files in that host's directory:

- `scaling.json` has the settings. `up slurm` replaces the file, and the autoscaler rereads it in each round.
- `submitting` exists while the outcome of a submission is unknown.
- `stop` is created by `tasksprint down`, possibly on another login machine.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import time
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from tasksprint import autoscaling_policy
from tasksprint.autoscaling_policy import Allocation, Phase, Plan, Rules
from tasksprint.deploy import shared_folder
from tasksprint.deploy.deployment import Report
from tasksprint.deploy.errors import DeployError
from tasksprint.deploy.slurm import batch, commands, heartbeat
from tasksprint.deploy.slurm.batch import BatchOptions
from tasksprint.deploy.slurm.commands import Element, Slurm
from tasksprint.deploy.slurm.heartbeat import login_folder
from tasksprint.storage.unreadable import why_too_new
from tasksprint.submitter.connection import ClusterConnection, session
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.login import write_private
from tasksprint.transport import Identity
from tasksprint.units import counted
from tasksprint.view.placement.demand import Demand
from tasksprint.wire import messages as wire
from tasksprint.wire import queries

# The bounds on the pause between two scaling rounds, which is otherwise a quarter of the idle timeout.
ROUND_MIN_S, ROUND_MAX_S = 1.0, 10.0
QUIET_S = 120.0  # The interval between queries to Slurm while there are neither tasks nor allocations.
STOP_POLL_S = 0.5
PHASES = {"PENDING": Phase.PENDING, "CONFIGURING": Phase.PENDING, "COMPLETING": Phase.ENDING}
SETTINGS_VERSION = 1


class ScalingSettings(Struct, frozen=True):
    """The contents of `scaling.json`."""

    rules: Rules
    options: BatchOptions
    # Every value that sbatch's --clusters option has had ("" if not given). Our jobs may be on any of these Slurm
    # clusters.
    clusters: tuple[str, ...] = ()
    version: int = SETTINGS_VERSION  # Release 0.3 wrote none.

    def save(self, cluster: str) -> None:
        """Replace the settings. Raises DeployError if a later release has written them."""
        path = login_folder(cluster) / "scaling.json"
        _check_version(path)
        write_private(path, msgspec.json.format(msgspec.json.encode(self)) + b"\n")


def _check_version(path: Path) -> None:
    with suppress(OSError):
        if reason := why_too_new(path.read_bytes(), SETTINGS_VERSION):
            raise DeployError(f"{path} cannot be read: {reason}; use the later release")


def load_settings(cluster: str) -> ScalingSettings:
    path = login_folder(cluster) / "scaling.json"
    _check_version(path)
    try:
        return msgspec.json.decode(path.read_bytes(), type=ScalingSettings)
    except (OSError, msgspec.DecodeError) as error:
        raise DeployError(f"{path} cannot be read ({error}): run `tasksprint up slurm` with --max again") from None


def stop_file(cluster: str) -> Path:
    return login_folder(cluster) / "stop"


def job_name(cluster: str) -> str:
    """Return the name of the cluster's Slurm jobs.

    The name includes a hash of the cluster's directory, to distinguish clusters that have the same name.
    """
    return f"tasksprint-{cluster}-{hashlib.sha256(bytes(batch.cluster_folder(cluster).resolve())).hexdigest()[:6]}"


async def list_elements(slurm: Slurm, cluster: str, clusters: tuple[str, ...]) -> list[Element]:
    """Return the Slurm jobs of the TaskSprint cluster `cluster`, searching the Slurm clusters named in `clusters`."""
    found = {}
    for name in clusters or ("",):
        for element in await slurm.find(*commands.cluster_options(name), f"--name={job_name(cluster)}"):
            found[element.id] = element
    return list(found.values())


async def run(cluster: str, report: Report) -> None:
    """Scale the cluster until `down` is run, and then cancel its allocations. Raises DeployError."""
    if other := heartbeat.other_host(cluster):
        raise DeployError(f"the autoscaler of cluster {cluster} is already running on {other}")

    async def beat() -> None:
        while True:
            heartbeat.write(cluster)
            await asyncio.sleep(heartbeat.BEAT_S)

    beating = asyncio.create_task(beat())
    try:
        with Slurm() as slurm:
            await Autoscaler(cluster, slurm, report).run()
    finally:
        beating.cancel()
        heartbeat.remove(cluster)


class Autoscaler:
    """Periodically reads the cluster's demand and Slurm's queue, and does what `autoscaling_policy.decide` returns."""

    def __init__(self, cluster: str, slurm: Slurm, report: Report) -> None:
        self._cluster, self._slurm, self._report = cluster, slurm, report
        self._settings = load_settings(cluster)
        self._submitting = login_folder(cluster) / "submitting"
        self._memory = autoscaling_policy.initial_memory(time.monotonic(), was_submitting=self._submitting.exists())
        self._quiet_until_s = 0.0
        self._last_message = ""
        # The reasons that Slurm last gave for why jobs are pending. Only new reasons are logged.
        self._reasons: set[str] = set()

    async def run(self) -> None:
        folder, stop = login_folder(self._cluster), stop_file(self._cluster)
        next_round_s = 0.0
        while not stop.exists():
            if time.monotonic() >= next_round_s and (folder / "host.json").exists():
                try:
                    await self._connect_and_scale(folder)
                except (ClusterError, OSError) as error:
                    self._log(f"{error}; retrying")
                next_round_s = time.monotonic() + min(ROUND_MAX_S, max(ROUND_MIN_S, self._settings.rules.idle_s / 4))
            await asyncio.sleep(STOP_POLL_S)
        # Cancel the allocations while the coordinator still runs, so that their clients can deregister and no attempt
        # counts as lost.
        await self._slurm.cancel(lambda: list_elements(self._slurm, self._cluster, self._settings.clusters))

    async def _connect_and_scale(self, folder: Path) -> None:
        member = shared_folder.member_file(folder)
        if member is None:
            raise DeployError(f"the coordinator's member.json in {folder} cannot be read")
        addresses = list(shared_folder.addresses([member]).values())
        async with session(addresses, Identity(member.secret.encode(), member.cluster, "command")) as connection:
            await self.scale(connection)

    async def scale(self, connection: ClusterConnection) -> None:
        """Perform one scaling round. Nothing is changed unless both the TaskSprint cluster and Slurm answer."""
        settings = load_settings(self._cluster)
        if settings.options != self._settings.options:
            self._memory = autoscaling_policy.after_new_options(self._memory, time.monotonic())
        self._settings = settings
        demand = msgspec.convert(await connection.query(queries.MeasureDemand()), Demand)
        has_work = bool(demand.tasks or settings.rules.minimum)
        # Take the time before reading Slurm's queue, so that the listing is at least this recent.
        now_s = time.monotonic()
        if not has_work and now_s < self._quiet_until_s:
            return
        elements = await list_elements(self._slurm, self._cluster, settings.clusters)
        self._quiet_until_s = 0 if has_work or elements else now_s + QUIET_S
        reasons = {element.reason for element in elements if element.state == "PENDING"} - {"None"}
        for reason in sorted(reasons - self._reasons):
            self._log(f"allocations are waiting in Slurm's queue (reason: {reason})")
        self._reasons = reasons
        failed_starts = self._memory.failed_starts
        queue = [self._allocation(element) for element in elements]
        self._memory, plan = autoscaling_policy.decide(settings.rules, self._memory, now_s, queue, demand)
        if self._memory.failed_starts > failed_starts:
            logs = batch.cluster_folder(self._cluster) / "slurm-*.log"
            self._log(f"an allocation ended before its client joined (see {logs}); {self._retry_text()}")
        if plan.submit:
            await self._submit(plan.submit)
        await self._release(connection, plan)

    def _allocation(self, element: Element) -> Allocation:
        folder, client, outdated = batch.machine_folder(self._cluster, element.number), "", False
        with suppress(OSError, ValueError):
            outdated = (folder / "options.json").read_bytes() != msgspec.json.encode(self._settings.options)
        with suppress(OSError, ValueError):
            client = json.loads((folder / "host.json").read_text())["client"]
        phase = PHASES.get(element.state, Phase.RUNNING)
        return Allocation(element.id, element.number, phase, element.limit_s, element.left_s, client, outdated)

    async def _submit(self, numbers: list[int]) -> None:
        cluster, options = self._cluster, self._settings.options
        batch.prepare_folders(cluster, numbers)
        for number in numbers:
            (batch.machine_folder(cluster, number) / "options.json").write_bytes(msgspec.json.encode(options))
        self._submitting.touch()
        try:
            job = await self._slurm.submit(batch.submission(cluster, numbers, options, autoscaled_as=job_name(cluster)))
        except DeployError as error:
            self._memory = autoscaling_policy.after_submission(self._memory, time.monotonic(), [])
            self._log(f"{error}; {self._retry_text()}")
            return
        self._memory = autoscaling_policy.after_submission(self._memory, time.monotonic(), numbers)
        self._submitting.unlink()
        self._log(f"submitted Slurm job {job} for {counted(len(numbers), 'allocation')}")

    async def _release(self, connection: ClusterConnection, plan: Plan) -> None:
        for allocation, reason in plan.drain:
            self._log(f"draining allocation {allocation.id}, because {reason}")
            await _drain(connection, allocation.client)
        for allocation, reason in plan.cancel:
            self._log(f"cancelling allocation {allocation.id}, because {reason}")
            # Cancel a pending allocation only if it is still pending. If it has started since, the next round decides
            # again.
            only = ["--state=PENDING"] if allocation.phase is Phase.PENDING else []
            ((cluster, ids),) = commands.by_cluster([allocation.id])
            await self._slurm.run("scancel", *cluster, *only, *ids)

    def _retry_text(self) -> str:
        return f"the next submission waits for {self._memory.not_before_s - time.monotonic():.0f} s"

    def _log(self, message: str) -> None:
        if message != self._last_message:
            # Writing the message fails if the disk is full, which must not stop the autoscaler.
            with suppress(OSError):
                self._report(f"{time.strftime('%Y-%m-%d %H:%M:%S')} {message}")
        self._last_message = message


async def _drain(connection: ClusterConnection, client: str) -> None:
    await connection.answer(lambda request: wire.DrainClient(request, client, True))
