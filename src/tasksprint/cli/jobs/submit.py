"""`tasksprint submit`: submit a job to a long-running cluster."""

import asyncio
import tempfile
import time
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from tasksprint.api.jobs.definition import JobDefinition, app_of
from tasksprint.api.jobs.input_report import input_totals
from tasksprint.api.jobs.lookup import job_status
from tasksprint.api.jobs.outages import through_outages
from tasksprint.api.jobs.results import download, naming_left_out
from tasksprint.api.jobs.submission import submitted
from tasksprint.apps import App
from tasksprint.cli.cluster_options import ClusterOptions, job_id_of, on_cluster
from tasksprint.cli.commands import Failure
from tasksprint.cli.jobs.job_arguments import parse_job, use_store_variables
from tasksprint.cli.jobs.job_result import output_folder, show_result, with_output
from tasksprint.cli.jobs.run import job_options
from tasksprint.cli.progress_display import display
from tasksprint.cli.shared_options import stacked
from tasksprint.programs.temporary_files import temporary_parent
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.job_watch import Outcome

# Add --priority and --name, the options of a job on a shared cluster.
shared_options = stacked(
    click.option(
        "--detach", is_flag=True, help="Print the job's id and exit. Follow the job later with `submit --job ID`."
    ),
    click.option(
        "--priority",
        type=click.IntRange(-100, 100),
        default=0,
        show_default=True,
        help="Priority among your own jobs. Higher values run first.",
    ),
    click.option("--name", metavar="TEXT", help="The job's name.  [default: derived from the app or program]"),
)


@click.command()
@job_options
@on_cluster(30.0)
@shared_options
@click.option(
    "--job", "job_id", metavar="ID", help="Follow this job and download its outputs, instead of submitting a new one."
)
def submit(
    output: Path | str | None, cluster: ClusterOptions, priority: int, detach: bool, job_id: str | None, **given: Any
) -> None:
    """Submit a job, show its progress, and download its output files.

    Once the job is accepted, the command waits through an outage of the network or the coordinators, unless --timeout
    is given.
    """
    if job_id is not None:
        if detach or any(value for name, value in given.items() if name != "seed"):
            raise click.UsageError(
                "--job follows a job that was submitted before: it cannot be combined with a job definition or --detach"
            )
        cluster.run(lambda connection: follow_existing(connection, job_id, output))
        return
    use_store_variables(given["variables"], is_local=False)
    job = parse_job(output=output, **given)
    submit_and_show(cluster, job.with_command_files().retained(given["name"], priority), output, detach)


def submit_and_show(cluster: ClusterOptions, job: JobDefinition, output: Path | str | None, detach: bool) -> None:
    """Submit a job, and then either print its id (`detach`) or follow it to its end."""
    job, target = with_output(job, output).placed(is_local=False), output_folder(job.spec.name, output)
    if job.refusal:
        raise Failure(job.refusal, 2)

    async def work(connection: ClusterConnection) -> None:
        async with submitted(connection, job, detach=detach, note=lambda text: click.echo(text, err=True)) as job_id:
            if detach:
                click.echo(job_id)
            else:
                click.echo(f"job {job_id}", err=True)
                with naming_left_out(job.left_out):
                    await _follow(connection, job_id, job.app, target, totals=input_totals(job))

    cluster.run(work)


async def follow_existing(connection: ClusterConnection, argument: str, output: Path | str | None) -> None:
    """Follow a job that was submitted earlier. If its scheduler is that of a bundled app, print the app's summary."""
    job_id = await job_id_of(connection, argument)
    status = await job_status(connection, job_id)
    app, target = app_of(status.get("scheduler", [])), output_folder(status["name"], output)
    await _follow(connection, job_id, app, target, status["age_ms"] / 1000, has_ended=bool(status["ended_s"]))


def _has_timeout() -> bool:
    """Return whether the user has given --timeout to the current command."""
    context = click.get_current_context(silent=True)
    return context is not None and context.get_parameter_source("timeout_s") is not ParameterSource.DEFAULT


async def _follow(
    connection: ClusterConnection,
    job_id: str,
    app: App | None,
    target: Path | str,
    ran_s: float = 0.0,
    *,
    has_ended: bool = False,
    totals: str = "",
) -> None:
    """Show the job's progress, and then its result. `ran_s` is how long the job has run so far."""
    progress, began = display(ran_s), time.monotonic() - ran_s
    with tempfile.TemporaryDirectory(prefix="tasksprint-", dir=temporary_parent()) as folder:

        def work(connection: ClusterConnection) -> Awaitable[Outcome]:
            return download(connection, job_id, Path(folder), progress, explain_early=True)

        try:
            outcome = await (work(connection) if _has_timeout() else through_outages(connection, work, progress.note))
            progress.close()
            show_result(outcome, ran_s if has_ended else time.monotonic() - began, app, target, totals)
        except asyncio.CancelledError:
            progress.note(
                f"the job keeps running: follow it with `submit --job {job_id}`, or end it with `cancel {job_id}`"
            )
            raise
        finally:
            progress.close()
