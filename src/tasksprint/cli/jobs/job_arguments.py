"""Parse the command-line arguments that describe a new job."""

import json
import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import click

from tasksprint.api.jobs import definition
from tasksprint.api.jobs.definition import JobDefinition
from tasksprint.api.jobs.file_arguments import with_absolute_paths
from tasksprint.api.jobs.results import default_output_folder
from tasksprint.apps import APPS
from tasksprint.cli.shared_options import variable
from tasksprint.data.inputs.stores import VARIABLE_PREFIXES


def parse_job(
    what: str | None,
    words: Sequence[str] = (),
    *,
    scheduler: str | None = None,
    node: str | None = None,
    files: Sequence[Path] = (),
    args: str | None = None,
    seed: int = 0,
    variables: Sequence[str] = (),
    output: Path | str | None = None,
    name: str | None = None,
) -> JobDefinition:
    """Return the job that the arguments and options of `run` or `submit` describe. Raises InvalidJob or UsageError."""
    if scheduler or node:
        arguments = _parse_arguments(words if what is None else [what, *words], args)
        if not scheduler or not node:
            raise click.UsageError("--scheduler and --node must be given together")
        job = definition.from_commands(scheduler, node, files, with_absolute_paths(arguments), seed)
    elif not what:
        raise click.UsageError(
            f"name an app ({', '.join(sorted(APPS))}), a Python file, a directory, or --scheduler and --node"
        )
    elif what in APPS:
        if args is not None and words:
            raise click.UsageError("give either --args or positional arguments, not both")
        if args is None:
            job = definition.from_app_words(APPS[what], words, seed, str(output or default_output_folder(name or what)))
        else:
            job = definition.from_app(APPS[what], parse_json(args), seed)
    else:
        # Check the path first, so that a misspelled app name is reported as such, and not as invalid arguments.
        definition.check_path(what)
        job = definition.from_path(what, with_absolute_paths(_parse_arguments(words, args)), seed, files)
    return job.with_environment([variable(each) for each in variables])


def _parse_arguments(words: Sequence[str], json_text: str | None) -> Any:
    if json_text is None:
        return parse_assignments(words, "{!r} is not name=value")
    if words:
        raise click.UsageError("give either --args or name=value arguments, not both")
    return parse_json(json_text)


def parse_assignments(words: Sequence[str], error_format: str) -> dict[str, Any]:
    """Parse name=value arguments. A value that is not valid JSON is taken as a string.

    `error_format` is the format string of the error for an argument without "=".
    """
    values: dict[str, Any] = {}
    for word in words:
        name, equals, value = word.partition("=")
        if not equals:
            raise click.UsageError(error_format.format(word))
        try:
            values[name] = json.loads(value)
        except ValueError, RecursionError:
            values[name] = value
    return values


def parse_json(text: str | None) -> Any:
    try:
        return None if text is None else json.loads(text)
    except (ValueError, RecursionError) as error:
        raise click.UsageError(f"--args is not valid JSON: {error}") from None


# --- Variables for object stores ---


def use_store_variables(variables: Iterable[str], *, is_local: bool) -> None:
    """Set the variables of `--env` that concern a store in this process.

    On a cluster, the nodes may need other values than this machine, so a variable that is already set is kept.
    """
    for name, _, value in (variable(each).partition("=") for each in variables):
        if name.startswith(VARIABLE_PREFIXES) and (is_local or name not in os.environ):
            os.environ[name] = value
