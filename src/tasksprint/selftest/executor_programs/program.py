"""Runs a generated program in the script's process: a random sequence of steps, whose outcomes are checked later."""

import itertools
import logging
import os
import reprlib
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from random import Random
from typing import Any, NoReturn

from tasksprint.executor.executor import Executor
from tasksprint.executor.runtime import stored_data
from tasksprint.selftest.executor_programs.generator import NAMED, OUTPUT_FOLDER, OUTPUTS
from tasksprint.sim.lockstep.puppet import simulator

STEPS = (6, 24)  # The range of the number of steps in a program.
GRACE_S = 45  # This outlasts every fault, and bounds the wait for a client that never comes back.
Step = Callable[["Program"], None]
_steps: dict[str, list[Step]] = defaultdict(list)


def step(function: Step) -> Step:
    """Register a step of the kind of work that its module is named after."""
    _steps[function.__module__.rpartition(".")[2]].append(function)
    return function


@dataclass(frozen=True)
class Raised:
    """The outcome of a computation that raised an exception."""

    kind: str
    arguments: tuple[Any, ...]


def outcome(compute: Callable[..., Any], *arguments: Any) -> Any:
    """Return what `compute` returns, or a `Raised` for its exception."""
    try:
        return compute(*arguments)
    except Exception as error:
        return Raised(type(error).__name__, error.args)


class Program:
    """The state of a running program."""

    def __init__(
        self, seed: int, rng: Random, executor: Executor, scaled: Callable[[int], int], kinds: Sequence[str]
    ) -> None:
        self.seed, self.kinds = seed, kinds  # The seed is that of the Executor too.
        self.random, self.executor = rng, executor
        self.scaled = scaled  # A function of the script itself.
        self.state: dict[str, Any] = {}  # What the steps of a kind keep for its later steps.
        self.numbers: list[tuple[Any, int]] = []  # Futures and handles that stand for an integer, with that integer.
        self._checks: list[Callable[[], None]] = []
        self._markers = itertools.count(1)

    def number(self) -> tuple[Any, int]:
        """Return an argument for a call and its value. The argument is an integer, or an earlier call's future."""
        if self.numbers and self.random.random() < 0.6:
            self.count("future as an argument")
            return self.random.choice(self.numbers)
        value = self.random.randrange(1_000)
        return value, value

    def pause_s(self) -> float:
        """Return a random duration for a call."""
        return self.random.choice((0, 0, 0, 0.01, 0.05, 0.3)) * self.random.random()

    def marker(self) -> str:
        """Return the path of a new file, in which a call can leave a trace that outlives its process."""
        return os.path.abspath(f"marker-{next(self._markers)}")

    def expect(self, future: Future[Any], expected: Any) -> None:
        """Check later that the future has this outcome, which may be a `Raised`."""
        self.later(lambda: self.compare(str(future), outcome(future.result), expected))

    def later(self, check: Callable[[], None]) -> None:
        """Call `check` between two later steps, or at the end."""
        self._checks.append(check)

    def compare(self, what: str, found: Any, expected: Any, checker: str = "outcomes") -> None:
        if found != expected:
            self.fail(checker, f"{what} gives {_shown(found)}, but plain Python gives {_shown(expected)}")

    def fail(self, checker: str, detail: str) -> NoReturn:
        simulator.send("violation", checker, detail)
        simulator.flush()
        raise AssertionError(detail)

    def count(self, event: str) -> None:
        simulator.send("count", event)

    def run(self, steps: Sequence[Step]) -> None:
        rng = self.random
        for _ in range(rng.randint(*STEPS)):
            rng.choice(steps)(self)
            if rng.random() < 0.3:
                time.sleep(rng.random() * 0.4)
            if self.numbers and rng.random() < 0.1:
                del self.numbers[rng.randrange(len(self.numbers))]  # This lets the cluster release the result.
            while self._checks and rng.random() < 0.3:
                self._check_one()
        while self._checks:
            self._check_one()

    def _check_one(self) -> None:
        self._checks.pop(self.random.randrange(len(self._checks)))()


def _shown(value: Any) -> str:
    return repr(value) if isinstance(value, Raised) else reprlib.repr(value)


class _FailOnErrors(logging.Handler):
    """Fails the run when the Executor logs an internal error, or an exception in a callback."""

    def emit(self, record: logging.LogRecord) -> None:
        simulator.send("violation", "executor", self.format(record))


def run(seed: int, kinds: Sequence[str], scaled: Callable[[int], int]) -> None:
    """Run the program of this seed, and report the first wrong outcome to the simulator."""
    rng = Random(f"program {seed}")
    logging.getLogger("concurrent.futures").addHandler(_FailOnErrors(logging.ERROR))
    stored_data.DROPPED = rng.choice((0, 3, stored_data.DROPPED))
    options: dict[str, Any] = {
        "max_workers": rng.choice((None, None, None, 1, 4)),
        "environment": rng.choice(({}, {}, {}, {"SIMULATED": "1"})),  # A node restarts itself to set a variable.
        "max_tasks_per_child": rng.choice((None,) * 11 + (10,)),
        "outputs": [OUTPUT_FOLDER] if OUTPUTS in kinds else [],
    }
    name = NAMED if NAMED in kinds else ""
    with Executor("simulated:1", name=name, seed=seed, grace_s=GRACE_S, **options) as executor:
        Program(seed, rng, executor, scaled, kinds).run([each for kind in kinds for each in _steps[kind]])
        if name:
            simulator.send("finished")
            simulator.flush()
            executor.end()
