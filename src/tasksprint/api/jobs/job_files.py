"""Packs the files of a job's programs, and finds the *variable files* that would stay behind, such as `.env`.

Such a file has credentials, so it is sent only if it is named. But a program that does not find it takes its defaults
without a message. So `files` must name it, or leave it out with "!.env", unless the job runs on this machine.
"""

import os
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from tasksprint.api.errors import InvalidJob
from tasksprint.api.jobs.command_files import credentials_named_by
from tasksprint.basics.credential_places import has_credential_place
from tasksprint.storage.programs import PackedFile, credentials_left_out, pack_program, read_packed

AnyPath = str | os.PathLike[str]
Files = AnyPath | Sequence[AnyPath] | None  # The value of `files=` or `--files`.
_is_of_variables = re.compile(r"\.env(\..*)?|\.Renviron").fullmatch
_may_load_variables = re.compile(rb"""dotenv|decouple|['"/]\.env\b""").search


class JobFiles(NamedTuple):
    program: bytes = b""
    left_out: tuple[str, ...] = ()  # The credentials that `program` lacks.
    undecided: tuple[PackedFile, ...] = ()  # The variable files among them, unless the user has left them out.


def names_in(files: Files) -> list[str]:
    return [os.fspath(each) for each in ([files] if isinstance(files, str | os.PathLike) else files or ())]


def directory_in(files: Files) -> tuple[Path | None, list[str]]:
    """Return the directory with which `files` begins, if any, and the names that follow."""
    names = names_in(files)
    if names and os.path.isdir(names[0]):
        return Path(names[0]), names[1:]
    if names and not has_credential_place(names[0].removeprefix("!")):
        raise InvalidJob(f"{names[0]!r} is not a directory: --files takes that of the job's files first")
    return None, names


def of_directory(folder: Path, names: Sequence[str], commands: Iterable[str]) -> JobFiles:
    """Pack the named parts of a directory, and the credentials that its commands name. Raises OSError."""
    sent, declined = _split(names)
    sent = [*(sent or ["."]), *(each for each in credentials_named_by(commands, folder) if each not in declined)]
    program, left_out = pack_program(folder, sent), credentials_left_out(folder, sent)
    return JobFiles(program, left_out, _variable_files(folder, set(left_out) - declined))


def of_modules(folder: Path, modules: Sequence[str], names: Sequence[str]) -> JobFiles:
    """Pack some Python files, and further names. Their directory may be any, so its `.env` counts if they load one."""
    sent, declined = _split(names)
    program = pack_program(folder, [*modules, *sent])
    is_loaded = ".env" not in {*sent, *declined} and any(_may_load_variables(it.content) for it in read_packed(program))
    undecided = _variable_files(folder, [".env"] * is_loaded)
    return JobFiles(program, tuple(each.name for each in undecided), undecided)


def refusal(undecided: Sequence[PackedFile]) -> InvalidJob:
    name, others = undecided[0].name, "".join(f", and so would {each.name}" for each in undecided[1:4])
    return InvalidJob(
        f"{name} would stay behind because it may have credentials{others}. The job could then take its defaults "
        f"instead: send the file with --files {name}, or leave it out with --files '!{name}'. `files` in "
        f'tasksprint.toml and in Python takes the same names, as in [".", "{name}"]'
    )


def _split(names: Sequence[str]) -> tuple[list[str], set[str]]:
    declined = {os.path.normpath(each[1:]) for each in names if each.startswith("!") and has_credential_place(each[1:])}
    return [each for each in names if not (each.startswith("!") and os.path.normpath(each[1:]) in declined)], declined


def _variable_files(folder: Path, names: Iterable[str]) -> tuple[PackedFile, ...]:
    """A virtual environment may be called `.env` too."""
    found = (each for each in sorted(names) if _is_of_variables(os.path.basename(each)) and (folder / each).is_file())
    return tuple(PackedFile(each, False, (folder / each).read_bytes()) for each in found)
