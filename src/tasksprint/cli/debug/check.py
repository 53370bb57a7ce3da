"""`tasksprint check-node` and `check-scheduler`: test whether a program follows its protocol.

An app, a Python file or a project directory is resolved as `run` does, and is tested in a temporary directory that
holds only the job's files. Any other arguments are taken as a command, which is tested in the current directory.
"""

import ast
import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from tasksprint.cli.commands import Failure


@dataclass(slots=True)
class ProgramUnderTest:
    """The program to check, with its working directory, the job's arguments, and the job's node command if known."""

    command: list[str]
    folder: Path
    args: Any
    node: list[str] | None


@click.command("check-node")
@click.argument("words", metavar="CMD|FILE.py|FOLDER", nargs=-1, required=True)
@click.option("--task", default="", help="Also run this task, twice with the same seed.")
@click.option("--args", "arguments", metavar="JSON", help="The task's arguments.")
def check_node(words: tuple[str, ...], task: str, arguments: str | None) -> None:
    """Check that a node program follows the protocol. Quote a command that has its own options."""
    from tasksprint.cli.jobs.job_arguments import parse_json
    from tasksprint.programs.check_node import check_node as check

    args = parse_json(arguments)
    with resolve_program(words, "node", None) as program:
        report(check(program.command, task=task, args=args, folder=program.folder))


@click.command("check-scheduler")
@click.argument("words", metavar="CMD|FILE.py|FOLDER", nargs=-1, required=True)
@click.option("--args", "arguments", metavar="JSON", help="The job's arguments.")
@click.option(
    "--message", "messages", metavar="JSON", multiple=True, help="A message to send to the job after it has started."
)
def check_scheduler(words: tuple[str, ...], arguments: str | None, messages: tuple[str, ...]) -> None:
    """Check that a scheduler program follows the protocol, also when events arrive in a different order."""
    from tasksprint.api.jobs.definition import encode_arguments
    from tasksprint.cli.jobs.job_arguments import parse_json
    from tasksprint.programs.check_scheduler import check_scheduler as check

    sent = [encode_arguments(parse_json(message)) for message in messages]
    with resolve_program(words, "scheduler", arguments) as program:
        report(check(program.command, node=program.node, args=program.args, folder=program.folder, messages=sent))


@contextmanager
def resolve_program(words: tuple[str, ...], role: str, arguments: str | None) -> Iterator[ProgramUnderTest]:
    """Yield the program that the arguments name, with its files unpacked. Raises Failure or UsageError."""
    from tasksprint.api.jobs.definition import program_command
    from tasksprint.apps import APPS
    from tasksprint.cli.jobs.job_arguments import parse_json
    from tasksprint.programs.protocol_probe import temporary_folder
    from tasksprint.storage.programs import unpack_program

    args = parse_json(arguments)
    file, _, name = words[0].partition(":")
    is_file = file.endswith(".py") and Path(file).is_file()
    if len(words) > 1 or not (is_file or Path(file).is_dir() or file in APPS):
        command = program_command(words[0] if len(words) == 1 else list(words), role)
        yield ProgramUnderTest(command, Path.cwd(), args, None)
        return
    job = _job(file, arguments)
    commands = {"scheduler": job.spec.scheduler, "node": job.spec.node}
    command = commands[role]
    if name:
        command = [f"{word}:{name}" if word == Path(file).name else word for word in command]
    node = job.spec.node if file in APPS or not is_file or _has_node(Path(file)) else None
    with temporary_folder() as directory:
        if job.program:
            unpack_program(job.program, Path(directory))
        yield ProgramUnderTest(command, Path(directory), json.loads(job.spec.args), node)


def _job(what: str, arguments: str | None) -> Any:
    from tasksprint.apps import APPS
    from tasksprint.cli.jobs.job_arguments import parse_job

    if what in APPS and arguments is None:
        arguments = "null"
    return parse_job(what, args=arguments).placed(is_local=True)


def _has_node(path: Path) -> bool:
    """Return whether a class in the file extends `Node`. Without one, `check-scheduler` makes up task results."""
    try:
        classes = [each for each in ast.walk(ast.parse(path.read_text())) if isinstance(each, ast.ClassDef)]
    except SyntaxError, ValueError:
        return False
    return any(getattr(base, "id", getattr(base, "attr", "")) == "Node" for each in classes for base in each.bases)


def report(findings: Any) -> None:
    """Print one finding per line, and raise Failure if a check failed."""
    from tasksprint.programs.protocol_probe import passed

    for finding in findings:
        click.echo(str(finding))
    if not passed(findings):
        raise Failure("the program does not follow the protocol, which docs/protocol.md describes")
