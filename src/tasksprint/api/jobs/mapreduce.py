"""Build a MapReduce job, for the `mapreduce` commands, `Cluster.submit_mapreduce` and `Executor.mapreduce`."""

import os
import sys
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Any

from tasksprint.api.errors import InvalidJob
from tasksprint.api.jobs import job_files
from tasksprint.api.jobs.command_files import files_named_by
from tasksprint.api.jobs.definition import JobDefinition
from tasksprint.api.jobs.store_output import with_target
from tasksprint.apps import APPS
from tasksprint.apps.mapreduce import command, functions
from tasksprint.apps.mapreduce.python_advice import in_python
from tasksprint.storage import StorageError
from tasksprint.storage.programs import pack_program
from tasksprint.view.operations import JobSpec


def mapreduce_job(
    source: str,
    inputs: Sequence[str],
    *,
    settings: dict[str, Any] | None = None,
    mapper: str = "",
    reducer: str = "",
    files: job_files.Files = None,
    output: str | None = None,
    destination: str = "",
    may_resume: bool = False,
    **options: Any,
) -> JobDefinition:
    """List the input files, check the user's functions, and return the job.

    This function imports the user's file and calls its `setup` function. Any exception that the user's code raises
    propagates to the caller.

    Parameters:
        source: A Python file, or the name of a bundled job such as "sort". It is ignored if there is a `mapper`.
        inputs: Files, directories, glob patterns and URLs.
        settings: The keyword arguments for the job's `setup` function.
        mapper: A shell command that replaces the map function.
        reducer: A shell command that replaces the reduce function.
        files: A directory that is sent with the job, and any further names in it (see `job_files`). If `source` is a
            Python file, its path is relative to this directory.
        output: The URL of a directory in a store, to which the nodes write the output files.
        destination: The directory or URL that the caller will choose for the output later, so that it is not read.
        may_resume: Whether the job may turn out to be a stored one. If so, a reason that applies only to a new job
            becomes the job's `refusal`, instead of being raised.
        options: The formats and limits that `apps.mapreduce.command.arguments` takes.

    Raises:
        InvalidJob: An input does not exist, an option has a wrong value, or the file does not define a job.
        TypeError: An option is unknown.
    """
    modules_before, refusals = set(sys.modules), list[str]()
    folder, names = job_files.directory_in(files)
    try:
        path = str(folder / source) if folder is not None and source.endswith(".py") else source
        job = "" if mapper else command.find_job(path)
        options |= {"output": os.fspath(output or destination), "on_refusal": refusals.append}
        arguments = command.arguments(inputs, job=job, options=settings, mapper=mapper, reducer=reducer, **options)
        if folder is not None:
            packed = job_files.of_directory(folder, [".", *names], [mapper, reducer])
        elif job.endswith(".py"):
            folder = Path(job).parent
            modules = [Path(job).name, *_modules_in(folder.resolve(), modules_before)]
            packed = job_files.of_modules(folder, modules, names)
        else:
            named = [*files_named_by(mapper), *files_named_by(reducer), *(it for it in names if it[0] != "!")]
            packed = job_files.JobFiles(pack_program(Path(), named) if named and not job else b"")
    except (command.InputError, functions.Unusable, StorageError) as error:
        raise InvalidJob(str(error)) from None
    if refusals and not may_resume:
        raise InvalidJob(refusals[0])
    app = APPS["mapreduce"]
    spec = JobSpec(app.name if mapper else Path(source).stem, app.scheduler, app.node, b"", 0)
    defined = JobDefinition(spec, app=app, refusal=next(iter(refusals), ""), inputs_key="inputs")
    defined = defined.with_files(packed).with_arguments(arguments)
    return defined if output is None else with_target(defined, os.fspath(output))


def mapreduce_job_for_python(source: str, inputs: Sequence[str], **options: Any) -> JobDefinition:
    """Like `mapreduce_job`, but the advice in an error names keyword arguments instead of flags."""
    try:
        return mapreduce_job(source, inputs, **options)
    except InvalidJob as error:
        error.args = (in_python(str(error)),)
        raise


def _modules_in(folder: Path, modules_before: Collection[str]) -> Iterator[str]:
    """Yield the relative paths of the user's modules in `folder` that the job's Python file may need.

    These are mainly the modules that were loaded by importing the job's file, and so are not in `modules_before`.
    However, the calling script or notebook may have imported a needed module earlier. So a module in `modules_before`
    also counts if its dotted name matches its path relative to `folder`.
    """
    for name, module in sys.modules.copy().items():
        path = Path(getattr(module, "__file__", None) or "/")
        if path.suffix != ".py" or not path.is_relative_to(folder) or "site-packages" in path.parts:
            continue
        relative = path.relative_to(folder)
        is_imported_from_folder = ".".join(relative.with_suffix("").parts) in (name, f"{name}.__init__")
        if name not in modules_before or (is_imported_from_folder and relative.parts[0] != "tasksprint"):
            yield str(relative)
