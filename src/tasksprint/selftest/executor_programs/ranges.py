"""Quick calls that bypass the log in ranges, and among them one that does something else."""

import os
import time
from pathlib import Path
from typing import Any

from tasksprint.executor.executor import submission_of
from tasksprint.executor.futures import Call
from tasksprint.executor.outcomes import CallFailed, CallKilled
from tasksprint.executor.ranges.open_ranges import IDLE_S
from tasksprint.executor.runtime.task_builder import seed_of
from tasksprint.selftest.executor_programs.calls import SIZES, first_draw
from tasksprint.selftest.executor_programs.functions import checksum, crash, draw, inflate, mix, refuse
from tasksprint.selftest.executor_programs.program import Program, outcome, step
from tasksprint.sim.lockstep.puppet import simulator
from tasksprint.view.vocabulary import RANGED_TASKS
from tasksprint.worker.current_call import current

FOR_EVER_S = 1e6
FUNCTIONS = {each.__name__: each for each in (crash, draw, inflate, mix, refuse)}


def perform(function: str, *arguments: Any, pause_s: float = 0, log: str = "") -> Any:
    """All calls have this one function, since it takes a quick call before a function gets into a range."""
    if log:
        with open(log, "a") as file:
            print(current.task.task, file=file)
    if pause_s:
        time.sleep(pause_s)
    return FUNCTIONS[function](*arguments)


def _check(program: Program, future: Call[Any], expected: Any) -> None:
    program.compare(str(future), outcome(future.result), expected)
    if future.is_ranged:
        program.count("call answered" if future.task >= RANGED_TASKS else "call left its range")


def _quick_calls(program: Program) -> None:
    rng = program.random
    for _ in range(rng.randint(5, 25)):
        if rng.random() < 0.2:
            future = program.executor.submit(perform, "draw")
            _check(program, future, first_draw(seed_of(program.seed, future.number)))
        else:
            future = program.executor.submit(perform, "mix", number := rng.randrange(1_000))
            _check(program, future, mix(number))
            program.numbers += [(future, mix(number))] * (rng.random() < 0.1)
        if rng.random() < 0.05:
            time.sleep(rng.random() * 2 * IDLE_S)


@step
def slow_call(program: Program) -> None:
    _quick_calls(program)
    _check(program, program.executor.submit(perform, "mix", 7, pause_s=program.random.random() * 0.6), mix(7))


@step
def exception(program: Program) -> None:
    _quick_calls(program)
    failing = program.executor.submit(perform, "refuse", 3)
    _check(program, failing, outcome(refuse, 3))
    program.expect(program.executor.submit(mix, failing), outcome(refuse, 3))


@step
def large_result(program: Program) -> None:
    _quick_calls(program)
    data = program.executor.submit(perform, "inflate", 5, size := program.random.choice(SIZES))
    _check(program, data, inflate(5, size))
    program.later(lambda: _check(program, program.executor.submit(checksum, data), checksum(inflate(5, size))))


@step
def burst(program: Program) -> None:
    _quick_calls(program)
    futures = [program.executor.submit(perform, "mix", 0, pause_s=program.pause_s())]
    time.sleep(program.random.random() * IDLE_S)
    futures += [program.executor.submit(perform, "mix", each) for each in range(1, program.random.randint(2, 5))]
    program.expect(program.executor.submit(mix, *futures), mix(*map(mix, range(len(futures)))))


@step
def interrupted_call(program: Program) -> None:
    _quick_calls(program)
    if program.random.random() < 0.5:
        program.compare("a crash", type(program.executor.submit(perform, "crash").exception()), CallFailed)
        return
    victim = program.executor.submit(perform, "mix", pause_s=FOR_EVER_S)
    time.sleep(program.random.random() * IDLE_S)
    if not victim.cancel():
        program.executor.kill(victim)
        program.compare(str(victim), type(victim.exception()), CallKilled)


def _job_of(program: Program) -> Any:
    """Return the Executor's job. From now on, note whether it has waited for a client in vain."""
    job = submission_of(program.executor).session.job
    if "has_lost_client" not in program.state:
        program.state["has_lost_client"], catch_up = False, job.channels.catch_up

        async def noting(*arguments: Any) -> bool:
            program.state["has_lost_client"] |= not (has_arrived := await catch_up(*arguments))
            return has_arrived

        vars(job.channels)["catch_up"] = noting
    return job


@step
def many_calls(program: Program) -> None:
    """A few are slow, cancelled, killed or crash, and none of that may start another twice."""
    rng, executor = program.random, program.executor
    markers = [program.marker() for _ in range(rng.choice((10, 40, 120)))]
    plans = [("mix", rng.choice((0, 0, 0.002))) for _ in markers]
    for _ in range(rng.randint(0, 2)):
        plans[rng.randrange(len(plans))] = rng.choice((("mix", rng.random()), ("mix", rng.random()), ("crash", 0)))
    job, futures = _job_of(program), list[Call[Any]]()
    for number, (marker, (function, pause_s)) in enumerate(zip(markers, plans, strict=True)):
        futures.append(executor.submit(perform, function, *[number][: function == "mix"], pause_s=pause_s, log=marker))
    time.sleep(rng.random() * 0.2)
    killed = rng.sample(futures, rng.choice((0, 0, 1, 3)))
    for future in killed:
        executor.kill(future)
    for future in rng.sample(futures, rng.choice((0, 0, 1, 5))):
        future.cancel()

    def check() -> None:
        for number, (future, marker, (function, _)) in enumerate(zip(futures, markers, plans, strict=True)):
            error = None if future.cancelled() else future.exception()
            tasks = Path(marker).read_text().split() if os.path.exists(marker) else []
            if future.cancelled():
                program.compare(f"the starts of the cancelled {future}", tasks, [])
            elif not (future in killed and isinstance(error, CallKilled)):
                found, expected = (
                    (type(error), CallFailed) if function == "crash" else (error or future.result(), mix(number))
                )
                program.compare(str(future), found, expected)
            if len(tasks) > 1 and not program.state["has_lost_client"]:
                simulator.send("started_twice", str(future), job.calls.job_id, int(tasks[0]))

    program.later(check)
