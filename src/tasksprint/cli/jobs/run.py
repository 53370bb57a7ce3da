"""`tasksprint run`: run one job on a temporary cluster on this machine."""

import asyncio
import functools
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import click
import uvloop

from tasksprint.api.connect import start_local
from tasksprint.api.jobs.definition import JobDefinition
from tasksprint.api.jobs.input_report import input_totals, uses_store
from tasksprint.api.jobs.local_run import run_locally
from tasksprint.api.jobs.results import naming_left_out
from tasksprint.cli.commands import Failure
from tasksprint.cli.jobs.job_arguments import parse_job, use_store_variables
from tasksprint.cli.jobs.job_result import (
    OutputArgument,
    note_interruption,
    output_folder,
    show_result,
    with_output,
)
from tasksprint.cli.process_exit import cancel_on_signal
from tasksprint.cli.progress_display import ProgressDisplay, display
from tasksprint.cli.setup.completion import files, jobs
from tasksprint.cli.shared_options import PathArgument, client_timeout_option, stacked
from tasksprint.data.inputs.stores import variables_for_nodes
from tasksprint.local.cluster import LocalCluster
from tasksprint.programs import early_daemons
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.job_watch import Outcome

# The arguments and options that `run` and `submit` share.
job_options = stacked(
    click.argument("words", nargs=-1, metavar="[ARGUMENTS...]", shell_complete=files),
    click.argument("what", required=False, metavar="[APP|FILE.py|FOLDER]", shell_complete=jobs),
    click.option("--scheduler", metavar="CMD", help="The command that starts the scheduler. Requires --node."),
    click.option("--node", metavar="CMD", help="The command that starts a node. Requires --scheduler."),
    click.option(
        "--files",
        type=PathArgument(),
        multiple=True,
        help="A directory with the files that the two commands need. Also .env to send that file, or !.env not to.",
    ),
    click.option("--args", metavar="JSON", help="The job's arguments as JSON, instead of name=value pairs."),
    click.option(
        "--seed",
        type=click.IntRange(0, 2**64 - 1),
        default=0,
        show_default=True,
        help="The random seed. The same seed gives the same result.",
    ),
    click.option(
        "--env",
        "variables",
        multiple=True,
        metavar="NAME=VALUE",
        help="Set an environment variable for the scheduler and the nodes. NAME alone passes on its current value.",
    ),
    click.option("--output", type=OutputArgument(), help="Directory for the output files.  [default: ./NAME-out]"),
)


trace_option = click.option(
    "--trace",
    type=PathArgument(dir_okay=False),
    help="Write task events to this file, as JSON lines.",
)


def cluster_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options of a local cluster. The command gets them in `cluster`, a dict of `LocalCluster` arguments."""

    @functools.wraps(command)
    def wrapper(
        *, replicas: str, clients: int, slots: int | None, data_dir: Path | None, client_timeout: int, **kwargs: Any
    ) -> None:
        cluster = {"replicas": int(replicas), "clients": clients, "slots": slots, "data_dir": data_dir}
        command(cluster={**cluster, "client_timeout_ms": client_timeout}, **kwargs)

    return stacked(
        client_timeout_option,
        click.option(
            "--data-dir", type=PathArgument(file_okay=False), help="Keep journals, logs and results in this directory."
        ),
        click.option(
            "--slots",
            type=click.IntRange(1, 1024),
            help="Number of node processes per client.  [default: one per core]",
        ),
        click.option(
            "--clients", type=click.IntRange(1, 64), default=1, show_default=True, help="Number of clients to start."
        ),
        click.option(
            "--replicas",
            type=click.Choice(["1", "3", "5"]),
            default="1",
            show_default=True,
            help="Number of coordinators.",
        ),
    )(wrapper)


dashboard_option = click.option(
    "--dashboard", is_flag=True, help="Serve a web dashboard for the cluster, and print its address."
)


def show_dashboard(cluster: LocalCluster, note: Callable[[str], None]) -> None:
    """Start the dashboard in a separate process. It ends with the cluster, and its failure does not affect the job."""
    where = ["--coordinators", ",".join(cluster.coordinators), "--cluster", cluster.identity.cluster]

    def on_stderr(data: bytes) -> None:
        for line in data.decode("utf-8", "replace").splitlines():
            note(f"dashboard: {line.removeprefix('tasksprint: ')}")

    cluster.processes.start(
        ["@python", "-m", "tasksprint", "dashboard", *where, "--secret-file", str(cluster.folder / "secret")],
        folder=cluster.folder,
        on_output=None,
        on_stderr=on_stderr,
        on_exit=lambda code: None,
    )


@click.command()
@job_options
@trace_option
@dashboard_option
@cluster_options
def run(
    output: Path | str | None, trace: Path | None, dashboard: bool, cluster: dict[str, Any], **definition: Any
) -> None:
    """Run a job on a temporary cluster on this machine.

    \b
    tasksprint run wordcount FILE_OR_FOLDER...
    tasksprint run roots FORMULA... --box LOW HIGH   (run roots --help)
    tasksprint run miner --address ADDRESS           (run miner --help)
    tasksprint run program.py name=value ...
    tasksprint run FOLDER_WITH_TASKSPRINT_TOML
    tasksprint run --scheduler CMD --node CMD
    """
    use_store_variables(definition["variables"], is_local=True)
    job = parse_job(output=output, **definition)
    run_and_show(job, output, {**cluster, "trace": trace}, dashboard=dashboard)


def run_and_show(job: JobDefinition, output: Path | str | None, cluster: dict[str, Any], *, dashboard: bool) -> None:
    """Run a job on a new local cluster, save its output files and print its result."""
    job = with_output(job, output).placed(is_local=True)
    target = output_folder(job.spec.name, output)
    on_end = functools.partial(show_result, app=job.app, target=target, totals=input_totals(job))
    if uses_store(job):
        cluster = {**cluster, "environment": variables_for_nodes()}
    try:
        with naming_left_out(job.left_out):
            uvloop.run(run_job(job, cluster, on_end, dashboard=dashboard))
    except Failure as failure:
        if failure.code > 128:  # A signal has ended the job.
            note_interruption(target)
        raise


@cancel_on_signal
async def run_job(
    job: JobDefinition,
    cluster_settings: dict[str, Any],
    on_end: Callable[[Outcome, float], None],
    *,
    dashboard: bool,
    monitor: Callable[[ClusterConnection, ProgressDisplay, str, asyncio.Event], Awaitable[None]] | None = None,
) -> None:
    """Run a job on a new local cluster and show its progress.

    Parameters:
        cluster_settings: The arguments for `LocalCluster`.
        on_end: Called with the outcome and the elapsed seconds, while the output files still exist.
        monitor: A coroutine function that runs concurrently with the job. It must return soon after the `asyncio.Event`
            that it receives is set.
    """
    progress, began = display(), time.monotonic()
    cluster = LocalCluster(**cluster_settings, early_daemons=early_daemons.of_command, note=progress.note)
    try:
        async with start_local(cluster) as connection:
            if dashboard:
                show_dashboard(cluster, progress.note)
            bound_monitor = functools.partial(monitor, connection, progress) if monitor else None
            outcome = await run_locally(cluster, connection, job, progress, bound_monitor)
            progress.close()
            on_end(outcome, time.monotonic() - began)
    finally:
        progress.close()
