"""What programs of users can reach of the machine: a sandbox of bubblewrap, and a control group.

In the sandbox folders that hold keys are empty, and a program sees no process but its own.  There are two kinds:

- KEYS hides that and nothing else.  A program writes wherever its user may.
- BWRAP makes the file system read-only, too, but for the folder of the job and the one for temporary files.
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
from pathlib import Path

from tasksprint.apps.calls.requirements import user_folder
from tasksprint.programs.cgroup import Cgroup
from tasksprint.sdk.inheritance import OWNER

PATIENCE_S = 20
NONE, KEYS, BWRAP = KINDS = ("none", "keys", "bwrap")
WORDS = ["--die-with-parent", "--unshare-pid", "--cap-drop", "ALL"]
DEVICES = ("/dev/nvidia*", "/dev/dri", "/dev/kfd")  # graphics processors
SERVICES = ("/run/user", "/run/dbus", "/run/systemd/private", "/run/docker.sock")  # which start programs outside


class NoSandbox(Exception):
    """There is none on this machine; the text says why, and what to do."""


class Sandbox:
    def __init__(
        self, owner: Path, hidden: Callable[[], Iterable[Path]], kind: str = BWRAP, group: Cgroup | None = None
    ) -> None:
        """`owner`: the folder of the client or coordinator, which has `jobs/ID/...` in it.

        `hidden` gives the folders and files that hold keys, whenever a program starts.  Raises NoSandbox when
        bubblewrap does not work here.
        """
        program = shutil.which("bwrap")
        if program is None:
            remedy = "install bubblewrap, or" if sys.platform == "linux" else "it needs Linux, so"
            raise NoSandbox(f"there is no `bwrap` on this machine: {remedy} say --sandbox none")
        self.group = group
        self._owner, self._hidden = os.path.abspath(owner), hidden  # programs start elsewhere
        self._words = [program, *WORDS, *_file_system(kind)]
        files, results = f"{self._owner}/files", f"{self._owner}/results"
        self._shown = ["--ro-bind-try", results, results]
        self._shown += ["--bind-try", files, files]  # what submitters have sent along, for all jobs (`apps.files`)
        tried = subprocess.run(
            [*self._words, *self._folders(), "--", "/bin/sh", "-c", 'test -x "$0"', sys.executable],
            capture_output=True, text=True, timeout=PATIENCE_S, check=False,
        )  # fmt: skip
        if tried.returncode:
            reason = tried.stderr.strip().removeprefix("bwrap: ") or f"{sys.executable} is hidden in it"
            raise NoSandbox(f"`bwrap` does not work here ({reason}): allow user namespaces, or say --sandbox none")

    def around(self, command: Sequence[str], folder: str | Path, environment: Mapping[str, str]) -> list[str]:
        """Return the command in the sandbox.  It starts in `folder`, which lies directly in the folder of its job."""
        folder = os.path.abspath(folder)
        writable = [os.path.dirname(folder)]
        if OWNER in environment:
            packages = user_folder(environment)
            with contextlib.suppress(OSError):  # the node then installs its packages for this job only
                packages.mkdir(parents=True, exist_ok=True)
                writable.append(str(packages))
        binds = [word for path in writable for word in ("--bind", path, path)]
        return [*self._words, *self._folders(), *binds, "--chdir", folder, "--", *command]

    def _folders(self) -> list[str]:
        """What is hidden, and what is shown of it all the same."""
        words: list[str] = []
        covers: list[Path] = []
        hidden = [*map(Path, (*SERVICES, self._owner)), *self._hidden()]
        for path in sorted({Path(os.path.abspath(each)) for each in hidden}):
            if any(path.is_relative_to(cover) for cover in covers):
                continue
            if path.is_dir():
                words += ["--tmpfs", str(path)]
                covers.append(path)
            elif path.exists():
                words += ["--ro-bind", "/dev/null", str(path)]
        for python in dict.fromkeys([sys.base_prefix, sys.prefix]):  # it may have been installed beside the keys
            if any(Path(python).is_relative_to(cover) for cover in covers):
                words += ["--ro-bind", python, python]
        return [*words, *self._shown]


def _file_system(kind: str) -> list[str]:
    if kind == KEYS:
        return ["--dev-bind", "/", "/", "--proc", "/proc"]
    words = ["--unshare-ipc", "--ro-bind", "/", "/", "--dev", "/dev", "--proc", "/proc"]
    for device in (path for pattern in DEVICES for path in glob.glob(pattern)):
        words += ["--dev-bind", device, device]
    temporary = tempfile.gettempdir()
    return [*words, "--bind", temporary, temporary]


def exit_code(code: int) -> int:
    """Of the program, as a parent would see it: bubblewrap ends with 128 and the number of the signal."""
    return 128 - code if code > 128 else code
