"""`tasksprint sim APP|FILE.py|FOLDER`: test whether a user's job gives the same answer under faults.

The programs run inside this process, so they must use the Python SDK. Each seed simulates a whole cluster with
different faults. Its answer is compared with that of an undisturbed run, which has no faults.
"""

import contextlib
import os
import shlex
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tasksprint.basics.units import counted
from tasksprint.cli.commands import Failure
from tasksprint.cli.debug.job_options import JobOptions

if TYPE_CHECKING:
    from tasksprint.selftest.scenarios.user_job import Job, Result
    from tasksprint.selftest.seeds import Build, SeedOutcome, Totals
    from tasksprint.selftest.workloads.sdk_programs import SdkPrograms

SHOWN_CHARS = 500  # Longer answers are truncated when they are printed.
SHOWN_SEEDS = 10  # The maximum number of failing seeds that are printed in detail.


def simulate_job(job_options: JobOptions, start: int, count: int) -> None:
    """Run `count` seeds, and raise Failure if any seed gives a different answer than the run without faults."""
    from tasksprint.selftest.seeds import run_seed, run_seeds

    with scenario_builder(job_options) as build:
        began = time.monotonic()
        totals = run_seeds(lambda seed: run_seed(seed, build), start, count, report=failure_printer(job_options))
        print_summary(totals, time.monotonic() - began)


def failure_printer(job_options: JobOptions) -> Callable[[SeedOutcome], None]:
    """Return a callback that prints the first failing seeds, each with the command that replays it."""
    left = SHOWN_SEEDS

    def report(outcome: SeedOutcome) -> None:
        nonlocal left
        if outcome.ok or not left:
            return
        left -= 1
        click.echo(f"seed {outcome.seed}: {outcome.failure.splitlines()[0]}")
        click.echo(f"  replay: {job_options.replay(outcome.seed)}   trace hash {outcome.trace_hash}")

    return report


def print_summary(totals: Totals, seconds: float) -> None:
    """Print the summary of all seeds, and raise Failure if any of them failed."""
    failed = len(totals.failures)
    if failed > SHOWN_SEEDS:
        others = [outcome.seed for outcome in totals.failures[SHOWN_SEEDS:]]
        click.echo(f"and {len(others)} more went wrong, up to seed {others[-1]}")
    click.echo(
        f"{totals.seeds} seeds, {totals.virtual_ms / 1000:.0f} s of virtual time in {seconds:.1f} s: "
        f"{totals.seeds - failed} ended with the undisturbed answer"
    )
    for name, times in sorted(totals.counters.items()):
        if times:
            click.echo(f"  {name:<40} {times:>12}")
    if totals.counters["job nondeterministic"]:
        click.echo(
            "a task that ran twice gave different results: a node must depend only on its arguments, inputs and seed"
        )
    if failed:
        raise Failure(f"{failed} of {totals.seeds} seeds went wrong; the first is {totals.failures[0].seed}")


def replay_job(job_options: JobOptions, seed: int, *, trace: bool) -> None:
    """Run one seed. With `trace`, print all its events."""
    from tasksprint.selftest.seeds import run_seed

    with scenario_builder(job_options) as build:
        outcome = run_seed(seed, build, trace=trace)
    for line in outcome.trace:
        click.echo(line)
    click.echo(f"seed {seed}: {outcome.virtual_ms / 1000:.1f} s of virtual time, trace hash {outcome.trace_hash}")
    if not outcome.ok:
        raise Failure(f"seed {seed}: {outcome.failure}")


# --- Loading the job ---------------------------------------------------------------------------------


@contextlib.contextmanager
def scenario_builder(job_options: JobOptions) -> Iterator[Build]:
    """Run the job without faults, then yield a function that builds a simulated cluster with faults for a seed."""
    from tasksprint.selftest.scenarios.user_job import Fleet, with_faults

    fix_hash_seed()
    with load_programs(job_options) as (programs, job):
        expected = run_undisturbed(programs, job, job_options)
        yield with_faults(
            programs, job, expected, Fleet(job_options.clients, job_options.slots, job_options.label_list)
        )


def run_undisturbed(programs: SdkPrograms, job: Job, job_options: JobOptions) -> Result:
    """Run the job without faults, print its answer, and return its result."""
    from tasksprint.selftest.scenarios.user_job import Shape, undisturbed_run
    from tasksprint.sim.runtime.node_program import ProgramError
    from tasksprint.sim.runtime.world import Violation

    try:
        programs.check(job.spec.seed)
        result = undisturbed_run(programs, job, Shape(slots=job_options.slots or 1, labels=job_options.label_list))
    except ProgramError as failure:
        raise Failure(f"the scheduler does not start: {failure}") from None
    except Violation as violation:
        raise Failure(f"undisturbed, {violation.detail}") from None
    if result.answer.state != "done":
        raise Failure(f"undisturbed, the job fails: {result.error}")
    answer = result.answer.values.decode()
    shown = answer if len(answer) <= SHOWN_CHARS else f"{answer[:SHOWN_CHARS]}..."
    files = f" and {len(result.answer.outputs)} files" if result.answer.outputs else ""
    click.echo(f"undisturbed: {counted(result.tasks, 'task')}, the answer is {shown}{files}")
    return result


@contextlib.contextmanager
def load_programs(job_options: JobOptions) -> Iterator[tuple[SdkPrograms, Job]]:
    """Unpack the job's files into a temporary directory, load its programs there, and yield them with the job."""
    from tasksprint.cli.jobs.job_arguments import parse_job
    from tasksprint.programs.protocol_probe import temporary_folder
    from tasksprint.sdk import Node, Scheduler
    from tasksprint.sdk.loading import Unloadable
    from tasksprint.selftest.scenarios.user_job import Job
    from tasksprint.selftest.workloads.sdk_programs import SdkPrograms
    from tasksprint.selftest.workloads.sdk_reload import reloader
    from tasksprint.storage.programs import unpack_program

    job = parse_job(job_options.what, job_options.words, args=job_options.args, seed=job_options.job_seed)
    job = job.placed(is_local=True)
    scheduler, node = python_program(job.spec.scheduler), python_program(job.spec.node)
    path = list(sys.path)
    with temporary_folder() as directory, contextlib.chdir(directory if job.program else os.curdir):
        if job.program:
            unpack_program(job.program, Path(directory))
            sys.path.insert(0, directory)
        folder = directory if job.program else ""
        load_scheduler, load_node = reloader(scheduler, Scheduler, folder), reloader(node, Node, folder)
        for load in (load_scheduler, load_node):
            try:
                load()
            except Unloadable as error:
                raise Failure(str(error).replace(f"{directory}/", ""), 2) from None
            except Exception:
                # Other errors are reported later, as in a real job: when the scheduler starts, or by each failing task.
                pass
        try:
            with SdkPrograms(load_scheduler, load_node, hidden=f"{directory}/") as programs:
                yield programs, Job(job.spec, job.program)
        finally:
            sys.path[:] = path


def python_program(command: list[str]) -> str:
    """Return the file or module that an SDK command runs. Raises Failure for any other command."""
    from tasksprint.api.jobs.definition import SDK

    if command[: len(SDK)] != SDK or len(command) != len(SDK) + 2:
        raise Failure(
            f"the simulator runs only programs of the Python SDK, and {shlex.join(command)} is not one: test "
            "it with check-scheduler and check-node",
            2,
        )
    return command[len(SDK)]


def fix_hash_seed() -> None:
    """Restart this process with PYTHONHASHSEED=0, the value that a job's programs get in a real cluster.

    Otherwise the iteration order of sets of strings would vary between processes, and seeds could not be replayed.
    """
    started = Path(sys.argv[0])
    is_tasksprint_command = started.name == "tasksprint" or started == Path(__file__).parents[2] / "__main__.py"
    if is_tasksprint_command and sys.flags.hash_randomization and os.environ.get("PYTHONHASHSEED") != "0":
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], {**os.environ, "PYTHONHASHSEED": "0"})
