"""An actor whose calls the script waits for, so that they bypass the log. A plain object makes them too."""

import time
from typing import Any

from tasksprint.executor.actors.direct_calls import PATIENCE_S
from tasksprint.executor.outcomes import CallKilled
from tasksprint.selftest.executor_programs.ledger import Ledger
from tasksprint.selftest.executor_programs.program import Program, outcome, step

FOR_EVER_S = 1e6


def _twins(program: Program) -> tuple[Any, Ledger]:
    if "awaited" not in program.state:
        options = program.executor.options(cores=0, saves=program.random.choice(("auto", "always")))
        program.state["awaited"] = options.actor(Ledger, 1), Ledger(1)
    twins: tuple[Any, Ledger] = program.state["awaited"]
    return twins


def _call(program: Program, method: str, *arguments: Any, pause_s: float = 0) -> None:
    actor, plain = _twins(program)
    future = getattr(actor, method)(*arguments, *([pause_s] if pause_s else []))
    found = outcome(future.result)
    if method == "add_time":  # No replay could repeat this answer.
        arguments = (found,)
    program.compare(str(future), found, outcome(getattr(plain, method), *arguments), "actors")
    if future.was_direct:
        program.count("direct call left to a step" if future.is_alone else "direct call answered")


def _quick_calls(program: Program) -> None:
    rng = program.random
    for _ in range(rng.randint(3, 15)):
        method = rng.choice(("add", "add", "add_quietly", "add_and_raise", "add_time", "read"))
        _call(program, method, *([] if method == "add_time" else [rng.randrange(9)]))
        time.sleep(rng.choice((0, 0, 0, 0.02)))


@step
def quick_calls(program: Program) -> None:
    _quick_calls(program)


@step
def call_that_turns_slow_or_large(program: Program) -> None:
    rng = program.random
    _call(program, "add_and_export", 1, 10)
    _quick_calls(program)
    if rng.random() < 0.5:
        _call(program, "add_and_export", 1, rng.choice((20_000, 70_000)))
    else:
        _call(program, rng.choice(("add", "read")), 1, pause_s=3 * PATIENCE_S * rng.random())


@step
def burst_after_quick_calls(program: Program) -> None:
    _quick_calls(program)
    actor, plain = _twins(program)
    for number in range(program.random.randint(2, 5)):
        program.expect(actor.add(number), plain.add(number))
    if program.random.random() < 0.3:
        program.expect(program.executor.save(actor), None)


@step
def killed_call(program: Program) -> None:
    _quick_calls(program)
    actor, rng = _twins(program)[0], program.random
    victim = getattr(actor, rng.choice(("add", "read")))(1, FOR_EVER_S)
    time.sleep(2 * PATIENCE_S * rng.random())
    program.executor.kill(victim)
    program.compare(str(victim), type(victim.exception()), CallKilled, "actors")
    _call(program, "read", 0)
