"""Dropping privileges: a daemon that root started continues as another user, as do its children.

Secrets that the daemon has already read, such as its credential file and its TLS key, stay in its memory. Only root can
access that memory, because a process that has changed its user cannot be traced or read by other processes of the new
user.
"""

import os
import pwd
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

PROBE_TIMEOUT_S = 60
PROBE_SCRIPT = "import os, sys; os.chdir(sys.argv[1]); import tasksprint.client.agent"


class CannotChange(Exception):
    """The process cannot switch to the user. The one-line message says why and what to do."""


def exists(name: str) -> bool:
    try:
        return bool(pwd.getpwnam(name))
    except KeyError:
        return False


def found(name: str) -> pwd.struct_passwd:
    """Look up the user to switch to. Raise CannotChange if that user does not exist or this process is not root."""
    if os.geteuid() != 0:
        raise CannotChange(f"only root can run nodes as {name}: start the client as that user instead")
    if not exists(name):
        raise CannotChange(f"the user {name!r} does not exist: create it, for example with `useradd --system {name}`")
    return pwd.getpwnam(name)


def become(user: pwd.struct_passwd, folders: Sequence[Path], private: str) -> None:
    """Switch to `user`, and make that user the owner of everything in `folders` except the file `private`.

    Raise CannotChange if the user cannot run TaskSprint in each of `folders`.
    """
    if user.pw_uid == os.geteuid():
        return
    groups = os.getgrouplist(user.pw_name, user.pw_gid)
    for folder in folders:
        if folder.stat().st_uid != user.pw_uid:
            _chown_tree(folder, user, private)
        if why := _why_unusable(folder, user, groups):
            raise CannotChange(
                f"{user.pw_name} cannot use {folder} or TaskSprint itself ({why}): install TaskSprint where all "
                "users can read it and choose a --data-dir outside root's home, or pass --run-as root"
            )
    os.setgroups(groups)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.environ.update(HOME=user.pw_dir, USER=user.pw_name, LOGNAME=user.pw_name, SHELL=user.pw_shell or "/bin/sh")
    os.environ.pop("USERNAME", None)


def _why_unusable(folder: Path, user: pwd.struct_passwd, groups: list[int]) -> str:
    """Return why `user` cannot run this Python and TaskSprint in `folder`, or "" if that works."""
    try:
        tried = subprocess.run(
            [sys.executable, "-c", PROBE_SCRIPT, str(folder)], cwd="/", capture_output=True, text=True,
            timeout=PROBE_TIMEOUT_S, user=user.pw_uid, group=user.pw_gid, extra_groups=groups, check=False,
        )  # fmt: skip
    except OSError as error:
        return str(error)
    return "".join(tried.stderr.strip().splitlines()[-1:]) or "no reason given" if tried.returncode else ""


def _chown_tree(folder: Path, user: pwd.struct_passwd, private: str) -> None:
    for where, folders, files in os.walk(folder):
        for each in (".", *folders, *files):
            if each != private:
                os.chown(os.path.join(where, each), user.pw_uid, user.pw_gid, follow_symlinks=False)
