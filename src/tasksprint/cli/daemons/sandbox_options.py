"""The options `--sandbox` and `--run-as`, which keep users' programs away from a daemon's keys and from each other.

By default, the keys and other users' data are hidden from programs wherever bubblewrap works. The sandbox adds a few
milliseconds to the start of a program.
"""

import contextlib
import logging
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import click

from tasksprint.basics.home import home
from tasksprint.cli.commands import Failure
from tasksprint.limits import SANDBOX_PROCESSES
from tasksprint.programs import private
from tasksprint.programs.sandbox import BWRAP, KEYS, KINDS, NONE, NoSandbox, Sandbox

_logger = logging.getLogger(__name__)
DEFAULT_USER = "tasksprint"  # A client that is started as root switches to this user, if it exists.


sandbox_option = click.option(
    "--sandbox",
    type=click.Choice(KINDS),
    envvar="TASKSPRINT_SANDBOX",
    help="Run users' programs in bubblewrap. With `keys`, they cannot read this process's keys or other users' "
    "data. With `bwrap`, they can also write only to their job's directories.  Without this option and "
    "without a working bubblewrap, only the programs of the cluster's owner run.  [default: keys]",
)


run_as_option = click.option(
    "--run-as",
    metavar="USER",
    help=f"If started as root, run the client and its nodes as this user.  [default: {DEFAULT_USER} if that "
    "user exists, or else root]",
)


def confine(
    sandbox: str | None,
    run_as: str | None,
    folder: Path,
    secret_file: Path,
    *,
    memory: int = 0,
    cores: int = 0,
    scratch: Path | None = None,
) -> tuple[Any, list[str]]:
    """Switch to the user `run_as`, if one is given, and prepare the sandbox for users' programs.

    Parameters:
        sandbox: The kind of sandbox. None hides the keys if that is possible.
        run_as: The user as whom this process continues.
        folder: The daemon's data directory.
        secret_file: The file with the cluster's secret, which is hidden from programs.
        memory: The memory limit in bytes under `bwrap`. Zero means none.
        cores: The CPU limit under `bwrap`. Zero means none.
        scratch: The directory in which the daemon keeps its jobs, if that is not `folder`.

    Returns:
        The sandbox or None, and labels that describe the restrictions in effect. They include `names.NO_SANDBOX` if the
        default sandbox does not work.

    Raises:
        Failure: The requested sandbox does not work, or the user cannot be changed.
    """
    from tasksprint.programs import other_user
    from tasksprint.programs.cgroup import Cgroup
    from tasksprint.transport.tls import own_keys

    limits = {"memory": memory, "pids": SANDBOX_PROCESSES, "cpu": cores} if sandbox == BWRAP else {}
    group = Cgroup({name: limit for name, limit in limits.items() if limit})
    # Resolve these paths first, because switching the user changes the home directory.
    own_home, folders = Path(os.path.abspath(home())), [folder] if scratch is None else [folder, scratch]
    private_paths = [*folders, secret_file.absolute()]
    private.remember(own_home / private.REGISTRY, private_paths)
    prefers_whole = sandbox == BWRAP or own_home.name == private.DEFAULT_HOME
    for name in () if prefers_whole or sandbox == NONE else ("secrets", "hosts", "by-host"):
        with contextlib.suppress(OSError):  # A running program must not see the keys that are stored there later.
            (own_home / name).mkdir(mode=0o700, exist_ok=True)

    def of_others(*, are_running: bool) -> list[Path]:
        # Register each time, because the temporary directory may have been cleaned.
        place = private.announce(own_home, private_paths, create=True)
        return private.announced(place, are_running=are_running) if place is not None else []

    def hidden(is_guest: bool) -> list[Path]:
        paths = [*private_paths, *of_others(are_running=True), *private.of_home(own_home, prefers_whole=prefers_whole)]
        # There may be very many stopped daemons. Any other program can take over the account, and so read their keys.
        return paths + of_others(are_running=False) if is_guest or sandbox == BWRAP or run_as is not None else paths

    try:
        if run_as is not None:
            own_keys()  # Load the TLS keys while they are still readable.
            user = other_user.found(run_as)
            # Do this before switching users, because only root can change the cgroup's owner.
            group.give(user.pw_uid)
            other_user.become(user, folders, "member.json")
        program_sandbox, kind = _sandbox(sandbox, scratch or folder, hidden, group)
    except (NoSandbox, other_user.CannotChange) as error:
        group.close()
        raise Failure(str(error)) from None
    if program_sandbox is None:  # The home's registry has the paths, unless this process has switched its user.
        private.announce(own_home, private_paths if run_as is not None else [], create=False)
    applied = [f"user:{run_as}"] if run_as is not None else []
    applied += [f"sandbox:{kind}"] if sandbox != NONE else []
    return program_sandbox, [*applied, *(f"limit:{name}" for name in group.applied)]


def _sandbox(
    kind: str | None, folder: Path, hidden: Callable[[bool], list[Path]], group: Any
) -> tuple[Sandbox | None, str]:
    """Return the sandbox or None, and its kind. Raises NoSandbox if an explicitly requested kind does not work."""
    if kind == NONE:
        return None, NONE
    try:
        return Sandbox(folder, partial(hidden, False), kind or KEYS, group, partial(hidden, True)), kind or KEYS
    except NoSandbox as error:
        if kind is not None:
            raise
        _logger.info("only the programs of the cluster's owner will run here, because %(why)s", {"why": error})
        return None, NONE


def default_user(*, owned: bool) -> str | None:
    """Return the user that a client switches to if root started it, or None if it does not switch.

    A client that another TaskSprint process has started (`owned`) never switches.
    """
    from tasksprint.programs.other_user import exists

    # Do not fall back to `nobody`: other services run as that user too, and could read all results.
    return DEFAULT_USER if os.geteuid() == 0 and not owned and exists(DEFAULT_USER) else None


def log_if_root(*, is_chosen: bool) -> None:
    """Log a hint if nodes run as root although the user did not choose that.

    Call this only after the client has joined, so that a failed start prints nothing but its error.
    """
    if os.geteuid() == 0 and not is_chosen:
        _logger.info(
            "nodes run as root: to change that, run `useradd --system %(user)s` or pass --run-as",
            {"user": DEFAULT_USER},
        )
