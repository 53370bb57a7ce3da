"""Gives a worker the packages of a plan: the requirements at once, and the script's others when they are imported."""

import os
import site
import sys
from collections.abc import Mapping, Sequence
from importlib import invalidate_caches
from pathlib import Path
from typing import Any, NamedTuple

from tasksprint.basics.home import packages_folder
from tasksprint.basics.names import user_folder_name
from tasksprint.sdk.inheritance import OWNER
from tasksprint.worker.caller_code.user_code import UNPACKED
from tasksprint.worker.packages import children, differences, distributions, on_demand, provision
from tasksprint.worker.packages.plan import NotInstalled, PackagePlan, of_fields


class Provided(NamedTuple):
    path: Sequence[str] = ()  # The entries that have been added to `sys.path`.
    for_children: Sequence[str] = ()

    def pass_on(self) -> None:
        children.pass_on(self.for_children)


def user_folder(environment: Mapping[str, str]) -> Path:
    """Return the directory for the packages of the job's owner, given the environment of a node.

    A sandbox shows a node this directory and no other user's, so users cannot change each other's packages.
    """
    return packages_folder(environment) / user_folder_name(environment.get(OWNER, ""))


def provide(
    plan: PackagePlan, home: Path, job_folder: Path, read_part: provision.ReadPart, letters: str = ""
) -> Provided:
    """Install the requirements, unless that has been done, and watch the imports of what the machine still lacks.

    The packages go below `home` if it is writable, and otherwise below `job_folder`. `letters` is the directory whose
    mailbox reaches the script, if there is one. Raises `NotInstalled`.
    """
    folders, path, exempt = [home, job_folder], [], list[str]()
    if plan.installs:
        packages = provision.installed(plan, distributions.installed(), folders, read_part)
        path = [str(packages)]
        sys.path.insert(0, str(packages))
        site.addsitedir(str(packages))  # This processes the .pth files of the packages.
        invalidate_caches()
        exempt = differences.exempt_from(plan, provision.ruled_out(packages), distributions.installed())
    if not (lacking := differences.lacking(plan, distributions.installed(), exempt)):
        return Provided(path, path)
    # The request is stored, so it has no password.
    lines = [line for line in plan.index_lines if plan.censored(line) == line]
    stored = plan._replace(lines=lines, constraints=(), files=(), secrets=(), links=())
    request = on_demand.Request(stored, lacking, exempt, folders, letters)
    try:
        folder = children.prepare(request, job_folder / UNPACKED, read_part)
    except OSError as error:
        raise NotInstalled(f"packages cannot be installed on {os.uname().nodename}: {error}") from error
    children.finder_of(str(folder)).start()
    return Provided(path, [*path, str(folder)])


def provide_for_job(fields: Mapping[str, Any]) -> None:
    """Provide the packages of a MapReduce job, whose file has the whole plan."""
    if "tasksprint.executor.opening" not in sys.modules:  # The script loads the file too, to check it.
        provide(of_fields(**fields), user_folder(os.environ), Path.cwd(), bytes).pass_on()
