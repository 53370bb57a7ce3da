"""The simulated program behind which a real node of an Executor runs, with the timing and the faults of other nodes."""

import signal
from collections.abc import Coroutine, Mapping
from typing import Any

from tasksprint.executor.runtime.backends import NODE as NODE_COMMAND
from tasksprint.programs.inherited import clean_environment
from tasksprint.sim.executors.boots import Boots
from tasksprint.sim.executors.puppets import NODE, Puppets
from tasksprint.sim.lockstep.messages import Launch, Request
from tasksprint.sim.lockstep.puppet_process import PuppetProcess
from tasksprint.sim.runtime.job_programs import JobPrograms
from tasksprint.sim.runtime.node_program import decode, failed
from tasksprint.sim.runtime.processes import Process
from tasksprint.view.operations import JobSpec

ARGUMENTS = NODE_COMMAND[-2:]  # The arguments of `python -m tasksprint.sdk`.


class ExecutorPrograms:
    """Runs the nodes of Executors as puppets, and leaves the programs of all other jobs to `others`."""

    def __init__(
        self, puppets: Puppets, boots: Boots, others: JobPrograms | None, environment: Mapping[str, str]
    ) -> None:
        """`environment` has the variables that nodes get in addition to those that a client passes on."""
        self._puppets, self._others, self._environment = puppets, others, environment
        self._boots = boots
        self._nodes: list[_Node] = []

    def repeatable(self, spec: JobSpec) -> bool:
        return self._others is None or self._others.repeatable(spec)

    def run(self, process: Process) -> Coroutine[Any, Any, int]:
        if process.command[-2:] != ARGUMENTS:
            assert self._others is not None, "only the calls of Executors can be simulated"
            return self._others.run(process)
        # An idle node gets no event when its client dies, so its real process is still there.
        for node in [node for node in self._nodes if not node.process.runs]:
            self._nodes.remove(node)
            node.close()
        self._nodes.append(_Node(process, self._puppets, self._boots))
        variables = {**self._environment, **process.environment}
        return self._nodes[-1].serve(clean_environment(variables) | self._boots.variables(process.machine))


class _Node:
    def __init__(self, process: Process, puppets: Puppets, boots: Boots) -> None:
        self.process, self._puppets, self._boots = process, puppets, boots
        self._world, self._behaviour = process.world, process.behaviour
        self._puppet: PuppetProcess | None = None
        self._job_id = ""
        self._task = 0  # The running task, or 0.
        self._finish_us: int | None = None  # When the running task ends, if it has been computed.

    async def serve(self, environment: dict[str, str]) -> int:
        process = self.process
        hello = await process.line()
        if not hello:
            return 0
        self._job_id = decode(hello).job
        puppet = self._puppet = self._puppets.start(self._launch(environment, None), f"a node on {process.machine}")
        puppet.write(hello + b"\n")
        try:
            while puppet.exit_code is None:
                events: list[Request] = []
                if self._finish_us is not None and self._finish_us <= self._world.now_us:
                    if self._behaviour.crashes_node(self._job_id, self._task):
                        self._world.counters.hit("node crashed")
                        return -signal.SIGKILL
                    events.append(("finish", self._finish()))
                await self._step(puppet, events)
            return puppet.exit_code
        finally:
            self._stop_task()
            self.close()

    async def _step(self, puppet: PuppetProcess, events: list[Request]) -> None:
        """Let the node run, pass on its output, and wait until it has something to do again."""
        process = self.process
        while process.has_line():
            puppet.write(process.next_line() + b"\n")
        had_ended = process.input_has_ended
        if had_ended:
            puppet.end_input()
        for name, *arguments in puppet.step(self._world.now_us, events):
            getattr(self, f"_on_{name}")(*arguments)
        if errors := puppet.stderr.take():
            process.write_stderr(errors.decode(errors="replace"))
        await process.write(puppet.stdout.take())
        if puppet.exit_code is None and process.input_has_ended == had_ended:
            due_us = min((each for each in (puppet.wake_us, self._finish_us) if each is not None), default=None)
            await process.sleep(None if due_us is None else max(due_us - self._world.now_us, 0), until_input=True)

    def _launch(self, environment: dict[str, str], state: str | None) -> Launch:
        return self._puppets.launch(NODE, (ARGUMENTS, state), self.process.folder, environment)

    def _finish(self) -> str:
        """End the running task. Return the line that replaces its outcome, or "" to keep the outcome."""
        task = self._task
        self._stop_task()
        if not self._behaviour.fails_result_write(self.process.machine):
            return ""
        self._world.counters.hit("result not kept")
        return failed(task, "No space left on device").decode()

    def _stop_task(self) -> None:
        if self._task:
            self._behaviour.task_stopped((self._job_id, self._task), self.process)
        self._task, self._finish_us = 0, None

    def close(self) -> None:
        if self._puppet is not None:
            self._puppet.close()

    # --- requests of the puppet ------------------------------------------------------------------------------

    def _on_task_started(self, task: int) -> None:
        self._task = task
        self._behaviour.task_started((self._job_id, task), self.process)

    def _on_task_computed(self, task: int) -> None:
        length_us = self._world.exponential(self.process.task_us())
        self._finish_us = self._world.now_us + self._behaviour.length_us(self.process.machine, length_us)

    def _on_judged(self, path: str, marked_us: int, is_accepted: bool) -> None:
        self._boots.judged(self.process.machine, self._job_id, path, marked_us, is_accepted=is_accepted)

    def _on_restart(self, environment: dict[str, str], state: str) -> None:
        assert self._puppet is not None
        self._world.counters.hit("node restarted itself")
        self._stop_task()
        self._puppet.replace(self._launch(environment, state))
