"""Calls that write files for `outputs=`. The checker compares the script's directory with what each call returns."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from tasksprint.selftest.executor_programs.functions import checksum, fail_once, inflate
from tasksprint.selftest.executor_programs.generator import NAMED, OUTPUT_FOLDER
from tasksprint.selftest.executor_programs.program import Program, outcome, step
from tasksprint.worker import running

# An archive travels in the log, in a range's outcome, in memory or in a file, depending on its size.
SIZES = (0, 10, 10, 10, 10, 20_000, 20_000, 300_000, 1_200_000)
Written = dict[str, int]  # The checksum of each file, by its path.


def write(folder: str, number: int, size: int, pause_s: float = 0, is_stamped: bool = False) -> Written:
    """Write a file in two halves. A stamped file has another name in each attempt."""
    path, data = Path(folder, f"{number}-{time.time_ns() if is_stamped else 0}"), inflate(number, size)
    path.parent.mkdir(exist_ok=True)
    with path.open("ab") as file:
        file.write(data[: size // 2])
        file.flush()
        time.sleep(pause_s)
        file.write(data[size // 2 :])
    return {str(path): checksum(data)}


def write_and_fail_once(folder: str, marker: str, how: str) -> Written:
    written = write(folder, 0, 10) | write(folder, 1, 10, is_stamped=True)
    fail_once(marker, how, 0)
    return written


def write_in_stages(folder: str, stages: int, marker: str) -> Written:
    """Write one file in each stage, and crash once. The attempt that resumes does not write the earlier files."""
    written: Written = running.restored({})
    for stage in range(len(written), stages):
        written |= write(folder, stage, 10_000)
        running.checkpoint(written)
        time.sleep(0.05)
    fail_once(marker, "crash", 0)
    return written


def _new_folder(program: Program) -> str:
    return f"{OUTPUT_FOLDER}/{os.path.basename(program.marker())}-{time.time_ns()}"


def _check(program: Program, folder: str, results: Iterable[Written]) -> None:
    """Each file must be there once its result is, and in the end the directory must have no other."""
    expected: Written = {}
    for written in results:
        found = {path: checksum(Path(path).read_bytes()) for path in written if os.path.exists(path)}
        program.compare(f"a call in {folder}", found, written, "outputs")
        expected |= written
    if folder:
        program.compare(
            f"the directory {folder}", sorted(map(str, Path(folder).iterdir())), sorted(expected), "outputs"
        )


def _may_stamp(program: Program) -> bool:
    return NAMED not in program.kinds  # A later script gets the files again, perhaps from a later attempt.


@step
def one_call(program: Program) -> None:
    rng, folder = program.random, _new_folder(program)
    options = rng.choice(({}, {}, {"replicas": 2}, {"cache": "1"}))
    is_stamped = _may_stamp(program) and not options
    arguments = folder, 1, rng.choice(SIZES), program.pause_s(), is_stamped
    future = program.executor.options(**options).submit(write, *arguments)
    program.later(lambda: _check(program, folder, [future.result()]))


@step
def items(program: Program) -> None:
    rng, folder, count = program.random, _new_folder(program), program.random.choice((3, 30, 100))
    sizes, pauses = [rng.choice((10, 2_000))] * count, [0.0] * count
    sizes[rng.randrange(count)], pauses[rng.randrange(count)] = rng.choice(SIZES), rng.choice((0, 1.0))
    stamps = [_may_stamp(program)] * count
    results = program.executor.map(partial(write, folder), range(count), sizes, pauses, stamps)
    program.later(lambda: _check(program, folder, results))


@step
def failed_attempt(program: Program) -> None:
    if _may_stamp(program):
        folder, retried = _new_folder(program), program.executor.options(retries=5)
        future = retried.submit(
            write_and_fail_once, folder, program.marker(), program.random.choice(("crash", "raise"))
        )
        program.later(lambda: _check(program, folder, [future.result()]))


@step
def resumed_call(program: Program) -> None:
    folder = _new_folder(program)
    future = program.executor.options(retries=5).submit(write_in_stages, folder, 4, program.marker())
    program.later(lambda: _check(program, folder, [future.result()]))


@step
def conflict(program: Program) -> None:
    folder = _new_folder(program)
    first = program.executor.submit(write, folder, 1, 10)
    _check(program, folder, [first.result()])
    if _may_stamp(program):
        error = outcome(program.executor.submit(write, folder, 1, 11).result)
        program.compare("a second writer", getattr(error, "kind", error), "FileExistsError", "outputs")
        _check(program, folder, [first.result()])


@step
def earlier_scripts(program: Program) -> None:
    """The script may have been killed before the files of its calls arrived."""
    futures = [each for each in program.executor.futures() if each.name.startswith("write")]
    _check(program, "", (each.result() for each in futures))
