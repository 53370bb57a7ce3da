"""Installs the packages of a plan once for each machine and user, and finds them again."""

import fcntl
import hashlib
import os
import re
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TextIO

from tasksprint.worker.packages import environments
from tasksprint.worker.packages.distributions import Distribution
from tasksprint.worker.packages.plan import PROGRESS, RULED_OUT, NotInstalled, PackagePlan, SentFile

# The maximum number of characters from the end of the installer's output that an error message includes.
TAIL_CHARS = 2_000
NAMES_SHOWN = 3
SENT = "sent"  # In an environment's directory, it has the files from the script while they are installed.
UNREACHABLE_S = 60.0  # After the index could not be reached, the script is asked first for this long.
_UNREACHABLE = "unreachable"  # The time of this file, beside the environments, is that of the latest such failure.
_LINK = "packages"  # In an environment's directory, it is created last.

ReadPart = Callable[[int], bytes]  # It returns the content of a task input.
Ask = Callable[[], SentFile]  # It returns the script's files of a plan's only package, or raises NotInstalled.
_locks: list[int] = []  # They keep the environments of this process from being removed.


class Unreachable(NotInstalled):
    """The installer could not reach an index."""


def installed(
    plan: PackagePlan,
    present: Mapping[str, Distribution],
    folders: Sequence[Path],
    read: ReadPart,
    ask: Ask | None = None,
) -> Path:
    """Return a directory with what the `present` packages lack, after installing it if necessary.

    It is below the first of `folders` that is writable. Raises `NotInstalled` on failure.
    """
    for parent in folders:
        folder = parent / _key(plan, present)
        install = partial(_install, folder, present, read)
        try:
            return _environment(folder, plan, partial(_from_any_source, parent, install, ask) if ask else install)
        except OSError as error:
            reason = error
    raise NotInstalled(f"{_names(plan)} cannot be installed on {os.uname().nodename}: {reason}")


def existing(plan: PackagePlan, present: Mapping[str, Distribution], folders: Sequence[Path]) -> Path | None:
    """Like `installed`, but write nothing, and return None if the packages have not been installed."""
    for folder in (parent / _key(plan, present) for parent in folders):
        with suppress(OSError), environments.use_existing(folder) as used:
            packages = (folder / _LINK).resolve(strict=True)
            _locks.append(os.dup(used.fileno()))
            return packages
    return None


def ruled_out(packages: Path) -> list[str]:
    """Return the packages for which the installed requirements do not allow the script's version."""
    return (packages / RULED_OUT).read_text(encoding="utf-8").split()


def _key(plan: PackagePlan, present: Mapping[str, Distribution]) -> str:
    versions = sorted(plan.versions.items()), sorted(present.items())
    files = [(each.name, each.digest, each.rest) for each in plan.files]
    wanted = [*plan.lines], [*plan.constraints], files, plan.is_exact, [*plan.origins], [*plan.repeated]
    contents = sorted(plan.digests.items()), [*plan.links]
    digest = hashlib.sha256(repr((sys.version, os.uname().machine, versions, wanted, contents)).encode())
    # Hash this machine's wheels by content, since one may be rebuilt under the same name.
    for wheel in filter(os.path.isfile, plan.lines):
        with open(wheel, "rb") as file:
            digest.update(hashlib.file_digest(file, "sha256").digest())
    return f"environment-{digest.hexdigest()[:32]}" + (plan.run and f"-{plan.run}")


def _environment(folder: Path, plan: PackagePlan, install: Callable[[PackagePlan], Path]) -> Path:
    link = folder / _LINK
    with environments.use(folder) as used:
        if not link.exists():
            with open(folder / "install.lock", "a+", encoding="utf-8", errors="replace") as lock:
                earlier = os.fstat(lock.fileno()).st_mtime_ns
                fcntl.flock(lock, fcntl.LOCK_EX)  # Other nodes on this machine may be installing the same packages.
                if not link.exists():
                    _install_in_turn(folder, plan, partial(install, plan), lock, earlier)
        _locks.append(os.dup(used.fileno()))
    return link.resolve()


def _install_in_turn(
    folder: Path, plan: PackagePlan, install: Callable[[], Path], lock: TextIO, earlier_ns: int
) -> None:
    """The lock file has the latest failure. Nodes that have waited for it share it, and do not each wait as long."""
    lock.seek(0)
    if (failure := lock.read()) and os.fstat(lock.fileno()).st_mtime_ns != earlier_ns:
        raise NotInstalled(failure)
    try:
        packages = install()
    except NotInstalled as error:
        lock.truncate(0)
        lock.write(str(error))
        raise
    (folder / _LINK).unlink(missing_ok=True)
    (folder / _LINK).symlink_to(packages.relative_to(folder))
    if plan.run:  # No later Executor uses those of earlier ones.
        environments.remove_matching(folder.parent, folder.name.removesuffix(plan.run) + "*")


def _from_any_source(parent: Path, install: Callable[[PackagePlan], Path], ask: Ask, plan: PackagePlan) -> Path:
    """Install one package as the plan says, or else from the script's files. Dependencies follow on import."""
    marker, failures = parent / _UNREACHABLE, list[str]()

    def is_offline() -> bool:
        return marker.exists() and abs(time.time() - marker.stat().st_mtime) < UNREACHABLE_S

    def from_script() -> Path:
        try:
            copy = ask()
        except NotInstalled as error:
            raise NotInstalled(f"its files cannot be sent: {error}") from None
        if not is_offline():
            with suppress(Unreachable):
                return install(plan._replace(lines=plan.index_lines, files=[copy]))
        marker.touch()
        return install(plan._replace(lines=["--no-index"], files=[copy]))

    as_planned: list[Callable[[], Path]] = [partial(install, plan)] if all(it.parts for it in plan.files) else []
    for source in [from_script, *as_planned] if is_offline() else [*as_planned, from_script]:
        try:
            return source()
        except NotInstalled as error:
            failures.append(str(error))
            if isinstance(error, Unreachable):
                marker.touch()
    raise NotInstalled("\nOtherwise, ".join(failures))


def _install(folder: Path, present: Mapping[str, Distribution], read_part: ReadPart, plan: PackagePlan) -> Path:
    from tasksprint.worker.packages import installer, overlay  # Most workers find their packages installed.

    machine, names, target, sent = os.uname().nodename, _names(plan), folder / "overlay", folder / SENT
    if (chosen := installer.choose(plan.lines)) is None:
        raise NotInstalled(f"installing {names} needs pip or uv, and {sys.executable} on {machine} has neither")

    def progress(text: str) -> None:
        print(f"{PROGRESS}{names} on {machine}, {plan.censored(text)}", file=sys.stderr, flush=True)

    def install(arguments: list[str]) -> str:
        if plan.run:
            arguments = [*arguments, "--refresh" if chosen.name == "uv" else "--no-cache-dir"]
        with environments.use(cache := folder.parent / "cache"):
            return chosen.install(target / "bin" / "python", cache / "uv", arguments, progress)

    def unmet(requirements: str) -> str:
        return chosen.unmet(target / "bin" / "python", requirements)

    environments.delete(target)  # An earlier installation may have been killed.
    try:
        failure = overlay.build(target, _with_files(plan, sent, read_part), present, overlay.Tools(install, unmet))
    finally:
        environments.delete(sent)
    if failure:
        environments.delete(target)
        kind = Unreachable if overlay.NETWORK_FAULT.search(failure) else NotInstalled
        raise kind(f"{chosen.name} cannot install {names} on {machine}: {plan.censored(failure)[-TAIL_CHARS:]}")
    environments.write_protect(packages := overlay.packages_of(target))
    return packages


def _with_files(plan: PackagePlan, folder: Path, read_part: ReadPart) -> PackagePlan:
    """Write the files that the script has sent, and return a plan whose lines name them."""
    lines = [Path(line).absolute().as_uri() if os.path.isfile(line) else line for line in plan.lines]
    for each in plan.files:
        (path := folder / each.digest / each.name).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(each.content(read_part))
        extras, bracket, rest = each.rest.partition("]") if each.rest.startswith("[") else ("", "", each.rest)
        named = f"{each.name.partition('-')[0]}{extras}{bracket} @ " if each.name.endswith(".whl") else ""
        lines.append(f"{named}{path.as_uri()} {rest}")
    return plan._replace(lines=lines)


def _names(plan: PackagePlan) -> str:
    names = [re.split(r";| --", line)[0].strip() for line in plan.lines if not line.startswith("-")]
    names += (each.name for each in plan.files)
    more = f" and {len(names) - NAMES_SHOWN} more" if len(names) > NAMES_SHOWN else ""
    return plan.censored(", ".join(names[:NAMES_SHOWN]) + more) or "the requirements"
