"""`tasksprint sim SCRIPT.py`: tell the user whether the output of an Executor script depends on faults."""

from __future__ import annotations

import math
import shlex
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tasksprint.cli.commands import Failure
from tasksprint.cli.debug.simulate_job import JobOptions
from tasksprint.units import counted

if TYPE_CHECKING:
    from tasksprint.sim.user_scripts.outputs import Difference
    from tasksprint.sim.user_scripts.trial import Run, Trial

SEEDS, LIMIT_S = 30, 45.0  # By default, this many seeds run, but none starts after this time.
SEEDS_MIN = 6  # This many seeds run even after that time, so that some of them have faults.
FAULTS = {  # The counters of the simulator that a report mentions.
    "client crashed": "worker machine crash",
    "leader crashed": "coordinator crash",
    "script disconnected": "broken connection",
    "result lost": "lost result",
}
ADVICE = {  # The likely cause of each kind of difference.
    "REPEATED": "A call runs again when its machine fails, so whatever it does besides returning a value happens "
    "again. Return the data and write it in the script, or let each call replace a file of its own.",
    "ORDER": "Calls finish in any order. If the order matters, use `map`, or sort the results.",
    "timing": "The result depends on timing. Look for a result that depends on the order of `as_completed`, `wait` or "
    "callbacks, and for a call or an actor that reads the clock, or keeps state in a global.",
    "faults": "A call may run late, on another machine or more than once, and an actor repeats its latest calls after "
    "a crash. Look for a short timeout, for a call that depends on files which it changes, and for an actor that "
    "reads the clock.",
}


def simulate_script(
    options: JobOptions, seeds: int | None, from_seed: int | None, minutes: float | None, *, trace: bool
) -> None:
    """Run the script under seeds, and raise Failure if its output differs from that of a run without faults."""
    from tasksprint.sim.user_scripts.folder_copy import TooLarge
    from tasksprint.sim.user_scripts.trial import CannotTest, trial_of

    if options.args is not None or options.job_seed:
        raise click.UsageError("--args and --job-seed are for a job: give a script's own arguments after `--`")
    if seeds is None and minutes is None:
        count, limit_s = (SEEDS, LIMIT_S) if from_seed is None else (1, math.inf)
    else:
        count, limit_s = seeds or 1 << 60, 60 * (minutes or math.inf)
    deadline_s, path = time.monotonic() + limit_s, Path(options.what)
    try:
        with trial_of(
            path, options.words, clients=options.clients, slots=options.slots, labels=options.label_list
        ) as trial:
            click.echo(
                f"warning: {path.name} will run many times, each time in a fresh copy of its directory. Its effects "
                "outside that directory, such as on other files, databases or services, are real and will be repeated.",
                err=True,
            )
            run_undisturbed(trial)
            run_seeds(trial, options, range(from_seed or 0, (from_seed or 0) + count), deadline_s, trace=trace)
    except (TooLarge, CannotTest) as error:
        raise Failure(str(error), 2) from None
    except OSError as error:
        raise Failure(f"cannot run {path.name} in a copy of its directory: {error}", 2) from None


def run_undisturbed(trial: Trial) -> None:
    from tasksprint.sim.user_scripts.outputs import STDOUT

    trial.run_undisturbed()
    contents = trial.reference.outputs.contents
    printed = contents[STDOUT]
    output = counted(len(printed), "line") if isinstance(printed, tuple) else "binary data"
    click.echo(
        f"without faults: {counted(trial.extent.tasks, 'task')}, {output} printed, "
        f"{counted(len(contents) - 1, 'file')} written"
    )
    for name in trial.reference.ignored:
        click.echo(f"not compared: {name}, because of the script's own clock or process ids")


def run_seeds(trial: Trial, options: JobOptions, seeds: range, deadline_s: float, *, trace: bool) -> None:
    """Print each new difference. Stop at the first that is more than a change of order, which may hide others."""
    from tasksprint.sim.user_scripts.outputs import Kind

    reported: set[str] = set()
    counters: Counter[str] = Counter()
    count = repeated = 0
    for seed in seeds:
        run = trial.run(seed, trace=trace)
        for line in run.trace:
            click.echo(line)
        counters.update(run.counters)
        count, repeated = count + 1, repeated + run.repeated.total()
        for difference in run.differences:
            if difference.summary not in reported:
                reported.add(difference.summary)
                print_difference(run, difference, options)
        is_late = count >= SEEDS_MIN and time.monotonic() > deadline_s
        if is_late or any(difference.kind is not Kind.ORDER for difference in run.differences):
            break
    if reported:
        raise Failure(f"the output of {Path(options.what).name} depends on faults or on timing")
    click.echo(
        f"the output was the same in {counted(count, 'run')}, with {describe_faults(counters)}; "
        f"{counted(repeated, 'task')} ran more than once"
    )


def print_difference(run: Run, difference: Difference, options: JobOptions) -> None:
    click.echo(f"\nseed {run.seed}: {difference.summary}")
    for line in difference.details:
        click.echo(f"    {line}")
    if run.has_faults:
        click.echo(f"  This run had {describe_faults(run.counters)}.")
    else:
        click.echo("  This run had no faults. Only the duration of the calls was different.")
    if run.repeated:
        click.echo(f"  These functions ran more than once for the same call: {', '.join(sorted(run.repeated))}.")
    advice = ADVICE.get(difference.kind.name) or ADVICE["faults" if run.has_faults else "timing"]
    click.echo(click.wrap_text(advice, 100, "  ", "  "))
    click.echo(f"  To repeat this run: {replay_command(options, run.seed)}\n")


def describe_faults(counters: Counter[str]) -> str:
    parts = [
        f"{counters[name]} {noun}{('es' if noun.endswith('sh') else 's') * (counters[name] > 1)}"
        for name, noun in FAULTS.items()
        if counters[name]
    ]
    return f"{', '.join(parts)} and random delays" if parts else "random delays"


def replay_command(options: JobOptions, seed: int) -> str:
    """Return the command for one seed. The script's arguments come last, because they may look like options."""
    return replace(options, words=()).replay(seed) + (f" -- {shlex.join(options.words)}" if options.words else "")
