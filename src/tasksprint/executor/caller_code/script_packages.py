"""The packages of the script's environment, and where another machine can get each of them."""

import csv
import io
import json
import os
import re
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tasksprint.pickling.module_locations import is_user_path
from tasksprint.worker.packages import distributions
from tasksprint.worker.packages.distributions import Distribution
from tasksprint.worker.packages.plan import Contents

_OF_INSTALLER = ("INSTALLER", "RECORD", "REQUESTED", "direct_url.json", "uv_cache.json", "uv_build.json")
# The lines of `pip freeze`: a version, the origin of a package from no index, and an editable project's repository.
_VERSION = re.compile(r"([\w.-]+)\s*===?\s*(\S+)")
_URL = re.compile(r"([\w.-]+)\s*@\s*(\S+)")
_PROJECT = re.compile(r"\S+@[0-9a-f]+#egg=([\w.-]+)(&subdirectory=\S+)?")


def installed() -> dict[str, Distribution]:
    """Return the script's packages, without TaskSprint and editable projects, whose code travels as modules."""
    return {name: it for name, it in distributions.installed().items() if name != "tasksprint" and not _is_editable(it)}


def origin(package: Distribution) -> str | None:
    """Return None for a package from an index, the URL of a download, and "" for a path or a repository."""
    found = _origin(package)
    if not found or package.read("INSTALLER").strip() == "conda":  # conda records the directory of its own build.
        return None
    is_download = "archive_info" in found and "subdirectory" not in found
    return found["url"] if is_download and str(found.get("url")).startswith("http") else ""


def repeated_by(lines: Sequence[str]) -> dict[str, int]:
    """Return the script's packages that have a line as `pip freeze` writes it, each with the index of that line."""
    packages, found = distributions.installed(), {}
    for index, line in enumerate(lines):
        parts = _VERSION.fullmatch(line) or _URL.fullmatch(line) or _PROJECT.fullmatch(line)
        if parts is None or (package := packages.get(name := distributions.normalized(parts[1]))) is None:
            continue
        if parts.re is _PROJECT:
            is_same = _is_editable(package)
        elif parts.re is _URL:
            is_same = re.sub(r"#(sha256|md5)=\w+$", "", parts[2]) == _frozen_url(package)
        else:
            is_same = parts[2] == package.version
        if is_same:
            found[name] = index
    return found


def _frozen_url(package: Distribution) -> str:
    found = _origin(package)
    url = str(found.get("url", ""))
    if vcs := found.get("vcs_info"):
        url = f"{vcs.get('vcs')}+{url}@{vcs.get('commit_id')}"
    return f"{url}#subdirectory={found['subdirectory']}" if "subdirectory" in found else url


def contents(package: Distribution) -> Contents:
    entry_points = package.read("entry_points.txt")
    has_plugins = not set(re.findall(r"(?m)^\[(.*)\]", entry_points)) <= {"console_scripts", "gui_scripts"}
    return Contents(sorted(package.modules()), package.commands(), entry_points if has_plugins else "")


def size_of(package: Distribution) -> int:
    paths = (os.path.join(os.path.dirname(package.path), path) for path in package.files())
    return sum(map(os.path.getsize, filter(os.path.isfile, paths)))


def wheel_name(name: str, package: Distribution) -> str:
    tags = [line.split()[1].split("-") for line in package.read("WHEEL").splitlines() if line.startswith("Tag: ")]
    tag = "-".join(".".join(sorted(set(part))) for part in zip(*tags, strict=True)) or "py3-none-any"
    return f"{name.replace('-', '_')}-{package.version}-{tag}.whl"


def as_wheel(name: str, package: Distribution) -> tuple[str, bytes]:
    """Return the name and the content of a wheel with the package's installed files, except its commands."""
    root, info = os.path.split(package.path)
    own = {f"{info}/{each}" for each in _OF_INSTALLER}
    listed = {row[0] for row in csv.reader(package.read("RECORD").splitlines()) if row} - own
    paths = sorted(it for it in listed if not it.startswith(("..", "/")) and "__pycache__" not in it)
    paths = [path for path in paths if os.path.isfile(os.path.join(root, path))]
    record, stream = io.StringIO(), io.BytesIO()
    csv.writer(record).writerows((path, "", "") for path in (*paths, f"{info}/RECORD"))
    with zipfile.ZipFile(stream, "w") as wheel:
        for path in paths:
            member = zipfile.ZipInfo(path)
            member.external_attr = (0o100755 if os.access(Path(root, path), os.X_OK) else 0o100644) << 16
            wheel.writestr(member, Path(root, path).read_bytes(), zipfile.ZIP_DEFLATED, 1)
        wheel.writestr(zipfile.ZipInfo(f"{info}/RECORD"), record.getvalue())
    return wheel_name(name, package), stream.getvalue()


def _origin(package: Distribution) -> dict[str, Any]:
    """Return where a package has come from, unless that was an index (see PEP 610)."""
    try:
        return dict(json.loads(package.read("direct_url.json") or "{}"))
    except ValueError, TypeError:
        return {}


def _is_editable(package: Distribution) -> bool:
    if package.path.endswith(".egg-info"):  # `setup.py develop` leaves it beside the packages.
        return is_user_path(package.path, 0)
    return bool(_origin(package).get("dir_info", {}).get("editable"))
