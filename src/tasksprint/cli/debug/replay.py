"""`tasksprint replay` runs a task again on this machine. `tasksprint diff` finds where two jobs diverged."""

import asyncio
import functools
import json
import os
import shlex
import shutil
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from tasksprint.cli.cluster_options import DEFAULT_TIMEOUT_S, ClusterOptions, job_id_of, selected
from tasksprint.cli.shared_options import (
    PathArgument,
    cluster_option,
    coordinators_option,
    secret_option,
    stacked,
    timeout_option,
)
from tasksprint.programs.temporary_files import temporary_parent

if TYPE_CHECKING:
    from tasksprint.replay.task_history import JobHistory
    from tasksprint.wire.results import Result

NO_CLUSTER = ", or give the directory of `run --data-dir`"


def source_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that say where to find jobs, and report a ReplayError as a Failure.

    The command receives two arguments. `data_dir` is the directory of a stopped local cluster, or None. `cluster`
    selects the running cluster to use if `data_dir` is None.
    """

    @functools.wraps(command)
    def wrapper(
        *, data_dir: Path | None, coordinators: str, cluster: str, secret_file: Path, timeout_s: float, **others: Any
    ) -> Any:
        options = ClusterOptions(coordinators or "", cluster, secret_file, timeout_s)
        if data_dir is None:
            options = selected(coordinators or None, cluster, secret_file, timeout_s, or_own=True, advice=NO_CLUSTER)
        return command(data_dir=data_dir, cluster=options, **others)

    return stacked(
        timeout_option(DEFAULT_TIMEOUT_S),
        secret_option,
        cluster_option,
        coordinators_option,
        click.option(
            "--data-dir",
            type=PathArgument(exists=True, file_okay=False),
            help="Read jobs from this directory of `run --data-dir`. The job name `last` means the latest job.",
        ),
    )(wrapper)


def with_jobs(
    names: list[str],
    work: Callable[[Any, list[Any]], Awaitable[None]],
    *,
    data_dir: Path | None,
    cluster: ClusterOptions,
) -> None:
    """Load the history of the named jobs, and call `work` with the connection (or None) and the histories."""
    from tasksprint.replay import task_history

    if data_dir is not None:
        ids = [task_history.job_in_folder(data_dir, name) for name in names]
        asyncio.run(work(None, [task_history.from_folder(data_dir, job_id) for job_id in ids]))
        return

    async def load_from_cluster(connection: Any) -> None:
        ids = [await job_id_of(connection, name) for name in names]
        await work(connection, [await task_history.from_cluster(connection, job_id) for job_id in ids])

    cluster.run(load_from_cluster)


@click.command()
@click.argument("job")
@click.argument("task", type=click.IntRange(1))
@click.option("--pdb", is_flag=True, help="Run the task in Python's debugger, stopping at its first line.")
@click.option("--output", type=PathArgument(), help="Save the files of the task's result in this directory.")
@source_options
def replay(job: str, task: int, pdb: bool, output: Path | None, **source: Any) -> int:
    """Run one task of a job again on this machine, with its original inputs, seed and program."""
    from tasksprint.pickling.secret_variables import replay_notice
    from tasksprint.replay import debugger
    from tasksprint.replay.task_replay import OWN_VARIABLES, TaskReplayer

    folder = Path(tempfile.mkdtemp(prefix="tasksprint-", dir=temporary_parent()))
    debugged: list[list[str]] = []

    async def work(connection: Any, jobs: list[Any]) -> None:
        if names := jobs[0].hidden_variables:
            click.echo(f"tasksprint: {replay_notice(names, os.environ)}", err=True)
            jobs[0].take_variables(os.environ)
        replayer = TaskReplayer(jobs[0], folder, connection, lambda text: click.echo(text, err=True, nl=False))
        try:
            if pdb:
                debugged.append(
                    await replayer.prepare_for_debugger(task, debugger.debugger_command(jobs[0].about.node))
                )
            else:
                result = await replayer.run(task)
                _print_result(result, jobs[0], task, output, [OWN_VARIABLES] * bool(names) + replayer.substitutes)
        finally:
            replayer.close()

    try:
        with_jobs([job], work, **source)
        return debugger.run_in_terminal(debugged[0], folder / "jobs" / "job" / "work") if debugged else 0
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _print_call_result(piece: Any) -> None:
    """Print what an Executor call returned or raised. Unpickling is safe, because the call ran on this machine."""
    from tasksprint.pickling import blobs

    kind, value = blobs.read_file(piece.path, own=True) if piece.is_file else blobs.read_text(json.loads(piece.read()))
    if kind == blobs.VALUE:
        click.echo(repr(value))
    else:
        click.echo(value[2] or value[1], err=True)


def _print_result(result: Result, job: JobHistory, task: int, output: Path | None, substitutes: list[str]) -> None:
    """Print the result of a replayed task, save its files in `output`, and compare it with the original.

    `substitutes` describes the inputs that may differ from the original ones.
    """
    from tasksprint.storage.publish import publish
    from tasksprint.worker.file_requests import WROTE

    files = {key: piece.path for key, piece in result.pieces.items() if piece.is_file and piece.path}
    values = {key: json.loads(piece.read()) for key, piece in result.pieces.items() if not piece.is_file}
    if job.is_executor_job and "value" not in result.pieces:
        click.echo("the call stopped here to hand its nested calls over to the cluster", err=True)
        return
    if job.is_executor_job:
        _print_call_result(result.pieces["value"])
    else:
        click.echo(json.dumps(values, ensure_ascii=False))
    if output is not None:
        publish(output, files)
    elif files and not job.is_executor_job:
        click.echo(f"the result also has the files {', '.join(files)} (use --output DIR to save them)", err=True)
    original = job.task(task)
    if original.error:
        click.echo("the task succeeded this time, but originally failed: " + original.error.split("\n")[0], err=True)
    elif original.digest == result.digest.hex():
        click.echo("the same result as in the original run", err=True)
    elif original.digest and task in job.timed_tasks():
        click.echo("not compared with the original run, because this task's record depends on timing", err=True)
    elif original.digest and job.is_executor_job and WROTE in result.pieces:
        click.echo(
            "not compared with the original run, because this call's record has the times of its files", err=True
        )
    elif original.digest and substitutes:
        cause = " and ".join(dict.fromkeys(substitutes))
        click.echo(f"a different result from the original run, perhaps because the replay has {cause}", err=True)
    elif original.digest:
        click.echo("a different result from the original run: the task is not deterministic", err=True)


@click.command()
@click.argument("job1")
@click.argument("job2")
@source_options
def diff(job1: str, job2: str, **source: Any) -> None:
    """Find the first task that had equal inputs in two jobs but a different result."""
    from tasksprint.replay.comparison import first_difference

    async def work(connection: Any, jobs: list[Any]) -> None:
        sentence, task = first_difference(*jobs)
        click.echo(sentence)
        if task is not None:
            again = shlex.join(["tasksprint", "replay", job1, str(task), *_given_options()])
            click.echo(f"to run it again on this machine: {again}")

    with_jobs([job1, job2], work, **source)


def _given_options() -> list[str]:
    """Return the options that the user wrote on the command line, for use in a `replay` command."""
    context = click.get_current_context()
    given = [
        each
        for each in context.command.params
        if each.name and context.get_parameter_source(each.name) is ParameterSource.COMMANDLINE
    ]
    options = [each for each in given if isinstance(each, click.Option)]
    return [word for each in options for word in (each.opts[0], str(context.params[each.name or ""]))]
