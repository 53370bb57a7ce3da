"""Choose the output directory of a job, and print the job's result when it has ended."""

import contextlib
import json
from pathlib import Path
from typing import Any

import click

from tasksprint.api.jobs.definition import FILE_APPS, JobDefinition, app_module
from tasksprint.api.jobs.results import default_output_folder, has_output_folder, published_to, result_of, save_outputs
from tasksprint.api.jobs.store_output import with_target
from tasksprint.apps import App
from tasksprint.basics.names import plain
from tasksprint.basics.units import counted
from tasksprint.cli.commands import Failure
from tasksprint.cli.shared_options import PathArgument
from tasksprint.cli.terminal import for_stdout
from tasksprint.data.inputs.unfinished import RECORD, SUCCESS
from tasksprint.storage import StorageError
from tasksprint.storage.publish import check_target
from tasksprint.submitter.job_watch import Outcome


class OutputArgument(PathArgument):
    """A directory, which is returned as a `Path`, or a URL, which is returned as a string."""

    def convert(self, value: Any, parameter: click.Parameter | None, context: click.Context | None) -> Any:
        return value if isinstance(value, str) and "://" in value else super().convert(value, parameter, context)


def with_output(job: JobDefinition, output: Path | str | None) -> JobDefinition:
    """Return the job, which writes its output itself if `output` is a URL."""
    return with_target(job, output) if isinstance(output, str) else job


def output_folder(job_name: str, output: Path | str | None) -> Path | str:
    """Return the directory or URL for the output files. Raises Failure if it is unusable, before the job is run."""
    if isinstance(output, str):
        return output  # The job's first task checks a URL, because only the nodes may have the credentials.
    target = output or default_output_folder(job_name)
    try:
        check_target(target)
    except StorageError as error:
        raise Failure(str(error), 2) from None
    return target


def note_interruption(target: Path | str) -> None:
    """Say how to find the whole result in a store, because the job may have been stopped while it replaced it."""
    if isinstance(target, str):
        note = f"note: if {target} has no {SUCCESS} now, its file {RECORD} says where the whole result is"
        click.echo(note, err=True)


def show_result(outcome: Outcome, seconds: float, app: App | None, target: Path | str, totals: str = "") -> None:
    """Save the output files in `target` and print the result. Raises JobFailed unless the job is done.

    `totals` describes the job's input, and is printed however the job has ended.
    """
    if totals:
        click.echo(totals, err=True)
    if outcome.state == "cancelled":
        note_interruption(target)
    result = result_of(outcome)
    where = _save(outcome, app, target)
    if app is not None and app.name in FILE_APPS and isinstance(result, dict):
        for warning in result.get("warnings", ()):
            click.echo(f"warning: {plain(str(warning))}", err=True)
    for line in _result_lines(result, app):
        click.echo(for_stdout(line))
    if outcome.update.nondeterministic:
        click.echo("note: a task gave a different result when it was rerun: the job is not deterministic", err=True)
    click.echo(f"{counted(outcome.update.done, 'task')} in {seconds:.1f} s{where}", err=True)


def _save(outcome: Outcome, app: App | None, target: Path | str) -> str:
    """Save the output files unless the nodes have done so, and return a remark on where they are."""
    if published := published_to(outcome, app):
        return f", {counted(published['count'], 'file')} in {plain(published['url'])}"
    if isinstance(target, str):
        raise Failure(f"the job has not written to {target}: that needs --output at submission")
    if not has_output_folder(outcome, app, target):
        return ""
    try:
        save_outputs(outcome, app, target)
    except (StorageError, OSError) as error:
        raise Failure(f"cannot write the outputs: {error}") from None
    return f", {counted(len(outcome.files), 'file')} in {target}"


def _result_lines(result: Any, app: App | None) -> list[str]:
    """Return a bundled app's summary of its result, or else the result as JSON."""
    if app is not None:
        module = app_module(app)
        # A user's job may run the app's scheduler and still return something that the app cannot summarize.
        with contextlib.suppress(KeyError, TypeError, ValueError):
            return list(module.summary(result))
    return [] if result is None else [json.dumps(result, ensure_ascii=False)]
