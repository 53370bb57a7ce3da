"""A script that runs in a new mount namespace. It hides directories there, and then becomes the given command."""

import contextlib
import json
import os
import subprocess
import sys


def hide_and_run(hidden: list[str], visible: list[str], command: list[str]) -> None:
    """Mount the directories in the new namespace, then replace this process with the command."""
    working_directory = os.getcwd()
    opened = {path: os.open(path, os.O_PATH) for path in visible if os.path.isdir(path)}
    for path in hidden:
        if os.path.isdir(path):  # it is gone if a parent is already hidden
            subprocess.run(["mount", "-n", "-t", "tmpfs", "tmpfs", path], check=True)
    for path, descriptor in opened.items():
        os.makedirs(path, exist_ok=True)
        bind = ["mount", "-n", "--no-canonicalize", "--bind", f"/proc/self/fd/{descriptor}", path]
        subprocess.run(bind, pass_fds=[descriptor], check=True)
    with contextlib.suppress(FileNotFoundError):
        os.chdir(working_directory)  # the old handle would still lead to the hidden parents
    os.execvp(command[0], command)


if __name__ == "__main__":
    hide_and_run(*json.loads(sys.argv[1]), sys.argv[2:])
