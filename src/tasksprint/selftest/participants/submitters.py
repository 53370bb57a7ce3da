"""A simulated `tasksprint submit`: the real submitter on a virtual event loop, and the check of its job's answer."""

import asyncio
import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from tasksprint.selftest.checkers.erasure import with_variable
from tasksprint.selftest.workloads.scripts import ALL_SCRIPTS, JobAnswer, text, undisturbed
from tasksprint.sim.observers.exemptions import Exemption
from tasksprint.sim.participants.coordinators import NAME, SECRET
from tasksprint.sim.runtime.hosts import Host
from tasksprint.sim.scenarios.cluster import SimulatedCluster
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError, NotHeld
from tasksprint.submitter.job_watch import Outcome, follow
from tasksprint.submitter.new_jobs import submit
from tasksprint.submitter.outputs import FetchFailure
from tasksprint.transfer.fetch import Fetcher
from tasksprint.transport import Identity
from tasksprint.view.operations import JobSpec
from tasksprint.view.vocabulary import lacks_sandbox
from tasksprint.wire import messages as wire
from tasksprint.wire import queries

REFUSED_S = 0.5
MISSING = "0" * 64  # The hash of a program that does not exist.


class SimulatedUser(Host):
    """A machine whose process uses the cluster as a command does. `proof` is the cluster's secret or a credential."""

    def __init__(self, cluster: SimulatedCluster, name: str, proof: bytes = SECRET, folder: Path | None = None) -> None:
        super().__init__(cluster.world, cluster.network, name, folder or cluster.folder / name)
        self.cluster, self.proof = cluster, proof

    def connect(self, patience_ms: int = 0) -> ClusterConnection:
        addresses, identity = list(self.cluster.addresses.values()), Identity(self.proof, NAME, "command")
        return ClusterConnection(addresses, identity, patience_ms=patience_ms or self.cluster.patience_ms)


@dataclass(slots=True)
class JobPlan:
    """A job to submit, and its expected answer."""

    spec: JobSpec
    job_id: str
    expected: JobAnswer | None  # None if the answer is not known in advance.
    cancel_us: int = 0  # The delay after which the job is cancelled, or 0 to never cancel it.
    program: bytes = b""  # The packed program files.

    @classmethod
    def of_script(
        cls, script: str, args: Any, seed: int, job_id: str, cancel_us: int = 0, program: bytes = b""
    ) -> JobPlan:
        hash = hashlib.sha256(program).hexdigest() if program else ""
        scheduler = [script] if seed % 3 else with_variable([script], job_id)
        spec = JobSpec(script, scheduler, ["node"], text(args), seed, hash)
        expected = undisturbed(script, args, seed) if ALL_SCRIPTS[script].repeatable else None
        return cls(spec, job_id, expected, cancel_us, program)


class SimulatedSubmitter(SimulatedUser):
    """Submits one job and follows it to its end. The result is in `outcome` and `files`."""

    def __init__(
        self, cluster: SimulatedCluster, name: str, plan: JobPlan, folder: Path, proof: bytes = SECRET
    ) -> None:
        super().__init__(cluster, name, proof, folder)
        self.plan = plan
        self.is_logged: Callable[[str], bool] = lambda job_id: True
        self.outcome: Outcome | None = None
        self.began_us = self.ended_us = 0
        self.files: list[bytes] = []  # The contents of the outputs, in the order in which the scheduler listed them.
        self.cancelled = False
        self.when_submitted: Callable[[], None] = lambda: None
        self.restart_keepers: Callable[[], None] | None = None  # Restarts the clients that retain the outputs.
        self.read: list[bytes] = []  # The values that the job has published.

    # --- progress callbacks ---------------------------------------------------------------------------------

    def update(self, update: wire.JobUpdate) -> None:
        self.world.note(f"{self.name} sees {update.state}, {update.done} of {update.started}")

    def published(self, value: bytes) -> None:
        self.read.append(value)

    def on_stall(self, report: dict[str, Any], troubles: Sequence[FetchFailure]) -> None:
        self.world.note(f"{self.name} is warned that the job has stalled")

    # --- the process ----------------------------------------------------------------------------------------

    def begin(self) -> None:
        self.began_us = self.world.now_us
        self.submitted = asyncio.Event()  # Set when the submission is acknowledged.
        self.folder.mkdir()
        self.spawn(self._submit())
        if self.plan.cancel_us:
            self.spawn(self._cancel())

    async def _submit(self) -> None:
        connection = self.connect()
        fetcher = Fetcher(connection.identity)
        plan = self.plan
        if plan.program and self.world.chance(300):
            self.spawn(self._submit_without_program())
        await self._submit_when_allowed(connection, plan.job_id, plan.spec, plan.program)
        self.submitted.set()
        self.world.after(0, self.when_submitted)
        if not self.is_logged(plan.job_id):
            detail = f"{self.name}: the submission was acknowledged, but the job is not in the log"
            self.world.violate("acknowledged", detail)
        self.spawn(self._check_visible())
        outcome = await self._follow(connection, fetcher)
        self.files = [path.read_bytes() for _, path in outcome.files]
        self.outcome, self.ended_us = outcome, self.world.now_us
        self.world.note(f"{self.name} ends: {outcome.state} {outcome.error}")
        fetcher.close()
        await connection.close()

    async def _submit_when_allowed(
        self, connection: ClusterConnection, job_id: str, spec: JobSpec, program: bytes = b""
    ) -> None:
        """Submit a job. If the cluster refuses it for lack of a sandbox, try again until that has been repaired."""
        while True:
            try:
                return await submit(connection, job_id, spec, program)
            except ClusterError as error:
                if lacks_sandbox("") not in str(error):
                    raise
                self.world.counters.hit("guest refused")
                await asyncio.sleep(REFUSED_S)

    async def _follow(self, connection: ClusterConnection, fetcher: Fetcher) -> Outcome:
        """Follow the job. If its retained outputs are offline, restart their clients, as the error tells a user to."""
        while True:
            try:
                return await follow(connection, self.plan.job_id, self.folder, fetcher, self)
            except NotHeld as error:
                if self.restart_keepers is None:
                    raise
                self.world.note(f"{self.name} fails: {error}")
                self.world.exempt(Exemption.OUTPUTS_OFFLINE)
                self.world.after(0, self.restart_keepers)
                self.read.clear()

    async def _submit_without_program(self) -> None:
        """Submit a second job, whose program is missing, so that it fails while the main job's program is being
        uploaded.

        The cleanup after the failed job must not delete the partly uploaded program.
        """
        connection = self.connect()
        spec = msgspec.structs.replace(self.plan.spec, program=MISSING)
        await self._submit_when_allowed(connection, f"{self.world.between(0, 1 << 60):032x}", spec)
        self.world.counters.hit("job without its program")
        await connection.close()

    async def _cancel(self) -> None:
        """Cancel the job after the planned delay."""
        await asyncio.sleep(self.plan.cancel_us / 1_000_000)
        self.cancelled = True
        connection = self.connect()
        await self.submitted.wait()
        try:
            await connection.answer(lambda request: wire.CancelRequest(request, self.plan.job_id))
        except ClusterError:
            if self.outcome is None:  # A job that has ended may already have been removed.
                raise
        await connection.close()

    async def _check_visible(self) -> None:
        """Check that a status query sees the job once its submission has been acknowledged."""
        connection = self.connect()
        try:
            await connection.query(queries.JobStatus(self.plan.job_id))
        except ClusterError as error:
            if "no job" in str(error) and self.outcome is None:  # A job that has ended may already have been removed.
                self.world.violate(
                    "reads", f"{self.name}: the job was acknowledged, but a status query failed: {error}"
                )
        else:
            self.world.counters.hit("status answered")
        await connection.close()

    @property
    def values(self) -> bytes:
        assert self.outcome is not None
        return self.outcome.values

    @property
    def outputs(self) -> dict[tuple[int, str], bytes]:
        """The contents of the outputs by (task, key)."""
        assert self.outcome is not None
        return {(o.task, o.key): data for o, data in zip(self.outcome.update.outputs, self.files, strict=True)}

    # --- checking the answer --------------------------------------------------------------------------------

    def verify(self) -> None:
        """Check that the answer equals that of a run without faults, byte for byte."""
        outcome, expected, label = self.outcome, self.plan.expected, f"{self.name} ({self.plan.spec.name})"
        if outcome is None:
            self.world.violate("answer", f"{label} has not ended")
        if outcome.state == "cancelled":
            if not self.cancelled:
                self.world.violate("answer", f"{label} was cancelled without a request to cancel it")
            self.world.exempt(Exemption.CANCELLED)
            return
        if expected is None:
            self.world.exempt(Exemption.UNKNOWN_ANSWER)
            return
        if outcome.state != expected.state:
            self.world.violate("answer", f"{label} ended {outcome.state}: {outcome.error[:500]}")
        if outcome.state == "done" and outcome.values != expected.values:
            self.world.violate(
                "answer", f"{label} answers {_shown(outcome.values)}, but {_shown(expected.values)} without faults"
            )
        for (name, _), made, piece in zip(outcome.files, self.files, expected.outputs.values(), strict=True):
            if made != piece:
                self.world.violate(
                    "answer", f"{label}: output {name} is {_shown(made)}, but {_shown(piece)} without faults"
                )


def _shown(data: bytes) -> str:
    text = data.decode("utf-8", "replace")
    return text if len(text) <= 300 else f"{text[:300]}..."
