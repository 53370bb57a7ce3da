"""`tasksprint run roots`: find all roots of a function or a system of equations within given bounds.

The search runs on a temporary local cluster.
"""

import asyncio
import contextlib
import functools
import importlib.util
from pathlib import Path
from typing import Any

import click

from tasksprint.api.jobs.definition import JobDefinition, app_module, from_app
from tasksprint.api.jobs.logs import SchedulerLogTail
from tasksprint.api.jobs.results import result_of
from tasksprint.basics.atomic_files import rewriting
from tasksprint.basics.install_command import install_command
from tasksprint.cli.commands import Failure
from tasksprint.cli.jobs.run import cluster_options, dashboard_option, run_job, trace_option
from tasksprint.cli.progress_display import ProgressDisplay
from tasksprint.cli.shared_options import PathArgument, stacked
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.job_watch import Outcome

POLL_INTERVAL_S = 0.2
FILE = PathArgument(dir_okay=False)


# The options of the search. An option that is not given comes from the TOML file, or has the app's default.
search_options = stacked(
    click.argument("formulas", nargs=-1, metavar="FORMULA... | FILE.toml"),
    click.option(
        "--box",
        type=float,
        nargs=2,
        multiple=True,
        metavar="LOW HIGH",
        help="The search range. Give it once per unknown, or once for all.",
    ),
    click.option(
        "--budget", type=int, metavar="N", help="Number of function evaluations.  [default: 25000 per unknown]"
    ),
    click.option("--time", "time_s", type=float, metavar="SECONDS", help="Start no new round after this time."),
    click.option(
        "--seed", type=int, metavar="N", help="The random seed. The same seed gives the same roots.  [default: 0]"
    ),
    click.option("--no-polish", is_flag=True, help="Use only the genetic operators, without local refinement."),
    click.option("--bits", type=int, metavar="32|64", help="Bits per coordinate.  [default: 32]"),
    click.option(
        "--epsilon",
        type=float,
        metavar="E",
        help="The largest |f| accepted at a root without polishing.  [default: 0.0003]",
    ),
    click.option(
        "--closeness",
        type=float,
        metavar="D",
        help="Merge clusters of points that are closer than this.  [default: 0.01]",
    ),
    click.option("--population", type=int, metavar="N", help="Maximum number of parents per task.  [default: 64]"),
    click.option(
        "--crossover", type=float, metavar="P", help="Fraction of children that have two parents.  [default: 1]"
    ),
    click.option(
        "--mutation", type=float, metavar="N", help="Average number of bits flipped in a child.  [default: 1.25]"
    ),
    click.option(
        "--width",
        type=int,
        metavar="N",
        help="Number of cells to divide the box into, with one task each.  [default: from the budget]",
    ),
    click.option(
        "--rounds",
        type=int,
        metavar="N",
        help="Number of rounds to spread the budget over.  [default: from the budget]",
    ),
    click.option(
        "--last-round", type=int, metavar="N", help="Stop after this round, to reproduce a run that --time ended."
    ),
    click.option(
        "--starts", metavar="HOW", help="Where to draw new samples: unsearched or uniform.  [default: unsearched]"
    ),
    click.option(
        "--callable",
        metavar="MODULE:FUNCTION",
        help="Use a Python function instead of formulas, if the clients allow it.",
    ),
    click.option("--equations", type=int, metavar="N", help="Number of values that --callable returns.  [default: 1]"),
    click.option(
        "--dimensions",
        type=int,
        metavar="N",
        help="Number of unknowns of --callable.  [default: the number of --box ranges]",
    ),
    click.option("--output", type=FILE, help="Write the result to this file, as JSON."),
    click.option("--plot", type=FILE, help="Write a plot to this file: .png, .svg or .pdf."),
)


@click.command(name="run roots", context_settings={"ignore_unknown_options": True, "help_option_names": ["--help"]})
@search_options
@trace_option
@dashboard_option
@cluster_options
def roots(
    formulas: tuple[str, ...],
    no_polish: bool,
    output: Path | None,
    plot: Path | None,
    trace: Path | None,
    dashboard: bool,
    cluster: dict[str, Any],
    **options: Any,
) -> None:
    """Find all roots of a function, or of a system of equations, in a box.

    \b
    tasksprint run roots "sin(3*x)*cos(x/2)" --box -20 20
    tasksprint run roots "x**2 + y**2 - 1" "x - y" --box -2 2 --plot roots.png
    tasksprint run roots problem.toml --output roots.json
    """
    import uvloop

    for word in formulas:
        if word.startswith("--"):
            raise click.NoSuchOption(word, ctx=click.get_current_context())
    values = {name: value for name, value in options.items() if value is not None and value != ()}
    job = build_job(formulas, {**values, **({"polish": False} if no_polish else {})})
    for path in (output, plot):
        check_parent_directory(path)
    if plot is not None:
        check_plots(plot)
    on_end = functools.partial(finish, output=output, plot=plot)
    uvloop.run(run_job(job, {**cluster, "trace": trace}, on_end, dashboard=dashboard, monitor=show_new_roots))


def build_job(formulas: tuple[str, ...], values: dict[str, Any]) -> JobDefinition:
    """Return the job for these formulas and options, and print its warnings. Raises Failure if they are invalid."""
    from tasksprint.apps import find

    app = find("roots")
    module = app_module(app)
    try:
        arguments = module.of_words(formulas, values)
    except ValueError as error:
        raise Failure(str(error), 2) from None
    for warning in arguments["warnings"]:
        click.echo(f"warning: {warning}", err=True)
    return from_app(app, arguments, 0)


def check_parent_directory(path: Path | None) -> None:
    if path is not None and not path.absolute().parent.is_dir():
        raise Failure(f"cannot write {path}: there is no directory {path.absolute().parent}", 2)


def check_plots(path: Path) -> None:
    if importlib.util.find_spec("matplotlib") is None:
        raise Failure(f"--plot needs matplotlib: run `{install_command('plots')}`", 2)
    if path.suffix not in (".png", ".svg", ".pdf"):
        raise Failure(f"{path}: a plot must be a .png, .svg or .pdf file", 2)


def finish(outcome: Outcome, seconds: float, output: Path | None, plot: Path | None) -> None:
    """Print the table of roots, and write the JSON file and the plot if they were requested."""
    from tasksprint.apps.roots import report
    from tasksprint.apps.roots.command import plot as draw

    values = result_of(outcome)
    for line in report.table(values):
        click.echo(line)
    try:
        if output is not None:
            with rewriting(output) as new:
                new.write_bytes(report.as_json(values))
        if plot is not None:
            with rewriting(plot) as new:
                draw(values, new)
    except OSError as error:
        raise Failure(f"cannot write {error.filename}: {error.strerror}") from None
    click.echo(f"{outcome.update.done} tasks in {seconds:.1f} s", err=True)


async def show_new_roots(
    connection: ClusterConnection, progress: ProgressDisplay, job_id: str, ended: asyncio.Event
) -> None:
    """Show each root once, as soon as any instance of the scheduler prints it.

    All instances give a root the same number, so duplicates can be recognized.
    """
    tail, shown = SchedulerLogTail(connection, job_id), 0
    while True:
        is_last_read = ended.is_set()
        for line in await tail.new_lines():
            if line.startswith(f"root {shown + 1}:"):
                shown += 1
                progress.note(line)
        if is_last_read:
            return
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(ended.wait(), POLL_INTERVAL_S)
