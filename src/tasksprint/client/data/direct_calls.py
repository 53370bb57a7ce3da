"""Runs the calls of actors that a script sends past the log (see `executor.actors.direct_calls`).

Such a call is no attempt: the client stores nothing for it, and the coordinators do not hear of it.
"""

from tasksprint.client.logs.job_logs import JobLogs
from tasksprint.client.nodes.table import NodeTable
from tasksprint.client.runtime import Runtime
from tasksprint.programs.node_process import NodeProcess, Run
from tasksprint.transport import Link
from tasksprint.wire.direct_calls import DirectCall, DirectReply, task_number
from tasksprint.wire.messages import encode
from tasksprint.wire.node_protocol import Done, one_line


class ActorCall:
    """A call of an actor, which gets exactly one reply."""

    def __init__(self, runtime: Runtime, logs: JobLogs, nodes: NodeTable, link: Link, call: DirectCall) -> None:
        self._runtime, self._logs, self._nodes = runtime, logs, nodes
        self._link, self._call, self._job = link, call, 0

    def start(self) -> None:
        core, call = self._runtime.core, self._call
        job = None if core.leaving or not call.actor else core.numbers.get(call.job_id)
        node = None if job is None else self._nodes.processes.get(core.slots.admit_direct(job, call))
        try:
            if job is not None and node is not None and node.is_ready and not node.runs:
                self._job, folder = job, self._runtime.task_folder((job, call.number, 0))
                node.run(Run(call.number, 0, call.name, one_line(call.arguments), (), 0, folder, listener=self))
                node.flush()
                return
        except ValueError, RecursionError:
            pass
        self._reply(DirectReply(call.serial))

    def node_done(self, node: NodeProcess, run: Run, done: Done, run_us: int) -> None:
        # After output, the script sends a step, which gets the same outcome and announces the output.
        values = {key: text for key, text in done.result.items() if isinstance(text, bytes) and not run.has_printed}
        self._reply(DirectReply(self._call.serial, values))
        task, cores = task_number(self._call.serial), self._runtime.core.slots.cores_of(node.number)
        self._logs.ran(self._job, task, run.name, node.number, cores, run_us / 1e6, has_raised=bool(done.raised))

    def node_failed(self, node: NodeProcess, run: Run, kind: str, error: str) -> None:
        self._reply(DirectReply(self._call.serial, crash=error if kind == "crash" else ""))

    def node_cancelled(self, node: NodeProcess, run: Run) -> None:
        self._reply(DirectReply(self._call.serial))

    def _reply(self, reply: DirectReply) -> None:
        self._link.gather(encode(reply))
        self._link.flush()
