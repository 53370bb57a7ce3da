"""`tasksprint run mapreduce` and `submit mapreduce`: run MapReduce over files, with Python functions or commands."""

import tempfile
from pathlib import Path
from typing import Any

import click

from tasksprint.api.errors import InvalidJob
from tasksprint.api.jobs.definition import JobDefinition
from tasksprint.api.jobs.results import default_output_folder
from tasksprint.cli.apps.input_options import (
    encoding_option,
    exclude_output_option,
    include_hidden_option,
    refuse_standard_input,
    save_standard_input,
)
from tasksprint.cli.cluster_options import ClusterOptions, on_cluster
from tasksprint.cli.commands import Failure
from tasksprint.cli.jobs.job_arguments import parse_assignments, use_store_variables
from tasksprint.cli.jobs.job_result import OutputArgument
from tasksprint.cli.jobs.run import cluster_options, dashboard_option, run_and_show, trace_option
from tasksprint.cli.jobs.submit import shared_options, submit_and_show
from tasksprint.cli.shared_options import PathArgument, stacked, variable
from tasksprint.programs.temporary_files import temporary_parent

FORMATS = ("lines", "jsonl", "csv", "tsv", "json", "msgpack", "parquet")
OUTPUTS = ("text", "jsonl", "csv", "msgpack", "parquet")
FORWARDED_OPTIONS = (  # The options that are passed to `mapreduce_job` unchanged.
    "mapper", "reducer", "input_format", "encoding", "delimiter", "quoting", "header", "include_hidden",
    "output_format", "output_header", "escape_formulas", "parts", "skip", "missing", "total_row", "exclude_output",
)  # fmt: skip


# The options that define a MapReduce job's input, processing and output.
job_options = stacked(
    click.argument("words", nargs=-1, metavar="JOB INPUT..."),
    click.option(
        "--mapper",
        default="",
        metavar="CMD",
        help="A command to use instead of JOB. It reads lines and writes key TAB value.",
    ),
    click.option(
        "--reducer", default="", metavar="CMD", help="A command that reads the output of --mapper, sorted by key."
    ),
    click.option(
        "--files",
        type=PathArgument(),
        multiple=True,
        help="A directory with JOB, or with the commands' files. Also .env to send that file, or !.env not to.",
    ),
    click.option(
        "--set",
        "settings",
        multiple=True,
        metavar="NAME=VALUE",
        help="Set an option of JOB. The value is JSON or plain text.",
    ),
    click.option(
        "--env",
        "variables",
        multiple=True,
        metavar="NAME=VALUE",
        help="Set an environment variable for all processes of the job. NAME alone passes on its current value.",
    ),
    click.option(
        "--output",
        type=OutputArgument(),
        help="Directory for the output files, or a URL such as s3://bucket/result.  [default: ./JOB-out]",
    ),
    click.option(
        "--input-format",
        type=click.Choice(FORMATS),
        help="The format of the input.  [default: detected from each file's name]",
    ),
    encoding_option,
    include_hidden_option,
    exclude_output_option,
    click.option(
        "--delimiter",
        "--separator",
        metavar="CHAR",
        help="The column separator of CSV input, such as ';' or tab.  [default: detected]",
    ),
    click.option(
        "--quoting",
        type=click.Choice(["double", "backslash", "none"]),
        help="How CSV input escapes a quote inside quotes. With none, quotes are ordinary text.  [default: detected]",
    ),
    click.option(
        "--header", metavar="LINE|none", help="The line of CSV input that names the columns.  [default: detected]"
    ),
    click.option(
        "--missing",
        metavar="WORD",
        multiple=True,
        help="A word for a missing number, date or boolean in the tables of map_table. It may be repeated.",
    ),
    click.option(
        "--total-row",
        type=click.Choice(["drop", "keep"]),
        help="Whether your function gets a last row of totals in CSV input.  [default: fail if reduce would count it]",
    ),
    click.option(
        "--no-output-header", "output_header", flag_value=False, default=True, help="Write CSV without a header."
    ),
    click.option(
        "--escape-formulas/--keep-formulas",
        default=None,
        help="Write CSV so that spreadsheets show cells like =1+2 as text, or run them.  [default: fail at one]",
    ),
    click.option(
        "--output-format",
        type=click.Choice(OUTPUTS),
        help="The format of the output files.  [default: from the name of --output, or else text]",
    ),
    click.option("--compress", type=click.Choice(["gz", "bz2", "xz", "zst"]), help="Compress the output files."),
    click.option(
        "--parts",
        type=click.IntRange(1, 10_000),
        help="Number of output files.  [default: one per 64 MiB of input]",
    ),
    click.option("--split", type=click.IntRange(1), metavar="MIB", help="Amount of input per map task."),
    click.option(
        "--memory",
        type=click.IntRange(1, 1 << 20),
        default=64,
        metavar="MIB",
        help="Memory that each task uses to buffer records.  [default: 64]",
    ),
    click.option(
        "--skip-bad-records",
        "skip",
        type=click.IntRange(0),
        default=0,
        metavar="N",
        help="Skip up to N records per task that cannot be read or that make map fail.",
    ),
)


def parse_mapreduce_job(
    words: tuple[str, ...], settings: tuple[str, ...], folder: Path, options: dict[str, Any]
) -> JobDefinition:
    """Return the job that the command line describes. Standard input is saved in `folder` while the job runs."""
    from tasksprint.api.jobs.mapreduce import mapreduce_job
    from tasksprint.apps.mapreduce import shipped_jobs

    if options["reducer"] and not options["mapper"]:
        raise click.UsageError("--reducer requires --mapper")
    if not words:
        raise click.UsageError("name a job and its input; the bundled jobs are: " + ", ".join(shipped_jobs.shipped()))
    values = parse_assignments(settings, "--set {}: write NAME=VALUE")
    for name, _, text in (setting.partition("=") for setting in settings):
        if shipped_jobs.is_text_setting(words[0], name, values[name]):
            values[name] = text
    job_name = options.get("name") or ("mapreduce" if options["mapper"] else Path(words[0]).stem)
    try:
        job = mapreduce_job(
            words[0],
            [
                str(save_standard_input(folder)) if path == "-" else path
                for path in words[0 if options["mapper"] else 1 :]
            ],
            settings=values,
            files=options["files"],
            destination=str(options.get("output") or default_output_folder(job_name)),
            compression=options["compress"] or "",
            split_bytes=options["split"] and options["split"] << 20,
            memory_mib=options["memory"],
            may_resume=options.get("may_resume", False),
            **{name: options[name] for name in FORWARDED_OPTIONS if name in options},
        )
    except InvalidJob:
        raise
    except Exception as error:  # The user's file cannot be imported, or its `setup` has failed.
        raise Failure(f"{words[0]}: {type(error).__name__}: {error}", 2) from None
    return job.with_environment([variable(each) for each in options["variables"]])


HELP = """Run MapReduce over files.

    \b
    tasksprint {0} mapreduce job.py INPUT... --output DIR
    tasksprint {0} mapreduce sort|grep|index|distinct|join|count INPUT...
    tasksprint {0} mapreduce --mapper './map.sh' --reducer './reduce.py' INPUT...

    An INPUT is a file, a directory, a glob pattern, a URL, or - for standard input.
    """


@click.command(name="run mapreduce", help=HELP.format("run"))
@job_options
@trace_option
@dashboard_option
@cluster_options
def run(
    words: tuple[str, ...],
    settings: tuple[str, ...],
    output: Path | str | None,
    trace: Path | None,
    dashboard: bool,
    cluster: dict[str, Any],
    **options: Any,
) -> None:
    use_store_variables(options["variables"], is_local=True)
    with tempfile.TemporaryDirectory(prefix="tasksprint-", dir=temporary_parent()) as folder:
        job = parse_mapreduce_job(words, settings, Path(folder), {**options, "output": output, "may_resume": True})
        run_and_show(job, output, {**cluster, "trace": trace}, dashboard=dashboard)


@click.command(name="submit mapreduce", help=HELP.format("submit"))
@job_options
@on_cluster(30.0)
@shared_options
def submit(
    words: tuple[str, ...],
    settings: tuple[str, ...],
    output: Path | str | None,
    cluster: ClusterOptions,
    name: str | None,
    priority: int,
    detach: bool,
    **options: Any,
) -> None:
    refuse_standard_input(words)
    use_store_variables(options["variables"], is_local=False)
    job = parse_mapreduce_job(words, settings, Path(), {**options, "output": output, "name": name})
    submit_and_show(cluster, job.retained(name, priority), output, detach)
