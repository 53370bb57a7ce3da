"""Build a job from a bundled app, a Python file, a project directory or a pair of commands.

The functions here raise InvalidJob, with a one-line message, for anything that is wrong with their input.
"""

import contextlib
import json
import os
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec

from tasksprint import limits
from tasksprint.api.errors import InvalidJob, MissingDependency
from tasksprint.api.jobs import job_files
from tasksprint.api.jobs.job_files import Files, JobFiles
from tasksprint.apps import APPS, App
from tasksprint.basics.install_command import EXTRAS, install_command
from tasksprint.basics.job_variables import with_variables
from tasksprint.data.inputs.listing import InputError
from tasksprint.storage import StorageError
from tasksprint.storage.programs import PackedFile, content_hash, pack_files, read_packed
from tasksprint.submitter import arguments as stored_arguments
from tasksprint.view.operations import JobSpec

# A shell script that is put in front of a command whose files are sent with the job. The command names those files by
# their paths on the submitter's machine. The script replaces each such path that does not exist on the executing
# machine by the file of the same name in the working directory, and then runs the command.
LAUNCHER = [
    "sh",
    "-c",
    'for word; do shift; file=${word%%:*}; [ -e "$file" ] || [ ! -e "./${file##*/}" ] || word=./${word##*/}; '
    'set -- "$@" "$word"; done; exec "$@"',
    "tasksprint",
]
SDK = ["@python", "-m", "tasksprint.sdk"]
# The apps whose arguments list their input files, and whose results may contain warnings about those files.
FILE_APPS = ("mapreduce", "wordcount")
PROJECT_FIELDS = {"name", "scheduler", "node", "args", "files"}  # The fields of tasksprint.toml.


@dataclass(frozen=True, slots=True)
class JobDefinition:
    """A job that is ready to be submitted."""

    spec: JobSpec
    program: bytes = b""  # The packed files of the scheduler and the node.
    app: App | None = None  # The bundled app that the job runs, if any.
    refusal: str = ""  # Why `run` may resume this job, but must not submit it as a new one.
    # The local files that the scheduler's or node's command names, and that are not packed in `program`.
    command_files: tuple[str, ...] = ()
    # The key of the only job argument that names input files. If this is empty, any argument may name input files.
    inputs_key: str = ""
    left_out: tuple[str, ...] = ()  # The credentials in the job's directory that `program` lacks.
    undecided: tuple[PackedFile, ...] = ()  # See `job_files`.

    def with_spec(self, **changes: Any) -> JobDefinition:
        """Return a copy of this job in which the given fields of `spec` are replaced."""
        return replace(self, spec=msgspec.structs.replace(self.spec, **changes))

    def with_arguments(self, arguments: Any) -> JobDefinition:
        """Return a copy of this job with the given arguments.

        The size limit on arguments does not apply to the apps in FILE_APPS, because their arguments are packed with the
        job's files if they are too large.
        """
        if not any(_runs(APPS[name], self.spec.scheduler) for name in FILE_APPS):
            return self.with_spec(args=encode_arguments(arguments))
        try:
            spec, program = stored_arguments.with_arguments(self.spec, self.program, arguments)
        except InputError as error:
            raise InvalidJob(str(error)) from None
        return replace(self, spec=spec, program=program)

    def with_environment(self, assignments: Sequence[str]) -> JobDefinition:
        """Return a copy of this job whose scheduler and node get these environment variables, each as NAME=VALUE."""
        scheduler, node = (with_variables(each, assignments) for each in (self.spec.scheduler, self.spec.node))
        return self.with_spec(scheduler=scheduler, node=node)

    def with_command_files(self) -> JobDefinition:
        """Return a copy of this job that includes the local files its commands name, for use on other machines."""
        if not self.command_files:
            return self
        paths = {Path(file).name: Path(file) for file in self.command_files}
        if len(paths) < len(set(self.command_files)):
            raise InvalidJob("the commands name two files with the same name: put them in a directory and use --files")
        with _reading_files():
            program = pack_files(
                [PackedFile(name, os.access(path, os.X_OK), path.read_bytes()) for name, path in sorted(paths.items())]
            )
        return replace(self, program=program).with_spec(
            scheduler=LAUNCHER + self.spec.scheduler, node=LAUNCHER + self.spec.node, program=program_hash(program)
        )

    def with_files(self, files: JobFiles) -> JobDefinition:
        job = replace(self, program=files.program, left_out=files.left_out, undecided=files.undecided)
        return job.with_spec(program=program_hash(files.program))

    def placed(self, *, is_local: bool) -> JobDefinition:
        """Return a copy of this job with its `undecided` files. Raises InvalidJob if they would leave the machine."""
        if not self.undecided:
            return self
        if not is_local:
            raise job_files.refusal(self.undecided)
        files = {each.name: each for each in (*read_packed(self.program), *self.undecided)}
        program = pack_files([files[name] for name in sorted(files)])
        with _reading_files():
            read_packed(program)  # It may have become too large.
        left_out = tuple(each for each in self.left_out if each not in files)
        return self.with_files(JobFiles(program, left_out, self.undecided))

    def retained(self, name: str | None, priority: int) -> JobDefinition:
        """Return a copy of this job with the given name and priority, whose output files the cluster will retain."""
        return self.with_spec(name=name or self.spec.name, priority=priority, keep=True)


def program_hash(program: bytes) -> str:
    """Return the hash by which a job refers to its packed files, or "" if the job has no files."""
    return content_hash(program) if program else ""


def encode_arguments(arguments: Any) -> bytes:
    """Return a job's arguments, or a message to a job, as JSON."""
    data = json.dumps(arguments, ensure_ascii=False, separators=(",", ":")).encode("utf-8", "surrogateescape")
    if len(data) > limits.ARGS_BYTES:
        raise InvalidJob(
            f"the job's arguments take {len(data)} bytes, more than {limits.ARGS_BYTES}: name a file instead"
        )
    return data


@contextlib.contextmanager
def _reading_files() -> Iterator[None]:
    """Turn a failure to read or pack the job's files into InvalidJob."""
    try:
        yield
    except (StorageError, OSError) as error:
        raise InvalidJob(str(error)) from None


# --- Bundled apps -----------------------------------------------------------------------------------------


def from_app(app: App, arguments: Any, seed: int) -> JobDefinition:
    """Return a job that runs a bundled app."""
    app_module(app)  # Report a missing dependency before anything is submitted.
    return JobDefinition(JobSpec(app.name, app.scheduler, app.node, b"", seed), app=app).with_arguments(arguments)


def from_app_words(app: App, words: Sequence[str], seed: int, output: str = "") -> JobDefinition:
    """Return a job that runs a bundled app with the words that follow its name on a command line.

    `output` is the directory or URL of the job's output, if that is known, so that it is not read as input.
    """
    module, refusals = app_module(app), list[str]()
    options = {"output": output, "on_refusal": refusals.append} if app.name in FILE_APPS else {}
    try:
        with _reading_files():
            arguments = module.arguments(words, **options)
    except ValueError as error:
        raise InvalidJob(str(error)) from None
    return replace(from_app(app, arguments, seed), refusal=next(iter(refusals), ""))


def app_module(app: App) -> ModuleType:
    """Import and return the app's `command` module.

    That module builds the job's arguments, names the output files and summarizes the result.
    """
    try:
        return app.command()
    except ModuleNotFoundError as error:
        if app.name not in EXTRAS:
            raise
        raise MissingDependency(f"{app.name} needs {error.name}: run `{install_command(app.name)}`") from None


def app_of(scheduler: Sequence[str]) -> App | None:
    """Return the bundled app that has this scheduler command, if there is one."""
    return next((app for app in APPS.values() if _runs(app, scheduler)), None)


def _runs(app: App, scheduler: Sequence[str]) -> bool:
    """Return whether `scheduler` is the app's scheduler command, ignoring any prefix such as `env NAME=VALUE`."""
    return app.scheduler == list(scheduler[-len(app.scheduler) :])


# --- Files and directories --------------------------------------------------------------------------------


def check_path(source: str) -> None:
    """Raise InvalidJob unless `source` names a directory or a Python file."""
    file = source.partition(":")[0]
    with _reading_files():
        if not (source and Path(source).is_dir()) and not (file.endswith(".py") and Path(file).is_file()):
            raise InvalidJob(f"{source!r} is not an app ({', '.join(sorted(APPS))}), a Python file or a directory")


def from_path(source: str, arguments: Any, seed: int, files: Files = None) -> JobDefinition:
    """Return the job in a directory with a tasksprint.toml, or in a Python file ("file.py" or "file.py:Scheduler").

    `files` has further names in the job's directory.
    """
    check_path(source)
    with _reading_files():
        if Path(source).is_dir():
            return _from_directory(Path(source), arguments, seed, job_files.names_in(files))
        file, _, scheduler_class = source.partition(":")
        return _from_file(Path(file), scheduler_class, arguments, seed, job_files.names_in(files))


def _from_file(path: Path, scheduler_class: str, arguments: Any, seed: int, names: list[str]) -> JobDefinition:
    scheduler = [*SDK, f"{path.name}:{scheduler_class}" if scheduler_class else path.name, "scheduler"]
    node = [*SDK, path.name, "node"]
    spec = JobSpec(path.stem, scheduler, node, encode_arguments(arguments), seed)
    return JobDefinition(spec).with_files(job_files.of_modules(path.parent, [path.name], names))


def _from_directory(path: Path, arguments: Any, seed: int, names: list[str]) -> JobDefinition:
    project = _read_project(path)
    commands = [program_command(project[role], role) for role in ("scheduler", "node")]
    files = job_files.of_directory(path, [*project.get("files", ["."]), *names], chain(*commands))
    merged = {**project.get("args", {}), **arguments} if isinstance(arguments, dict) else arguments
    name = str(project.get("name", path.resolve().name))
    return JobDefinition(JobSpec(name, commands[0], commands[1], encode_arguments(merged), seed)).with_files(files)


def _read_project(path: Path) -> dict[str, Any]:
    """Read and validate the tasksprint.toml in a directory."""
    from tasksprint.data.inputs.settings_file import read_toml

    file = path / "tasksprint.toml"
    try:
        project: dict[str, Any] = read_toml(file)
    except FileNotFoundError:
        raise InvalidJob(f"{path} has no tasksprint.toml: write one with scheduler and node commands") from None
    except ValueError as error:
        raise InvalidJob(f"{file}: {error}") from None
    if unknown := sorted(set(project) - PROJECT_FIELDS):
        raise InvalidJob(f"{file}: unknown field {unknown[0]!r}; the fields are {', '.join(sorted(PROJECT_FIELDS))}")
    for field in ("scheduler", "node"):
        if field not in project:
            raise InvalidJob(f"{file}: {field} is missing: give a command, or a Python file that defines the class")
        if not isinstance(project[field], str) and not _is_word_list(project[field]):
            raise InvalidJob(f"{file}: {field} must be a command, as a string or as a list of strings")
    if not isinstance(project.get("args", {}), dict) or not _is_word_list(project.get("files", [""])):
        raise InvalidJob(f"{file}: args must be a table, and files a list of names")
    return project


def _is_word_list(value: object) -> bool:
    return isinstance(value, list) and len(value) > 0 and all(isinstance(word, str) for word in value)


# --- Commands ---------------------------------------------------------------------------------------------


def from_commands(
    scheduler: str | list[str], node: str | list[str], files: Files, arguments: Any, seed: int
) -> JobDefinition:
    """Return a job that runs these two commands. `files` is a directory to send, and any further names in it."""
    commands = [program_command(scheduler, "scheduler"), program_command(node, "node")]
    (folder, names), packed, command_files = job_files.directory_in(files), JobFiles(), []
    with _reading_files():
        if folder is not None:
            packed = job_files.of_directory(folder, [".", *names], chain(*commands))
        elif names:
            raise InvalidJob(f"--files takes the directory of the commands' files before {names[0]!r}")
        else:
            # The programs run in other working directories, so the files that they name need absolute paths.
            absolute = [[_absolute_if_file(word) for word in command] for command in commands]
            changed = [new for old, new in zip(chain(*commands), chain(*absolute), strict=True) if new != old]
            commands, command_files = absolute, [word.partition(":")[0] for word in changed]
    spec = JobSpec("commands", commands[0], commands[1], encode_arguments(arguments), seed)
    return JobDefinition(spec, command_files=tuple(command_files)).with_files(packed)


def program_command(command: str | list[str], role: str) -> list[str]:
    """Return the scheduler's or node's command as a list of words. `role` is "scheduler" or "node".

    If the command is only the name of a Python file, the result runs the SDK's scheduler or node class in that file. A
    leading `python` or `python3` stands for the interpreter that runs TaskSprint.
    """
    words = _split(command, role) if isinstance(command, str) else command
    if len(words) == 1 and words[0].partition(":")[0].endswith(".py"):
        return [*SDK, words[0], role]
    return ["@python" if index == 0 and word in ("python", "python3") else word for index, word in enumerate(words)]


def _split(command: str, role: str) -> list[str]:
    try:
        words = shlex.split(command)
    except ValueError as error:
        raise InvalidJob(f"the {role}'s command {command!r} cannot be parsed: {str(error).lower()}") from None
    if not words:
        raise InvalidJob(f"the {role}'s command is empty: give a command, or a Python file that defines the class")
    return words


def _absolute_if_file(word: str) -> str:
    path, colon, rest = word.partition(":")
    if not word.startswith(("-", "@", "/")) and ("/" in word or "." in word) and Path(path).is_file():
        return str(Path(path).resolve()) + colon + rest
    return word
