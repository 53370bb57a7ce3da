"""Turns the argument `requirements` into the plan that workers follow (`worker.packages.plan`)."""

import hashlib
import os
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from tasksprint.executor.caller_code import archives
from tasksprint.executor.defaults import DefaultRequirements
from tasksprint.limits import MIB
from tasksprint.worker.packages import file_digests
from tasksprint.worker.packages.plan import PackagePlan, SentFile

if TYPE_CHECKING:
    from tasksprint.executor.caller_code.requirement_files import Lines

ENVIRONMENT = "environment"
# This much of the packages from a path is sent before it is known whether a machine lacks them. It asks for the rest.
UNASKED_COPIES_BYTES = MIB
Argument = str | os.PathLike[str] | Iterable[str | os.PathLike[str]]
JOB_SOURCE = """
from tasksprint.worker.caller_code.requirements import provide_for_job as _provide_for_job
_provide_for_job({fields!r})
"""


class Requirements:
    """The validated argument. Its files are read at once, so that a mistake is reported where it was made."""

    def __init__(self, argument: Argument) -> None:
        self.is_environment = isinstance(argument, str) and argument == ENVIRONMENT
        self.identity: list[str] = []  # Its part of a cache key. The script's own versions have never been part of one.
        self._read: Lines | None = None
        self._run = os.urandom(8).hex()
        self._is_plain = True  # Whether the argument is a plain list of requirements, which is its own identity.
        if isinstance(argument, str | os.PathLike):
            if not self.is_environment:
                self._add([os.fspath(argument)], is_file=True)
        elif entries := [os.fspath(each) for each in argument]:
            self._add(entries, is_file=False)
        self._accepts_any = not (self.has_entries or self.is_environment or isinstance(argument, DefaultRequirements))

    @property
    def has_entries(self) -> bool:
        return self._read is not None

    def _add(self, entries: list[str], *, is_file: bool) -> None:
        from tasksprint.executor.caller_code.requirement_files import SUFFIXES, Lines

        self._read = read = Lines()
        for entry in entries:
            is_archive = entry.endswith((".whl", ".tar.gz", ".zip"))
            is_path = entry.endswith(SUFFIXES) and not entry.startswith("-") and "://" not in entry
            # A package may have a name such as "discord.py".
            if os.path.isfile(entry) and (is_file or is_path) and not is_archive:
                read.add_file(Path(entry))
                self._is_plain = False
            elif (is_file and (is_path or os.sep in entry) and not is_archive) or (is_path and entry.endswith(".txt")):
                raise FileNotFoundError(f"requirements: there is no file {PackagePlan().censored(entry)}")
            elif is_file and not is_archive:
                raise TypeError(f'requirements must be "environment", a file, or a list: requirements=[{entry!r}]')
            else:
                read.add(entry, Path())
                self._is_plain &= not entry.startswith("-")
        found = [*read.lines, *(f"-c {it}" for it in read.constraints), *(it.name + rest for it, rest in read.archives)]
        self.identity = entries if self._is_plain else list(map(PackagePlan(secrets=read.secrets).censored, found))

    def plan(self, store: archives.Store) -> PackagePlan:
        """Return the plan for the script's present packages. `store` sends a file."""
        if self._accepts_any:
            return PackagePlan()
        plan = _of_script(store, archives.WHEEL_BYTES if self.is_environment else UNASKED_COPIES_BYTES)
        if (read := self._read) is None:
            return plan
        large = [each for each in read.archives if each[0].stat().st_size > archives.WHEEL_BYTES]
        small = [each for each in read.archives if each not in large]
        files = [_sent(path.name, path.read_bytes(), store)._replace(rest=rest) for path, rest in small]
        lines = [*read.lines, *(f"{path.absolute()}{rest}" for path, rest in large)]
        run = self._run if read.may_change else ""
        plan = plan._replace(repeated=_repeated(lines), links=read.links)
        return plan._replace(lines=lines, constraints=read.constraints, files=files, secrets=read.secrets, run=run)

    def job_source(self) -> str:
        """Return the Python source that installs the requirements for a MapReduce job. Raises ValueError."""
        if self._accepts_any:
            return ""
        plan = self.plan(archives.embed)
        if plan.has_password:  # A job's file is in the log.
            raise ValueError(
                "requirements= has a password, which mapreduce and collections cannot keep secret: configure the "
                "index on the machines instead"
            )
        return JOB_SOURCE.format(fields=plan.as_setting()[-1])


def _of_script(store: archives.Store, room_bytes: int) -> PackagePlan:
    """Return the plan for the script's own packages, with the content of as many copies as fit, smallest first."""
    from tasksprint.executor.caller_code import script_packages  # It imports csv, whose settings would then travel.

    packages, copies = script_packages.installed(), {}
    origins = {name: url for name, each in packages.items() if (url := script_packages.origin(each)) is not None}
    digests, edited = file_digests.of_script(packages)
    origins |= dict.fromkeys(edited, "")
    for size, name in sorted((script_packages.size_of(packages[it]), it) for it in origins if not origins[it]):
        package, record = packages[name], packages[name].record
        if (room_bytes := room_bytes - size) >= 0:
            copies[name] = _sent(*script_packages.as_wheel(name, package), store)._replace(record=record)
        else:
            copies[name] = SentFile(script_packages.wheel_name(name, package), record[:32], (), record=record)
    versions = {name: each.version for name, each in packages.items()}
    contents = {name: script_packages.contents(each) for name, each in packages.items()}
    return PackagePlan(versions, contents=contents, origins=origins, copies=copies, digests=digests)


def _repeated(lines: list[str]) -> dict[str, int]:
    from tasksprint.executor.caller_code import script_packages  # It imports csv, whose settings would then travel.

    return script_packages.repeated_by(lines)


def _sent(name: str, data: bytes, store: archives.Store) -> SentFile:
    return SentFile(name, hashlib.sha256(data).hexdigest()[:32], store(data))
