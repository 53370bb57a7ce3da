"""Installs a plan's packages into an *overlay*: a virtual environment with only what the machine's own one lacks.

Neither `--target` nor uv looks at another environment. The overlay therefore starts with a *stub* for each package of
the machine, which has its metadata and no files. The installer keeps a stub that satisfies the requirements, as it
would keep the package, and replaces the others. The remaining stubs are then deleted.

An installer's success proves little: an index may have other code under the wanted name and version, and the machine's
settings may override a requirement. So what has been installed is checked.
"""

import html
import os
import re
import shutil
import site
import sys
import sysconfig
import venv
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from tasksprint.worker.packages.differences import is_lacking
from tasksprint.worker.packages.distributions import Distribution, bare_metadata, installed, normalized, public
from tasksprint.worker.packages.plan import PYPI_FILES, RULED_OUT, PackagePlan

_STUB = "tasksprint-stub"
_VERSION = re.compile(r"(\d+!)?\d+(\.\d+)*((a|b|rc)\d+)?(\.post\d+)?(\.dev\d+)?(\+[a-z0-9.]+)?")
_NAME = r"([A-Za-z0-9][\w.-]*)\s*(?:\[[^\]]*\])?\s*"
_FROM_FILE = re.compile(rf"^{_NAME}@|(?:^|/)(\w[\w.]*)-[^/]*\.whl")
_PINNED = re.compile(rf"{_NAME}(?:\{{[^}}]*\}})?==")  # uv's messages have a marker in braces.
_PINNED_TO = re.compile(rf"{_NAME}===?\s*([^\s;,]+)")
_SPECIFIED = re.compile(rf"{_NAME}[<>=!~@(]")
_BOUNDED = re.compile(rf"{_NAME}[<>=!~(]")
NETWORK_FAULT = re.compile(r"Failed to (download `|fetch)|Retrying \(Retry\(total=0|due to an OSError")
_DEPENDENT = re.compile(rf"{_NAME}(?:[<>=!]\S+ )?depends? on")

Install = Callable[[list[str]], str]  # It takes the installer's arguments, and returns its output if it has failed.


class Tools(NamedTuple):
    install: Install
    unmet: Callable[[str], str]  # It takes a requirements file, and returns why the overlay does not satisfy it.


def packages_of(overlay: Path) -> Path:
    return Path(sysconfig.get_path("purelib", "venv", {"base": str(overlay)}))


def build(overlay: Path, plan: PackagePlan, present: Mapping[str, Distribution], tools: Tools) -> str:
    """Create the overlay for a machine with the `present` packages. Return "", or the output of a failed installer."""
    if (failure := _build(overlay, plan, present, tools)) and plan.repeated:
        # `pip freeze` also lists packages that only the script's machine can get. Each is left until it is imported.
        shutil.rmtree(overlay)
        lines = [line for index, line in enumerate(plan.lines) if index not in plan.repeated.values()]
        later = {name: plan.versions[name] for name in plan.repeated if name in plan.versions}
        pins = [f"{name}=={public(version)}" for name, version in later.items() if _VERSION.fullmatch(version)]
        rest = plan._replace(lines=lines, constraints=[*plan.constraints, *pins])
        failure = _build(overlay, rest, present, tools, later)
    if failure or not plan.is_exact or not (wrong := _unlike_the_scripts(overlay, plan)):
        return failure
    if not wrong.isdisjoint(_requested(plan) | plan.origins.keys()):
        return f"it has found other code than the script's for {', '.join(sorted(wrong))}"
    shutil.rmtree(overlay)  # Those are dependencies, and each is left until it is imported.
    return build(overlay, plan._replace(origins={**plan.origins, **dict.fromkeys(wrong, "")}), present, tools)


def _unlike_the_scripts(overlay: Path, plan: PackagePlan) -> set[str]:
    """Return the packages of an exact plan that the overlay has in another version or with other files."""
    added = installed([str(packages_of(overlay))])
    return {name for name in added.keys() & plan.versions.keys() if is_lacking(name, plan, added)}


def _requested(plan: PackagePlan) -> set[str]:
    """Return the packages for which a line names a version or a file."""
    return _from_files(plan) | {normalized(it[1]) for it in map(_SPECIFIED.match, plan.lines) if it}


def _from_files(plan: PackagePlan) -> set[str]:
    lines = (line for line in plan.lines if not line.startswith("-"))
    return {normalized(it[1] or it[2]) for it in map(_FROM_FILE.search, lines) if it}


def _build(
    overlay: Path, plan: PackagePlan, present: Mapping[str, Distribution], tools: Tools, later: Iterable[str] = ()
) -> str:
    """The script's packages that are named in `later` count as installed."""
    venv.EnvBuilder(symlinks=True).create(overlay)
    if os.path.exists(settings := f"{sys.prefix}/pip.conf"):
        (overlay / "pip.conf").symlink_to(settings)
    packages = packages_of(overlay)
    # An index may have an unrelated package with the name of one that the script has from elsewhere.
    assumed = plan.origins if plan.is_exact else later
    stubs = {**present, **{name: Distribution(plan.versions[name], "") for name in assumed}}
    # A constraint counts only if the requirements need its package. Without a stub, the overlay shows whether they do.
    constrained = _other_versions(plan)
    # A file may have other content than an installed package of the same version.
    for name in stubs.keys() - _from_files(plan) - constrained:
        _add_stub(packages, name, stubs[name])
    inputs = overlay / "inputs"
    inputs.mkdir(0o700)  # The lines may have passwords.
    try:
        for attempt in _attempts(plan, inputs):
            failure, ruled_out = _install(attempt, inputs, tools.install)
            if not failure:
                failure = "" if plan.is_exact else _overridden(plan, packages, inputs, tools)
                break
    finally:
        shutil.rmtree(inputs)
    for marker in list(packages.glob(f"*.dist-info/{_STUB}")):
        shutil.rmtree(marker.parent)
    if not failure:
        added = installed([str(packages)])
        ruled_out |= {name for name, each in added.items() if name in constrained or each.read("direct_url.json")}
        _written(packages / RULED_OUT, ruled_out)
        _join_shared_packages(packages, present)
        _add_machines_packages(overlay)
    if not (packages / "bin").exists():  # The commands are found here, as after `pip install --target`.
        (packages / "bin").symlink_to(overlay / "bin")
    return failure


def _overridden(plan: PackagePlan, packages: Path, inputs: Path, tools: Tools) -> str:
    """Return which requirement the installed packages do not meet, or "". The stubs must still be there."""
    added = installed([str(packages)])
    unmet = ", ".join(sorted(it for it in _from_files(plan) & added.keys() if not added[it].read("direct_url.json")))
    if not unmet and (lines := [re.split(r"\s--", line)[0] for line in plan.lines if _BOUNDED.match(line)]):
        unmet = tools.unmet(_written(inputs / "bounds.txt", lines))
    return unmet and f"a setting of the machine, such as `override-dependencies`, has replaced a requirement: {unmet}"


def _other_versions(plan: PackagePlan) -> set[str]:
    """Return the script's packages that a constraint pins to another version."""
    pins = ((normalized(it[1]), it[2]) for it in map(_PINNED_TO.match, plan.constraints) if it)
    return {name for name, version in pins if public(version) != public(plan.versions.get(name, version))}


def _join_shared_packages(packages: Path, present: Mapping[str, Distribution]) -> None:
    """Link the files of each package of the machine that shares a directory with one here, as a plug-in does.

    Python looks for the submodules of a package in only one directory.
    """
    folders = {each.name for each in packages.iterdir() if each.is_dir()} - {"__pycache__", "bin"}
    for name in sorted(present.keys() - installed([str(packages)]).keys()):
        root = Path(present[name].path).parent
        if not any((root / each).is_dir() for each in folders):
            continue
        paths = [path for path in present[name].files() if "/" in path and ".dist-info/" not in path]
        # Another edition of the same package, such as a build without graphics, has the same modules.
        is_rival = any(os.path.lexists(packages / it) for it in paths if not it.endswith("/__init__.py"))
        if not is_rival and not folders.isdisjoint(path.partition("/")[0] for path in paths):
            for path in paths:  # All of them, because a compiled module finds its libraries by a relative path.
                if not os.path.lexists(packages / path):
                    (packages / path).parent.mkdir(parents=True, exist_ok=True)
                    (packages / path).symlink_to(root / path)


def _add_machines_packages(overlay: Path) -> None:
    """Let the overlay's own interpreter, which runs its commands, import the machine's packages too."""
    folders = [each for each in (site.getusersitepackages(), *site.getsitepackages()) if each in sys.path]
    is_own = f"os.path.realpath(sys.prefix) == {os.path.realpath(overlay)!a}"
    line = f"import os, site, sys; {is_own} and list(map(site.addsitedir, {folders!a}))\n"
    (packages_of(overlay) / "tasksprint-machine.pth").write_text(line, encoding="ascii")


def _attempts(plan: PackagePlan, inputs: Path) -> list[PackagePlan]:
    """A machine may not reach the indexes of a lock file. If the files are fixed, it tries only its own one first."""
    own = [line for line in plan.lines if not line.startswith("--extra-index-url")]
    is_fixed = plan.is_exact or all(line.startswith("-") or "--hash" in line for line in own)
    attempts = [own, plan.lines] if is_fixed and len(own) < len(plan.lines) else [plan.lines]
    # A machine with a mirror of PyPI often cannot reach PyPI itself.
    if private := [link for link in plan.links if not link.startswith(PYPI_FILES)]:
        attempts.append([*plan.lines, _find_links(inputs / "private.html", private)])
    if plan.links and is_fixed and len(own) == len(plan.lines):
        attempts.append([*own, "--no-index", _find_links(inputs / "all.html", plan.links)])
    return [plan._replace(lines=lines) for lines in attempts]


def _find_links(page: Path, links: Iterable[str]) -> str:
    """Return the line that lets the installer choose among these files."""
    _written(page, (f'<a href="{html.escape(link)}"></a>' for link in links))
    return f"-f {page.as_uri()}"


def _install(plan: PackagePlan, inputs: Path, install: Install) -> tuple[str, set[str]]:
    """Return "" or the output of a failed installer, and the packages for which the script's version is ruled out."""
    arguments = ["-r", _written(inputs / "requirements.txt", plan.lines)]
    pinned = {normalized(it[1]) for it in map(_PINNED.match, (*plan.lines, *plan.constraints)) if it} | _from_files(
        plan
    )
    # A version that does not follow PEP 440, as some of Debian's, would make the whole file invalid.
    wanted = {name: public(it) for name, it in plan.versions.items() if name not in pinned}
    wanted = {name: it for name, it in wanted.items() if _VERSION.fullmatch(it)}

    def install_with(versions: Mapping[str, str]) -> str:
        lines = [*plan.constraints, *(f"{name}=={version}" for name, version in versions.items())]
        return install([*arguments, "-c", _written(inputs / "constraints.txt", lines)] if lines else arguments)

    def is_available(name: str) -> bool:
        lines = [*plan.index_lines, f"{name}=={wanted[name]}"]
        return not install(["-r", _written(inputs / "one.txt", lines), "--no-deps", "--dry-run"])

    if plan.is_exact:
        # The script's packages may disagree. Each dependency is then left until it is imported.
        if not (failure := install([*arguments, "--no-deps"])):
            failure = later if NETWORK_FAULT.search(later := install_with(wanted)) else ""
        return failure, set()
    failure, dropped = _install_with_most(wanted, install_with)
    named = _requested(plan)
    return failure, set() if failure else named | set(filter(is_available, dropped - named))


def _install_with_most(wanted: Mapping[str, str], install: Callable[[Mapping[str, str]], str]) -> tuple[str, set[str]]:
    """Install with these versions, except those that the installer finds to be impossible, which are returned too."""
    kept = wanted
    while True:
        failure = install(kept)
        blamed = kept.keys() & map(normalized, _PINNED.findall(_errors(failure)))
        # uv also names the packages that depend on an impossible version, and they may be content with another.
        blamed = blamed - set(map(normalized, _DEPENDENT.findall(failure))) or blamed
        if not blamed or NETWORK_FAULT.search(failure):  # A fault of the network must not change a version.
            return failure, wanted.keys() - kept.keys()
        kept = {name: version for name, version in kept.items() if name not in blamed}


def _errors(output: str) -> str:
    """Return the output without the progress that pip prints before its first error."""
    return output[max(output.find("ERROR:"), 0) :]


def _add_stub(packages: Path, name: str, package: Distribution) -> None:
    metadata = package.metadata if package.path else bare_metadata(name, package.version)
    if _VERSION.fullmatch(package.version) and metadata:
        (folder := packages / f"{name.replace('-', '_')}-{package.version}.dist-info").mkdir()
        record = "".join(f"{folder.name}/{each},,\n" for each in ("METADATA", _STUB, "RECORD"))
        for file, text in (("METADATA", metadata), (_STUB, ""), ("RECORD", record)):
            (folder / file).write_text(text, encoding="utf-8")


def _written(path: Path, lines: Iterable[str]) -> str:
    path.write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")
    return path.as_uri() if " " in str(path) else str(path)  # uv splits the value of `-c` at spaces.
