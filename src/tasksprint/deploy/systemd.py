"""Install a coordinator or a client as a systemd service, so that it restarts after a crash or a reboot.

For root the unit is a system service, and for anyone else a user service.

The unit waits until the data directory and `--scratch` are mounted. It does not record the variables that `--pass-env`
or `--scratch` names, so the user is advised to add an `EnvironmentFile`.
"""

import json
import os
import pwd
import sys
from collections.abc import Iterable
from pathlib import Path

from tasksprint.basics.home import home, user_home
from tasksprint.deploy.errors import DeployError

MEMBER_OF = "TASKSPRINT_MEMBER_OF"  # The environment variable in a coordinator's unit that names its cluster.
# The variables that are copied into the unit, because a service does not get the environment of a login. They decide
# which programs, libraries and GPUs the daemon finds.
INHERITED = ("PATH", "PYTHONPATH", "LD_LIBRARY_PATH", "CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER")
SET_BY_SYSTEMD = ("HOME", "LANG", "LOGNAME", "SHELL", "USER")  # See systemd.exec(5).
UNIT = """\
[Unit]
Description=TaskSprint {daemon}
Documentation=man:tasksprint(1)
Wants=network-online.target
After=network-online.target
# Before their disks are mounted, these directories would look empty.
RequiresMountsFor={folders}
# Restart without a limit, because this machine may boot long before the network or the other machines are up.
StartLimitIntervalSec=0

[Service]
Type=exec
ExecStart={command}
{user}{environment}WorkingDirectory=-{working_dir}
# Do not restart after exit code 0 (stopped or drained), 2 (invalid options) or 4 (removed from the cluster).
Restart=on-failure
RestartPreventExitStatus=2 4
RestartSec=2
# A client needs time to hand its tasks back.
TimeoutStopSec=10
# The daemon's child processes stop with it.
KillMode=mixed
# If the kernel kills a task that ran out of memory, the daemon and the other tasks continue.
OOMPolicy=continue
# The daemon creates a control group for its programs, and limits their number itself.
Delegate=yes
TasksMax=infinity
# A negative value keeps a coordinator from being killed first when memory runs out.
OOMScoreAdjust={oom_score}
LimitNOFILE=65536

[Install]
WantedBy={target}
"""


def cluster_of(folder: Path) -> str:
    """Return the cluster of the coordinator with this data directory, or "" if it does not belong to one yet."""
    try:
        return str(json.loads((folder / "member.json").read_bytes())["cluster"])
    except OSError, ValueError, KeyError:
        return ""


def is_service() -> bool:
    """Return whether systemd has started this process itself. Its children inherit the variable (systemd.exec(5))."""
    try:
        return "INVOCATION_ID" in os.environ and _parent_name() == "systemd"
    except OSError:  # The option hidepid of /proc hides the system's manager.
        return os.getppid() == 1


def _parent_name() -> str:
    return Path(f"/proc/{os.getppid()}/comm").read_text(errors="replace").strip()


def user_name() -> str:
    """Return the name of the effective user, or else the user id. LOGNAME is not used: it may be wrong after `su`."""
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())


def recorded_variables(further: Iterable[str]) -> dict[str, str]:
    """Return the environment variables that a unit file sets."""
    found = {name: os.environ[name] for name in (*INHERITED, *further) if name in os.environ}
    return found | {"TASKSPRINT_HOME": str(home().absolute())}


def unit_text(
    daemon: str,
    arguments: tuple[str, ...],
    *,
    system_wide: bool,
    cluster: str = "",
    data_dir: Path | None = None,
    scratch: Path | None = None,
    variables: Iterable[str] = (),
) -> str:
    """Return the text of a unit file.

    Parameters:
        daemon: "coordinator" or "client".
        arguments: Further options for the daemon's command.
        system_wide: Whether the unit is a system service rather than a user service.
        cluster: The cluster of a coordinator. With it, a coordinator that loses its data refuses to create a new one.
        data_dir: The daemon's data directory, if it is not the default one.
        scratch: The directory that a client's --scratch names.
        variables: Further environment variables whose current values the service gets.
    """
    command = [sys.executable, "-m", "tasksprint", daemon, *arguments]
    environment = recorded_variables(variables)
    if cluster:
        environment[MEMBER_OF] = cluster
    return UNIT.format(
        daemon=daemon,
        command=" ".join(quoted(word, "$") for word in command),
        user=f"User={user_name()}\n" if system_wide else "",
        environment="".join(f"Environment={quoted(f'{name}={value}')}\n" for name, value in environment.items()),
        folders=" ".join(quoted(str(each.absolute())) for each in (data_dir or home() / daemon, scratch) if each),
        # The service starts in the current directory, because its options may contain relative paths.
        working_dir=str(Path.cwd()).replace("%", "%%"),
        oom_score=-500 if daemon == "coordinator" and system_wide else 0,
        target="multi-user.target" if system_wide else "default.target",
    )


def quoted(word: str, doubled: str = "") -> str:
    """Quote a word as systemd.syntax(7) requires. `%` and the characters in `doubled` are escaped by doubling."""
    for character in ("%", *doubled):
        word = word.replace(character, 2 * character)
    word = word.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
    return f'"{word}"' if any(character in word for character in " \t;'\"\\") or not word else word


def unit_name(daemon: str) -> str:
    return f"tasksprint-{daemon}.service"


def unit_path(daemon: str) -> Path:
    if os.geteuid() == 0:
        return Path("/etc/systemd/system") / unit_name(daemon)
    folder = Path(os.environ.get("XDG_CONFIG_HOME") or user_home() / ".config").expanduser()
    return folder / "systemd" / "user" / unit_name(daemon)


def journal_command(daemon: str) -> str:
    """Return the shell command that shows the service's log."""
    return f"journalctl {'' if os.geteuid() == 0 else '--user '}-u {unit_name(daemon)}"


def install(daemon: str, unit: str, data_dir: Path) -> str:
    """Write, enable and start a unit. Raises DeployError.

    Returns:
        The id of another process that holds the lock of `data_dir`, such as a daemon that was started by hand, or ""
        if there is none. The service keeps restarting until that process exits.
    """
    from tasksprint.storage.disk import holder as lock_holder

    path = unit_path(daemon)
    _require_systemd()
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(unit)
    except OSError as error:
        raise DeployError(f"cannot write {path}: {error.strerror}") from None
    _systemctl("daemon-reload")
    _systemctl("enable", path.name)
    # Stop the service first, because one that is already running would keep its previous options.
    _systemctl("stop", path.name)
    holder = lock_holder(data_dir / "lock")
    _systemctl("start", path.name)
    return holder


def remove(daemon: str) -> None:
    """Stop and disable a service, and delete its unit file. Raises DeployError."""
    path = unit_path(daemon)
    if not path.exists():
        raise DeployError(f"{path} does not exist: `tasksprint service install {daemon}` creates it")
    _require_systemd()
    _systemctl("disable", "--now", path.name)
    path.unlink()
    _systemctl("daemon-reload")


def _require_systemd() -> None:
    from tasksprint.programs.systemctl import is_there

    if not is_there():
        raise DeployError(
            "this machine does not run systemd: use --print to see the unit and adapt it to your supervisor"
        )


def _systemctl(*arguments: str) -> None:
    from tasksprint.programs.systemctl import systemctl

    if error := systemctl(*arguments):
        raise DeployError(error)
