"""Passes what node processes report to the core, to the job's log and to the job's script."""

import logging
from functools import partial

from tasksprint.client.core.records import AttemptId
from tasksprint.client.data.arrivals import Arrivals
from tasksprint.client.data.channels import Channels
from tasksprint.client.data.integrity import IntegrityChecker
from tasksprint.client.data.ranges import Ranges
from tasksprint.client.data.result_builder import ResultBuilder
from tasksprint.client.data.stores import Stores
from tasksprint.client.logs import peak_memory
from tasksprint.client.logs.job_logs import RunDetails
from tasksprint.client.nodes.table import NodeTable
from tasksprint.client.runtime import Runtime
from tasksprint.client.worker_ends import WorkerEnds
from tasksprint.programs.node_process import NodeProcess, Run
from tasksprint.programs.user_process import WANTED
from tasksprint.sdk import machine_faults
from tasksprint.view.operations import DECLINED
from tasksprint.wire import node_protocol
from tasksprint.wire.call_output import Entry


class NodeEvents:
    """The owner of every node process (see `programs.node_process.NodeOwner`).

    `has_pids` is False if the nodes are simulated, so that their memory cannot be measured.
    """

    def __init__(
        self,
        runtime: Runtime,
        stores: Stores,
        nodes: NodeTable,
        integrity: IntegrityChecker,
        arrivals: Arrivals,
        ranges: Ranges,
        channels: Channels,
        *,
        has_pids: bool,
    ) -> None:
        self._runtime, self._stores, self._logs, self._nodes = runtime, stores, stores.logs, nodes
        self._integrity, self._arrivals, self._ranges, self._channels = integrity, arrivals, ranges, channels
        self._has_pids = has_pids
        self._results = ResultBuilder(stores.results, arrivals, runtime)
        self.worker_ends = WorkerEnds(runtime, self._results, arrivals)

    # --- The process ---

    def node_ready(self, node: NodeProcess, ready: node_protocol.Ready) -> None:
        self._runtime.core.node_ready(node.number, self._runtime.now_ms())
        self._runtime.soon()

    def node_ended(self, node: NodeProcess, kind: str, error: str, unstarted: list[Run]) -> None:
        self._abandon_range(node, has_run=False)
        self.worker_ends.on_ended(node)
        if node.number in self._nodes.processes:
            if node.was_start_disturbed:
                self._runtime.core.slots.node_killed_at_start(node.number)
            self.gone(node.number, kind, error)

    def gone(self, number: int, kind: str, error: str) -> None:
        """Report a node that has exited or could not be started, while the core still counts on it."""
        runtime = self._runtime
        known = runtime.core.jobs.get(self._nodes.job_of(number))
        fields = {"job": known.info.job_id if known else "", "kind": kind, "error": error}
        level = logging.DEBUG if kind in WANTED else logging.WARNING
        runtime.logger.log(level, "a node of job %(job)s exited (%(kind)s): %(error)s", fields)
        self._nodes.remove(number)
        runtime.core.node_gone(number, error, runtime.now_ms())
        runtime.soon()

    # --- The end of a run ---

    def node_done(self, node: NodeProcess, run: Run, done: node_protocol.Done, run_us: int) -> None:
        if (opened := self._ranges.on(node)) is not None and opened.on_done(done):
            return
        runtime, attempt_id = self._runtime, self._nodes.attempt_of(node, run)
        if done.took_us:
            runtime.core.call_timed(attempt_id, done.took_us)
        if done.declined and runtime.core.may_decline(attempt_id):
            self.node_failed(node, run, DECLINED, done.declined)
            return
        if runtime.trace.is_on:
            runtime.trace.add(runtime.loop.time(), "done", *attempt_id)
        if run_us >= peak_memory.MEASURED_US or done.raised:
            details = RunDetails(self._peak_bytes(node), done.raised, done.calls, done.raised_calls)
            self._logs.add_details(attempt_id, details)
        elif done.calls != 1:
            self._logs.add_details(attempt_id, RunDetails(calls=done.calls))
        if done.unfit or done.raised or not done.cache or run.has_printed or done.variables:
            runtime.core.result_marked(
                attempt_id, done.unfit, cacheable=done.cache, raised=done.raised, has_printed=run.has_printed,
                variables=done.variables,
            )  # fmt: skip
        # A call returns its exception as its result, and a missing or corrupt input may have caused that exception.
        keep = partial(self._results.result, attempt_id, run, done, run_us)
        is_call = runtime.is_called(attempt_id[0])
        self._integrity.ended(node.number, attempt_id, keep, failed=bool(done.raised), only_reads=is_call)

    def node_failed(self, node: NodeProcess, run: Run, kind: str, error: str) -> None:
        self._abandon_range(node)
        runtime, folder = self._runtime, self._runtime.config.folder
        if (verdict := machine_faults.of_failed_run(kind, folder / "jobs")) != kind:
            kind, error = verdict, f"the disk that holds {folder} is full; {error}"
        self._stores.drop_attempt(run.folder)
        attempt_id = self._nodes.attempt_of(node, run)
        runtime.trace.add(runtime.loop.time(), "failed", *attempt_id, kind=kind)
        # Measure memory only after an exception: after other kinds of failure, the node may have exited.
        if kind == "error":
            self._logs.add_details(attempt_id, RunDetails(self._peak_bytes(node)))
        self._logs.ended(attempt_id, error=error)
        fail = partial(self._arrivals.result_failed, attempt_id, error, kind)
        fail_later = partial(self._results.after_checkpoints, attempt_id, fail)
        self._integrity.ended(node.number, attempt_id, fail_later, failed=True)

    def node_cancelled(self, node: NodeProcess, run: Run) -> None:
        self._abandon_range(node)
        self._stores.drop_attempt(run.folder)
        self._logs.stopped(attempt_id := self._nodes.attempt_of(node, run))
        self._runtime.core.node_stopped(node.number, attempt_id, self._runtime.now_ms())
        self._runtime.soon()

    def node_gave_back(self, node: NodeProcess, run: Run) -> None:
        self.recalled(self._nodes.attempt_of(node, run), is_unstarted=True)

    def recalled(self, attempt_id: AttemptId, *, is_unstarted: bool) -> None:
        self._logs.skipped(attempt_id)
        self._runtime.core.run_recalled(attempt_id, self._runtime.now_ms(), is_unstarted=is_unstarted)
        self._runtime.soon()

    def _abandon_range(self, node: NodeProcess, *, has_run: bool = True) -> None:
        if (opened := self._ranges.on(node)) is not None:
            opened.abandon(has_run=has_run)

    def _peak_bytes(self, node: NodeProcess) -> int:
        return peak_memory.take_peak_bytes(node.pid) if self._has_pids else 0

    # --- While a run lasts ---

    def node_answered(self, node: NodeProcess, answers: list[bytes]) -> None:
        if (opened := self._ranges.on(node)) is not None:
            opened.on_answers(answers)

    def node_progress(self, node: NodeProcess, run: Run, progress: node_protocol.Progress) -> None:
        attempt_id = self._nodes.attempt_of(node, run)
        if progress.fraction is not None:
            self._runtime.core.progressed(attempt_id, progress.fraction, self._runtime.now_ms())
        if progress.call_report is not None:
            self._cut_range(node)
            self._logs.reported(attempt_id, *progress.call_report)
            self._channels.push_soon(attempt_id[0])

    def node_posted(self, node: NodeProcess) -> None:
        if (job := self._runtime.core.jobs.get(self._nodes.job_of(node.number))) is not None:
            self._channels.posted(job.info.job)

    def node_waits(self, node: NodeProcess, run: Run, *, waits: bool) -> bool:
        self._cut_range(node)
        self._runtime.soon()
        return self._runtime.core.waits(self._nodes.attempt_of(node, run), self._runtime.now_ms(), waits=waits)

    def node_checkpoint(self, node: NodeProcess, run: Run, checkpoint: node_protocol.Checkpoint) -> None:
        self._cut_range(node)
        self._results.checkpoint(self._nodes.attempt_of(node, run), run, checkpoint.content)

    def _cut_range(self, node: NodeProcess) -> None:
        """Make the running call of a range its last, and tell the script which call that is."""
        if (opened := self._ranges.on(node)) is not None:
            opened.keep_last()

    def node_log(self, node: NodeProcess, run: Run | None, text: str) -> None:
        source = f"task {run.task}.{run.attempt}" if run is not None else f"node {node.number}"
        self._logs.printed(self._nodes.job_of(node.number) or self.worker_ends.job_of(node), source, text)

    def relay(self, job: int, node: NodeProcess, entry: Entry) -> None:
        """Send the script what a worker has printed. The worker is paused while the script is far behind."""
        if (queue := self._logs.for_script(job)) is not None:
            queue.add(entry)
            self._channels.push_soon(job)
            if queue.is_full:
                node.pause()
                queue.when_free(node.resume)
