"""A bubblewrap sandbox, with an optional cgroup, that restricts what users' programs can access.

Inside the sandbox, directories that hold keys appear empty and read-only, and a program sees only its own
processes. There are two kinds:

- KEYS hides only the keys and other processes. A program can write wherever its user can.
- BWRAP also makes the file system read-only, except for the job's directory and the temporary directory.
"""

from __future__ import annotations

import contextlib
import glob
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import pairwise
from pathlib import Path

from tasksprint.programs.cgroup import Cgroup
from tasksprint.sdk.inheritance import OWNER
from tasksprint.worker.caller_code.requirements import user_folder

PROBE_TIMEOUT_S, PROBE_TRIES = 20, 5
NONE, KEYS, BWRAP = KINDS = ("none", "keys", "bwrap")
BWRAP_OPTIONS = ["--die-with-parent", "--unshare-pid", "--cap-drop", "ALL"]
# The device files of GPUs, which stay accessible inside the sandbox.
DEVICES = ("/dev/nvidia*", "/dev/dri", "/dev/kfd")
# The sockets of system services. They are hidden because they could be used to start programs outside the sandbox.
SERVICES = ("/run/user", "/run/dbus", "/run/systemd/private", "/run/docker.sock")


class NoSandbox(Exception):
    """No sandbox is available on this machine. The message says why and what to do."""


class Sandbox:
    """Builds the `bwrap` command lines for the programs of one daemon."""

    def __init__(
        self, owner: Path, hidden: Callable[[], Iterable[Path]], kind: str = BWRAP, group: Cgroup | None = None
    ) -> None:
        """Check that bubblewrap works on this machine, and raise NoSandbox if it does not.

        `owner` is the data directory of the client or coordinator, which contains `jobs/ID/...`. `hidden` is called
        whenever a program starts, and returns the files and directories that hold keys.
        """
        program = shutil.which("bwrap")
        if program is None:
            remedy = "install bubblewrap, or" if sys.platform == "linux" else "it needs Linux, so"
            raise NoSandbox(f"there is no `bwrap` on this machine: {remedy} pass --sandbox none")
        self.group = group
        # Paths must be absolute and without links, because bubblewrap cannot mount through an absolute link.
        self._owner, self._hidden = os.path.realpath(owner), hidden
        self._argv = [program, *BWRAP_OPTIONS, *_file_system(kind)]
        files, results = f"{self._owner}/files", f"{self._owner}/results"
        self._shown = ["--ro-bind-try", results, results]
        # The input files that submitters have uploaded, shared by all jobs (`apps.files`).
        self._shown += ["--bind-try", files, files]
        for _ in range(PROBE_TRIES):
            folders = self._folders()
            tried = subprocess.run(
                [*self._argv, *folders, "--", "/bin/sh", "-c", 'test -x "$0"', sys.executable],
                capture_output=True, text=True, timeout=PROBE_TIMEOUT_S, check=False,
            )  # fmt: skip
            # A hidden path that is deleted meanwhile, as when a local cluster stops, makes bubblewrap fail.
            if not tried.returncode or self._folders() == folders:
                break
        if tried.returncode:
            reason = (
                tried.stderr.strip().removeprefix("bwrap: ") or f"{sys.executable} is not visible inside the sandbox"
            )
            raise NoSandbox(f"`bwrap` does not work here ({reason}): allow user namespaces, or pass --sandbox none")

    def around(self, command: Sequence[str], folder: str | Path, environment: Mapping[str, str]) -> list[str]:
        """Wrap `command` to run in the sandbox. It starts in `folder`, a direct subdirectory of the job's directory."""
        folder = os.path.abspath(folder)
        writable = [os.path.realpath(os.path.dirname(folder))]
        if OWNER in environment:
            packages = user_folder(environment)
            # If the shared package directory cannot be created, the node installs its packages for this job only.
            with contextlib.suppress(OSError):
                packages.mkdir(parents=True, exist_ok=True)
                writable.append(os.path.realpath(packages))
        return [*self._argv, *self._folders(writable), "--chdir", folder, "--", *command]

    def _folders(self, writable: Sequence[str] = ()) -> list[str]:
        """Return the `bwrap` arguments that hide private paths and expose the parts that programs need."""
        arguments: list[str] = []
        covers: list[Path] = []
        hidden = [*map(Path, (*SERVICES, self._owner)), *self._hidden()]
        for path in sorted({Path(os.path.realpath(each)) for each in hidden}):
            if any(path.is_relative_to(cover) for cover in covers):
                continue
            if path.is_dir():
                arguments += ["--tmpfs", str(path)]
                covers.append(path)
            elif path.exists():
                arguments += ["--ro-bind", "/dev/null", str(path)]
        # Python itself may be installed in a hidden directory.
        for python in dict.fromkeys(map(os.path.realpath, (sys.base_prefix, sys.prefix))):
            if any(Path(python).is_relative_to(cover) for cover in covers):
                arguments += ["--ro-bind", python, python]
        arguments += [*self._shown, *(word for path in writable for word in ("--bind", path, path))]
        # This comes last, because bubblewrap creates the mount points above. Without it, a program could write into a
        # cover, and the file would vanish with the program.
        return [*arguments, *(word for cover in covers for word in ("--remount-ro", str(cover)))]


def _file_system(kind: str) -> list[str]:
    if kind == KEYS:
        return ["--dev-bind", "/", "/", "--proc", "/proc"]
    arguments = ["--unshare-ipc", "--ro-bind", "/", "/", "--dev", "/dev", "--proc", "/proc"]
    for device in (path for pattern in DEVICES for path in glob.glob(pattern)):
        arguments += ["--dev-bind", device, device]
    temporary = tempfile.gettempdir()
    return [*arguments, "--bind", temporary, temporary]


def hidden_paths(argv: Sequence[str]) -> list[str]:
    """Return the paths that a command from `Sandbox.around` hides. Bubblewrap fails if one has been deleted since."""
    return [path for word, path in pairwise(argv[: argv.index("--")]) if word in ("--tmpfs", "/dev/null")]


def exit_code(code: int) -> int:
    """Convert bubblewrap's exit code, which is 128 + N after signal N, to Popen's convention of -N."""
    return 128 - code if code > 128 else code
