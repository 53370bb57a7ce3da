"""A bubblewrap sandbox, with an optional cgroup, that restricts what users' programs can access.

Inside the sandbox, TaskSprint's directories appear empty and read-only, except for the directory of the program's job
and those of the job's user. A program also sees only its own processes. There are two kinds:

- KEYS hides only that. Elsewhere, a program can write wherever the daemon's account can.
- BWRAP also makes the file system read-only, except for the job's directory and the temporary directory.

In both, a guest's program also has a home and temporary directories of its own (`guest_files`), and gets the settings
for the installer without their credentials (`guest_installer`).
"""

import contextlib
import glob
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Mapping, MutableMapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from tasksprint.basics.home import packages_folder
from tasksprint.basics.names import user_folder_name
from tasksprint.limits import RAM_DISK
from tasksprint.programs.cgroup import Cgroup
from tasksprint.programs.temporary_files import account_folder
from tasksprint.sdk.inheritance import GUEST, INSTALLER, OWNER

if TYPE_CHECKING:
    from tasksprint.programs.guest_files import GuestFiles
    from tasksprint.programs.index_relay import IndexRelay

PROBE_TIMEOUT_S, PROBE_TRIES = 20, 5
NONE, KEYS, BWRAP = KINDS = ("none", "keys", "bwrap")
BWRAP_OPTIONS = ["--die-with-parent", "--unshare-pid", "--cap-drop", "ALL"]
# Root needs this to keep its user in a nested namespace, in which a worker shows the script's directory.
ROOTS_OPTIONS = ["--cap-add", "CAP_SETFCAP"]
HIDE, READ, WRITE = "--tmpfs", "--ro-bind", "--bind"
PROTECT, REPLACE = "protect", "replace"  # For a guest: read-only unless it is hidden, and its own directory instead.
# The device files of GPUs, which stay accessible inside the sandbox.
DEVICES = ("/dev/nvidia*", "/dev/dri", "/dev/kfd")
# The sockets of system services. They are hidden because they could be used to start programs outside the sandbox.
SERVICES = ("/run/user", "/run/dbus", "/run/systemd/private", "/run/docker.sock")
OWN_PID = ["-I", "-S", "-Wignore", str(Path(__file__).with_name("own_pid.py"))]


class NoSandbox(Exception):
    """No sandbox is available on this machine. The message says why and what to do."""


class Sandbox:
    """Builds the `bwrap` command lines for the programs of one daemon."""

    def __init__(
        self,
        owner: Path,
        hidden: Callable[[], Iterable[Path]],
        kind: str = BWRAP,
        group: Cgroup | None = None,
        hidden_from_guests: Callable[[], Iterable[Path]] | None = None,
    ) -> None:
        """Check that bubblewrap works on this machine, and raise NoSandbox if it does not.

        `owner` is the data directory of the client or coordinator, which contains `jobs/ID/...`. `hidden` is called
        whenever a program starts, and returns the files and directories that hold keys or users' data. For a
        guest's program, `hidden_from_guests` takes its place.
        """
        program = shutil.which("bwrap")
        if program is None:
            remedy = "install bubblewrap, or" if sys.platform == "linux" else "it needs Linux, so"
            raise NoSandbox(f"there is no `bwrap` on this machine: {remedy} pass --sandbox none")
        self.group, self._hidden_from_guests = group, hidden_from_guests or hidden
        self._relay: IndexRelay | None = None
        self._owner, self._hidden = Path(os.path.realpath(owner)), hidden
        self._argv = [program, *BWRAP_OPTIONS, *(() if os.geteuid() else ROOTS_OPTIONS), *_file_system(kind)]
        for _ in range(PROBE_TRIES):
            mounts = self._mounts()
            tried = subprocess.run(
                [*self._argv, *mounts, "--", "/bin/sh", "-c", 'test -x "$0"', sys.executable],
                capture_output=True, text=True, timeout=PROBE_TIMEOUT_S, check=False,
            )  # fmt: skip
            # A hidden path that is deleted meanwhile, as when a local cluster stops, makes bubblewrap fail.
            if not tried.returncode or self._mounts() == mounts:
                break
        if tried.returncode:
            reason = (
                tried.stderr.strip().removeprefix("bwrap: ") or f"{sys.executable} is not visible inside the sandbox"
            )
            raise NoSandbox(f"`bwrap` does not work here ({reason}): allow user namespaces, or pass --sandbox none")
        self.sets_pids = self._probe_pids()
        self._per_user({})  # From now on, the account's scripts keep their temporary files where they are hidden.

    def around(
        self, command: Sequence[str], folder: str | Path, environment: MutableMapping[str, str], pid_key: int = 0
    ) -> list[str]:
        """Wrap `command` to run in the sandbox. It starts in `folder`, a direct subdirectory of the job's directory.

        `environment` names the job's user, so it must not contain variables that the job has chosen. For a guest, its
        settings for the installer are replaced, and OSError is raised if the guest's directories cannot be created.
        With a `pid_key`, the program gets a process id of its own (see `own_pid`).
        """
        folder = os.path.abspath(folder)
        per_user, shown = self._per_user(environment), [Path(folder).parent]
        for parent in per_user if OWNER in environment else ():
            # A program can do without these. For example, it then installs its packages for this job only.
            with contextlib.suppress(OSError):
                parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                (own := parent / user_folder_name(environment[OWNER])).mkdir(mode=0o700, exist_ok=True)
                shown.append(own)
        guest = self._for_guest(environment, shown) if GUEST in environment else None
        bwrap = [*self._argv, *self._mounts(per_user, shown, guest), "--chdir", folder, "--"]
        if not pid_key:
            return [*bwrap, *command]
        if self.sets_pids:
            return [sys.executable, *OWN_PID, "outside", str(pid_key), *bwrap, *command]
        return [*bwrap, sys.executable, *OWN_PID, "inside", str(pid_key), *command]

    def close(self) -> None:
        if self.group is not None:
            self.group.close()
        if self._relay is not None:
            self._relay.close()

    def _for_guest(self, environment: MutableMapping[str, str], shown: Iterable[Path]) -> GuestFiles:
        # Most daemons never have a guest, and must start quickly.
        from tasksprint.programs.guest_files import guest_files
        from tasksprint.programs.guest_installer import guest_installer
        from tasksprint.programs.index_relay import IndexRelay

        self._relay = self._relay or IndexRelay()
        installer = guest_installer(json.loads(environment.get(INSTALLER, "{}")), self._relay)
        environment[INSTALLER] = json.dumps(installer.settings)
        files = guest_files(self._owner, environment, installer.needed)
        files.prepare([*shown, *map(Path, filter(None, map(environment.get, ("HOME", "TMPDIR"))))])
        return files._replace(hidden=[*files.hidden, *installer.private])

    def _probe_pids(self) -> bool:
        """Return whether a process id can be set from outside. A setuid `bwrap` or a read-only /proc/sys forbid it."""
        command = [sys.executable, *OWN_PID, "outside", "0", *self._argv, "--", "/bin/sh", "-c", ":"]
        return not subprocess.run(command, capture_output=True, timeout=PROBE_TIMEOUT_S, check=False).returncode

    def _per_user(self, environment: Mapping[str, str]) -> list[Path]:
        """Return the directories that have a subdirectory for each user: packages, input files and temporary files."""
        copies = self._owner / "files"  # Only a client has it.
        temporary = (account_folder(parent, create=True) for parent in (None, RAM_DISK))
        return [packages_folder(environment), *[copies] * copies.is_dir(), *filter(None, temporary)]

    def _mounts(
        self, per_user: Iterable[Path] = (), shown: Iterable[Path] = (), guest: GuestFiles | None = None
    ) -> list[str]:
        """Return the `bwrap` arguments that hide private paths, and expose the parts that a program needs.

        Such paths can contain each other, and the innermost decides.
        """
        own, readable, protected, private = guest or ({}, map(Path, [sys.base_prefix, sys.prefix]), (), ())
        options = dict.fromkeys(_real(protected), PROTECT)
        options |= dict.fromkeys(_real(readable), READ)  # Python itself may be installed in a hidden directory.
        hidden = self._hidden() if guest is None else self._hidden_from_guests()
        options |= dict.fromkeys(_real([*SERVICES, self._owner, *per_user, *hidden, *private]), HIDE)
        options |= dict.fromkeys(own, REPLACE) | dict.fromkeys(_real(shown), WRITE)
        mounts: dict[Path, str] = {}
        arguments: list[str] = []
        covers: list[Path] = []
        for path, option in sorted(options.items()):
            above = next((mounts[each] for each in path.parents if each in mounts), WRITE)
            is_covered = above in (HIDE, REPLACE)
            if option in (WRITE, REPLACE):
                arguments += [WRITE, str(own.get(path, path)), str(path)]
            elif (option == READ and is_covered) or (option != HIDE and above == WRITE and guest):
                arguments += [READ, str(path), str(path)]
            elif option == HIDE and not is_covered and os.path.isdir(path):
                arguments += [HIDE, str(path)]
                covers.append(path)
            elif option == HIDE and not is_covered and os.path.exists(path):
                arguments += [READ, "/dev/null", str(path)]
            else:
                continue
            mounts[path] = option
        # This comes last, because bubblewrap creates the mount points above. Without it, a program could write into a
        # cover, and the file would vanish with the program.
        return [*arguments, *(word for cover in covers for word in ("--remount-ro", str(cover)))]


def _real(paths: Iterable[str | Path]) -> list[Path]:
    """Return the paths absolute and without links, because bubblewrap cannot mount through an absolute link."""
    return [Path(os.path.realpath(path)) for path in paths]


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
    return [path for word, path in itertools.pairwise(argv[: argv.index("--")]) if word in (HIDE, "/dev/null")]


def exit_code(code: int) -> int:
    """Convert bubblewrap's exit code, which is 128 + N after signal N, to Popen's convention of -N."""
    return 128 - code if code > 128 else code
