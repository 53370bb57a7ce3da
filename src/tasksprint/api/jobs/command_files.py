"""Find the local files that a shell command names, so that they can be sent to the machine that runs the command.

On that machine, each command runs in its own directory. A file from below the user's working directory keeps
its relative path in the command's directory. Any other file is placed below `absolute/`.
"""

import os
from collections.abc import Iterable, Iterator
from pathlib import Path

from tasksprint.apps.commands.quoting import split
from tasksprint.basics.credential_places import has_credential_place, is_credential_place

ELSEWHERE = "absolute"


def files_named_by(command: str, workdir: str = "") -> dict[str, Path]:
    """Return the files that the command names, and all files in the directories that it names.

    The result maps each file's name on the remote machine to its local path. `workdir` is the subdirectory in which
    the command runs.
    """
    return {name: path for word in candidate_paths(command, workdir) for name, path in _files(word)}


def credentials_named_by(commands: Iterable[str], folder: Path) -> list[str]:
    """Return the credentials in a directory that these commands or words name, as `--env-file=.env` does."""
    names = (name for command in commands for name in candidate_paths(command))
    return [name for name in names if has_credential_place(name) and os.path.exists(folder / name)]


def local_path(name: str) -> Path:
    """Return the local path of a file, given its name in the directory in which the command runs remotely."""
    if name.startswith(f"{ELSEWHERE}/") and not os.path.exists(ELSEWHERE):
        return Path(name.removeprefix(ELSEWHERE))
    return Path(name)


def is_inside(name: str) -> bool:
    """Return whether a path is relative and stays below the working directory."""
    return not os.path.isabs(name) and ".." not in name.split("/")


def candidate_paths(command: str, workdir: str = "") -> Iterator[str]:
    """Yield each part of the command that could be a relative path.

    The candidates are the words of the command, and the VALUE in `--option=VALUE` or `-oVALUE`.
    """
    for word in split(command):
        attached = word[2:] if word.startswith("-") and "/" in word else ""
        for name in dict.fromkeys((word, word.partition("=")[2], attached)):
            if name and is_inside(path := from_workdir(name, workdir)):
                yield os.path.normpath(path)


def from_workdir(name: str, workdir: str) -> str:
    """Return the path, as seen from the user's directory, that a command in a subdirectory means by `name`."""
    return os.path.normpath(os.path.join(workdir, name)) if workdir else name


def _files(name: str) -> Iterator[tuple[str, Path]]:
    path = local_path(name)
    # Path.is_file would raise an error for a word that is too long to be a file name; os.path.isfile does not.
    if os.path.isfile(path):
        yield name, path
    elif name != "." and os.path.isdir(path):
        for directory, inside, names in os.walk(path):
            inside[:] = [each for each in inside if not is_credential_place(f"{directory}/{each}")]
            for each in names:
                file = Path(directory, each)
                if os.path.isfile(file) and not is_credential_place(str(file)):
                    yield os.path.join(name, file.relative_to(path)), file
