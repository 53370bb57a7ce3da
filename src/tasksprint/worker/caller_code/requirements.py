"""Install the packages that an Executor requires, once per machine and user, and keep them for later jobs."""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import shutil
import site
import subprocess
import sys
from collections.abc import Mapping, Sequence
from importlib import invalidate_caches
from importlib.util import find_spec
from pathlib import Path

from tasksprint.basics.home import user_home
from tasksprint.sdk.inheritance import INSTALLER, OWNER
from tasksprint.sdk.machine_faults import Unfit

# The maximum number of characters from the end of the installer's output that an error message includes.
TAIL_CHARS = 1_000


class NotInstalled(Unfit):
    """The packages could not be installed on this machine."""


def user_folder(environment: Mapping[str, str]) -> Path:
    """Return the directory for the packages of the job's owner, given the environment of a node.

    A sandbox shows a node this directory and no other user's, so users cannot change each other's packages.
    """
    home = environment.get("TASKSPRINT_HOME") or os.path.join(environment.get("HOME", user_home()), ".tasksprint")
    user = hashlib.sha256(os.fsencode(environment.get(OWNER, ""))).hexdigest()[:16]
    return Path(home).expanduser().absolute() / "requirements" / f"user-{user}"


def provide(requirements: Sequence[str], folders: Sequence[Path]) -> str:
    """Install the packages unless they are already installed, and return their directory.

    They go into the first of `folders` that is writable. The directory is put at the front of `sys.path`. Raises
    `NotInstalled` on failure.
    """
    for parent in folders:
        folder = parent / _key(requirements)
        try:
            parent.mkdir(parents=True, exist_ok=True)
            with open(f"{folder}.lock", "w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)  # Other nodes on this machine may be installing the same packages.
                if not folder.exists():
                    _install(requirements, folder)
        except OSError as error:
            reason = error
            continue
        sys.path.insert(0, str(folder))
        site.addsitedir(str(folder))  # This processes the .pth files of the packages.
        invalidate_caches()
        return str(folder)
    raise NotInstalled(f"{', '.join(requirements)} cannot be installed on {os.uname().nodename}: {reason}")


def _key(requirements: Sequence[str]) -> str:
    digest = hashlib.sha256("\n".join([sys.version, *sorted(requirements)]).encode())
    # Hash local wheels by content, since one may be rebuilt under the same name.
    for wheel in filter(os.path.isfile, sorted(requirements)):
        with open(wheel, "rb") as file:
            digest.update(hashlib.file_digest(file, "sha256").digest())
    return digest.hexdigest()[:32]


def _installer() -> list[str]:
    """Return the command that installs packages for this interpreter. Environments made by uv have no pip."""
    options = ["install", "--quiet", "--disable-pip-version-check"]
    if find_spec("pip") is not None:
        return [sys.executable, "-m", "pip", *options]
    search = [os.environ.get("PATH", os.defpath), os.path.dirname(sys.executable), os.path.expanduser("~/.local/bin")]
    if (uv := shutil.which("uv", path=os.pathsep.join(search))) is not None:
        return [uv, "pip", "install", "--quiet", "--no-cache", "--compile-bytecode", "--python", sys.executable]
    if (ensurepip := find_spec("ensurepip")) is not None and ensurepip.origin:
        for wheel in Path(ensurepip.origin).parent.glob("_bundled/pip-*.whl"):
            return [sys.executable, str(wheel / "pip"), *options]
    raise NotInstalled(f"requirements= needs pip or uv, and {sys.executable} on {os.uname().nodename} has neither")


def _install(requirements: Sequence[str], folder: Path) -> None:
    unfinished = folder.with_suffix(".unfinished")
    shutil.rmtree(unfinished, ignore_errors=True)
    command = [*_installer(), "--target", str(unfinished), "--", *requirements]
    environment = {**json.loads(os.environ.get(INSTALLER, "{}")), **os.environ}
    done = subprocess.run(
        command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace"
    )
    if done.returncode != 0:
        shutil.rmtree(unfinished, ignore_errors=True)
        tail = (done.stderr or done.stdout).strip()[-TAIL_CHARS:]
        raise NotInstalled(f"pip cannot install {', '.join(requirements)} on {os.uname().nodename}: {tail}")
    os.rename(unfinished, folder)
    for path in [folder, *folder.rglob("*")]:  # Make the files read-only, because later jobs reuse them.
        if not path.is_symlink():
            path.chmod(path.stat().st_mode & ~0o222)
