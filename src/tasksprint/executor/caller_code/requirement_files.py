"""Reads the files that `requirements=` accepts, as the lines of one requirements file that names no other file.

The installer on each machine interprets the lines. This module only follows what refers to the script's machine.
"""

import os
import re
import shlex
import subprocess
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

from tasksprint.basics.install_command import find_uv, install_command
from tasksprint.data.inputs.decoding import text_of
from tasksprint.worker.packages.plan import PYPI_FILES

SUFFIXES = (".txt", ".in", ".lock", ".toml", ".py")
# See https://pip.pypa.io/en/stable/reference/requirements-file-format/.
_COMMENT = re.compile(r"(^|\s+)#.*")
_VARIABLE = re.compile(r"\$\{([A-Z0-9_]+)\}")
_OPTION = re.compile(r"(-[rcef]|--(?:requirement|constraint|editable|find-links)\b)[\s=]*(.+)")
_ARCHIVE = re.compile(r"(?:[\w.-]+(\[[^\]]*\])?\s*@\s*)?(.+?\.(?:whl|tar\.gz|zip))(?:#\S*)?((?:[\[;\s].*)?)")
_ITSELF = re.compile(
    r"tasksprint\s*($|[\[@;<>=!~(]|--)|[^@]*/tasksprint(\.git)?/?($|[\[@;#\s])"
    r"|(.*/)?tasksprint-\d[^/]*\.(whl|tar\.gz|zip)|.*[#&]egg=tasksprint($|[\[&;\s])",
    re.IGNORECASE,
)
_FIXED = re.compile(r"--hash|#sha256=|@[0-9a-f]{40}\b")
_MEMBERSHIP = re.compile(r"""["']([\w.-]+)["']\s+(not\s+)?in\s+(extras|dependency_groups)""")
# See https://packaging.python.org/en/latest/specifications/inline-script-metadata/.
_HEADER = re.compile(r"^# /// script$\s((?:^#(?:| .*)$\s)+)^# ///$", re.MULTILINE)


class Lines:
    """The requirements that have been read so far."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.constraints: list[str] = []
        self.archives: list[tuple[Path, str]] = []  # Each local wheel or source archive, and the rest of its line.
        self.links: list[str] = []  # See `PackagePlan.links`.
        self.secrets: list[str] = []  # The values of the variables that were expanded in URLs.
        self._seen: set[tuple[Path, bool]] = set()

    @property
    def may_change(self) -> bool:
        """Whether a line names a branch, a URL or a directory, and nothing fixes its content."""
        places = (line.partition(";")[0] for line in self.lines if not line.startswith("-") and not _FIXED.search(line))
        return any("/" in each for each in places)

    def add_file(self, path: Path, *, constrains: bool = False) -> None:
        """Add a file of any kind. Raises OSError if it cannot be read, and ValueError if it is malformed."""
        if (key := (path.resolve(), constrains)) in self._seen:
            return
        self._seen.add(key)
        try:
            lines = list(_lines_of(path, self.links))
        except (tomllib.TOMLDecodeError, UnicodeError, LookupError, TypeError, AttributeError) as error:
            raise ValueError(f"requirements: {path} is malformed ({type(error).__name__}: {error})") from None
        for line in lines:
            self.add(line, path.parent, constrains=constrains)

    def add(self, line: str, folder: Path, *, constrains: bool = False) -> None:
        """Add one line, whose paths are relative to `folder`."""
        line = _COMMENT.sub("", line).strip()
        if "://" in line:
            self.secrets += filter(None, map(os.getenv, _VARIABLE.findall(line)))
        line = _VARIABLE.sub(lambda found: os.getenv(found[1]) or found[0], line)
        if option := _OPTION.fullmatch(line):
            self._add_option(option[1].lstrip("-")[0], option[2], folder, constrains)
        elif _ITSELF.match(line):  # A worker already runs TaskSprint.
            return
        elif constrains and line:
            self.constraints.append(line)
        elif (found := _ARCHIVE.fullmatch(line)) and (path := _local(found[2], folder)) and path.is_file():
            self.archives.append((path, (found[1] or "") + found[3]))
        elif line:
            self.lines.append(line)

    def _add_option(self, letter: str, value: str, folder: Path, constrains: bool) -> None:
        path = _local(value.strip("\"'"), folder)
        if letter == "e":  # The code of a local project travels as the user's modules.
            self.lines += [value] if path is None and not _ITSELF.match(value) else []
        elif path is None or (letter == "f" and (folder == Path() or not path.exists())):
            self.lines.append(f"-{letter} {value}")
        elif letter == "f":
            self.lines.append(f"-f {path.resolve().as_uri()}")
        else:
            self.add_file(path, constrains=constrains or letter == "c")


def _local(location: str, folder: Path) -> Path | None:
    """Return the path that a path or URL names, or None if it is a URL of another machine."""
    if location.startswith("file:"):
        return folder / unquote(urlsplit(location).path)
    return None if "://" in location else folder / os.path.expanduser(location)


def _lines_of(path: Path, links: list[str]) -> Iterator[str]:
    """Yield the lines of a file. Those of a lock file also add to `links`."""
    text = text_of(path.read_bytes())
    if path.suffix == ".py":
        yield from _of_script(path, text)
    elif path.name == "uv.lock":
        yield from _of_pylock(tomllib.loads(_exported(path)), path.parent, links)
    elif path.suffix == ".toml" and "lock-version" in (lock := tomllib.loads(text)):
        yield from _of_pylock(lock, path.parent, links)
    elif path.suffix in (".toml", ".yml", ".yaml") or path.name in ("poetry.lock", "pdm.lock", "Pipfile.lock"):
        raise ValueError(f'requirements: export {path} as requirements.txt or pylock.toml, or use "environment"')
    else:
        yield from re.sub(r"(?m)^\s*#.*", "", text).replace("\\\n", "").splitlines()


def _of_script(path: Path, text: str) -> list[str]:
    if (header := _HEADER.search(text)) is None:
        raise ValueError(f"requirements: {path} has no header that begins with `# /// script`")
    fields = tomllib.loads(re.sub(r"(?m)^# ?", "", header[1]))
    # Without these settings, a package of the same name would come from the default index.
    if any(re.search("index|sources|find-links", name) for name in fields.get("tool", {}).get("uv", {})):
        command = f"uv export --script {shlex.quote(str(path))} -o pylock.toml"
        raise ValueError(f"requirements: only uv reads the sources in {path}: use the file that `{command}` writes")
    if not isinstance(found := fields.get("dependencies", []), list) or not all(type(it) is str for it in found):
        raise TypeError("`dependencies` is not a list of strings")
    return found


def _exported(path: Path) -> str:
    """Return a `uv.lock` in the standard format. Its own format is private to uv."""
    if (uv := find_uv()) is None:
        remedy = f"run `{install_command('ssh')}`, or use a pylock.toml"
        raise ValueError(f"requirements: {path} needs uv on this machine: {remedy}")
    command = [uv, "export", "--frozen", "--format", "pylock.toml", "--project", str(path.absolute().parent)]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace")
    if done.returncode:
        raise ValueError(f"requirements: uv cannot read {path}: {done.stderr.strip()}")
    return done.stdout


def _of_pylock(lock: Mapping[str, Any], folder: Path, links: list[str]) -> Iterator[str]:
    """Convert a lock file, which few versions of pip read. See https://peps.python.org/pep-0751/."""
    packages = [each for each in lock.get("packages", []) if not each.get("directory", {}).get("editable")]
    packages = [each for each in packages if each["name"] != "tasksprint"]
    indexes = {each["index"] for each in packages if "index" in each}
    yield from (f"--extra-index-url {index}" for index in sorted(indexes))
    hashes = list(map(_hashes, packages))
    for package, own in zip(packages, hashes, strict=True):
        marker = f" ; {_for_default_groups(package['marker'], lock)}" if "marker" in package else ""
        if (url := _own_url(package, folder, has_hash=all(hashes))) is None and "index" not in package:
            links += (_link(each, folder) for each in _files(package) if each.keys() & {"url", "path"})
        wanted = f"=={package['version']}" if url is None else f" @ {url}"
        yield package["name"] + wanted + marker + (own if all(hashes) else "")  # pip wants all or none.


def _for_default_groups(marker: str, lock: Mapping[str, Any]) -> str:
    """Decide the parts of a marker that only a lock file may have. PDM gives every package one."""

    def decided(found: re.Match[str]) -> str:
        is_member = found[3] == "dependency_groups" and found[1] in lock.get("default-groups", ())
        return f"os_name {'!=' if is_member != bool(found[2]) else '=='} 'none'"

    return _MEMBERSHIP.sub(decided, marker)


def _hashes(package: Mapping[str, Any]) -> str:
    files = [*_files(package), package.get("archive", {})]
    return "".join(f" --hash=sha256:{it['hashes']['sha256']}" for it in files if "sha256" in it.get("hashes", ()))


def _files(package: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return [*package.get("wheels", ()), *filter(None, [package.get("sdist")])]


def _url(source: Mapping[str, Any], folder: Path) -> str:
    return str(source.get("url") or (folder / source["path"]).resolve().as_uri())


def _link(file: Mapping[str, Any], folder: Path) -> str:
    digest = file.get("hashes", {}).get("sha256")
    return _url(file, folder) + (f"#sha256={digest}" if digest else "")


def _own_url(package: Mapping[str, Any], folder: Path, *, has_hash: bool) -> str | None:
    """Return the URL from which alone a package may come, or None if a machine may try its index first."""
    source = package.get("vcs") or package.get("archive") or package.get("directory")
    if source is None and len(wheels := package.get("wheels", ())) == 1 and "index" not in package:
        # `pip lock` names no index. PyPI has neither a local file nor a version with a "+". Without a hash, an
        # unrelated package of the machine's index would pass for a private one.
        url = wheels[0].get("url", "")
        is_private = not has_hash and url.endswith("-any.whl") and not url.startswith(PYPI_FILES)
        source = wheels[0] if "path" in wheels[0] or "+" in package["version"] or is_private else None
    if source is None:
        return None
    url = _url(source, folder)
    url = f"{source['type']}+{url}@{source['commit-id']}" if "vcs" in package else url
    inside = f"#subdirectory={source['subdirectory']}" if "subdirectory" in source else ""
    return url + inside
