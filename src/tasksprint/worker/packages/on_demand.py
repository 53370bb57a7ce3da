"""Installs a package in the script's version when a process first imports it, or raises `NotInstalled`.

A machine that has all of the script's packages gets no import hook. The error is no ImportError, because code would
catch that, and compute something else than in the script.

An import may happen anywhere, even while `open` is patched. So a child process installs, and this one only reads.
"""

import os
import pickle
import site
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from importlib import invalidate_caches
from importlib.machinery import ExtensionFileLoader, ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

from tasksprint.observer.muting import unobserved
from tasksprint.pickling.module_locations import is_library, is_user_spec
from tasksprint.worker.packages import differences, distributions, provision
from tasksprint.worker.packages.distributions import Distribution
from tasksprint.worker.packages.plan import NotInstalled, PackagePlan

RETRY_S = 60.0  # After a failure, imports fail at once for this long. An index may then be back.
ADVICE = (
    "Install it there, name another version in requirements=[...], or accept the machines' own with requirements=[]"
)
ROOT = str(Path(__file__).parents[3])  # The directory from which TaskSprint is imported.
_INSTALL = (
    "import pickle, sys; sys.path[:] = pickle.load(sys.stdin.buffer); "
    f"from {__name__} import install_for_parent; install_for_parent()"
)


class Request(NamedTuple):
    """What a worker and its child processes need to know."""

    plan: PackagePlan
    lacking: Sequence[str]  # The packages that the machine lacked when the worker started.
    exempt: Sequence[str]  # Those for which the requirements name another version.
    folders: Sequence[Path]  # Packages go into the first that is writable.
    job_folder: str = ""  # It has the letters for the script. A MapReduce job has no script to ask.


class Finder:
    """An entry of `sys.meta_path`. It changes `sys.path`, and leaves the import itself to Python."""

    def __init__(self, request: Request, copies: str) -> None:
        """The directory `copies` has the content of the plan's copies, each under its digest."""
        self._request, self._copies = request, copies
        self._path = [*sys.path, ROOT]  # It finds TaskSprint, whatever a call does later.
        self._waiting = dict.fromkeys(request.lacking)
        self._failures: dict[str, tuple[str, float]] = {}  # Each with the time until which it stands.
        self._owners: dict[str, list[str]] = {}
        for name in request.lacking:
            for module in request.plan.contents[name].modules:
                self._owners.setdefault(module, []).append(name)
        parts = (module.split(".") for module in self._owners)
        self._namespaces = {".".join(each[:end]) for each in parts for end in range(1, len(each))}

    def start(self) -> None:
        present = distributions.installed()
        differing = {it for it in self._waiting if differences.is_lacking(it, self._request.plan, present)}
        # A `.pth` file or `sitecustomize` may already have imported the machine's version.
        early = [it for it, names in self._owners.items() if differing.intersection(names) and is_library(it)]
        prefixes = tuple(f"{it}." for it in early if it not in sys.stdlib_module_names)
        for module in [each for each in sys.modules if f"{each}.".startswith(prefixes)]:
            del sys.modules[module]
        finders: list[Any] = sys.meta_path
        finders.insert(finders.index(PathFinder) if PathFinder in finders else 0, self)

    def find_spec(self, name: str, path: Any = None, target: ModuleType | None = None) -> ModuleSpec | None:
        if (name not in self._owners and name not in self._namespaces) or name in sys.stdlib_module_names:
            return None
        found = PathFinder.find_spec(name, path)
        if found is not None and found.origin is not None and is_user_spec(found):
            return None
        for package in self._owners.get(name, ()):
            if _is_compiled_copy(self.provide(package)) and (spec := PathFinder.find_spec(name, path)) is not None:
                return _failing_loudly(spec, package)
        # The members of a namespace such as `google` can be imported only if the namespace can.
        is_absent = name not in self._owners and found is None
        return ModuleSpec(name, None, is_package=True) if is_absent else None

    def find_distributions(self, context: Any) -> Iterator[Any]:
        """Let `importlib.metadata` find the versions and entry points of the packages that are not yet installed."""
        from tasksprint.worker.packages.stand_in import Listed, StandIn

        plan = self._request.plan
        for name in list(self._waiting) if context.path is sys.path else ():
            entry_points = plan.contents[name].entry_points
            if distributions.normalized(context.name) == name if context.name else entry_points:
                yield (StandIn if context.name else Listed)(name, plan.versions[name], entry_points, self.provide)

    @unobserved(with_programs=True)
    def provide(self, name: str) -> Distribution:
        """Return one of the script's packages, after adding it to `sys.path` if necessary. Raises NotInstalled."""
        present = distributions.installed()
        if name in self._waiting and differences.is_lacking(name, self._request.plan, present):
            failure, until_s = self._failures.get(name, ("", 0.0))
            if os.times().elapsed >= until_s and (failure := self._add(name, present)):
                self._failures[name] = failure, os.times().elapsed + RETRY_S
            if failure:
                wanted, here = (
                    self._request.plan.versions[name],
                    present[name].version if name in present else "missing",
                )
                versions = f"{name} is {wanted} in the script, but {'has other files' if here == wanted else here}"
                raise NotInstalled(f"{versions} on {os.uname().nodename}: {failure}\n{ADVICE}")
            present = distributions.installed()
        self._waiting.pop(name, None)
        return present[name]

    def _add(self, name: str, present: dict[str, Distribution]) -> str:
        """Return "", or why the package cannot be installed."""
        request = self._request
        plan = differences.plan_for(name, request.plan, present, request.exempt)
        others = {each: it for each, it in present.items() if each != name}  # Its version may be the wanted one.
        if (packages := provision.existing(plan, others, request.folders)) is None:
            failure = self._install(name, plan, others)
            if (packages := provision.existing(plan, others, request.folders)) is None:
                return failure or "its installation has been removed"
        if name not in distributions.installed([str(packages)]):
            return "the installer has skipped it, as a setting such as `exclude-dependencies` makes it do"
        _activate(str(packages), {os.path.dirname(each.path) for each in present.values()})
        return ""

    def _install(self, name: str, plan: PackagePlan, present: dict[str, Distribution]) -> str:
        import subprocess

        places = self._request.folders, self._copies, self._request.job_folder
        message = pickle.dumps(self._path) + pickle.dumps((name, plan, present, *places))
        try:
            with subprocess.Popen(
                [sys.executable, "-I", "-c", _INSTALL], stdin=subprocess.PIPE, stdout=subprocess.PIPE
            ) as child:
                failure = child.communicate(message)[0].decode(errors="replace")
        except OSError as error:
            return str(error)
        return failure or (f"the installation has exited with {child.returncode}" if child.returncode else "")


def _is_compiled_copy(package: Distribution) -> bool:
    url = package.read("direct_url.json")
    return f"/{provision.SENT}/" in url and "-any.whl" not in url


def _failing_loudly(spec: ModuleSpec, package: str) -> ModuleSpec:
    """Compiled code may need libraries that only the script's machine has, as that of conda does."""

    def guarded(step: Callable[[Any], Any], argument: Any) -> Any:
        try:
            return step(argument)
        except ImportError as error:
            where = f"the script's files of {package} do not work on {os.uname().nodename}"
            raise NotInstalled(f"{where}: {error}\n{ADVICE}") from error

    if isinstance(spec.loader, SourceFileLoader | ExtensionFileLoader):  # Each such loader serves one module.
        for step in ("create_module", "exec_module"):
            setattr(spec.loader, step, partial(guarded, getattr(spec.loader, step)))
    return spec


def install_for_parent() -> None:
    from tasksprint.worker.packages.asking import ask_script

    name, plan, present, folders, copies, job_folder = pickle.load(sys.stdin.buffer)
    files = [it._replace(parts=[data] if (data := Path(copies, it.digest).read_bytes()) else []) for it in plan.files]
    ask = partial(ask_script, job_folder, name, plan.versions[name])
    try:
        provision.installed(plan._replace(files=files), present, folders, bytes, ask)
    except NotInstalled as error:
        sys.stdout.buffer.write(str(error).encode(errors="replace"))


def _activate(packages: str, others: set[str]) -> None:
    """Put a directory before the `others` that have packages, but after the user's modules."""
    later = (index for index, it in enumerate(sys.path) if isinstance(it, str) and os.path.abspath(it) in others)
    sys.path.insert(next(later, len(sys.path)), packages)
    _extend_imported(packages, "")
    invalidate_caches()
    site.addsitedir(packages)


def _extend_imported(folder: str, prefix: str) -> None:
    """Let the packages that are already imported find the plug-ins in this directory."""
    for entry in os.scandir(folder):
        if entry.is_dir() and (path := getattr(sys.modules.get(prefix + entry.name), "__path__", None)) is not None:
            if isinstance(path, list):  # A namespace package follows `sys.path` by itself.
                path.insert(0, entry.path)
            _extend_imported(entry.path, f"{prefix}{entry.name}.")
