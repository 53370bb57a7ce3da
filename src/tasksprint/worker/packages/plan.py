"""What a script tells its workers about packages."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from tasksprint.sdk.machine_faults import Unfit
from tasksprint.worker.settings import ProcessSetting

PROGRESS = "tasksprint: installing "  # The beginning of each line with which a worker reports its progress.
RULED_OUT = "tasksprint-ruled-out.txt"  # Among installed packages, it lists those that may differ from the script's.
PYPI_FILES = "https://files.pythonhosted.org/"
_INDEX_OPTIONS = ("-i", "-f", "--index-url", "--extra-index-url", "--no-index", "--trusted-host")
_CREDENTIALS = re.compile(r"(?<=://)(?!git@)[^/\s]+(?=@)")


class NotInstalled(Unfit):
    """The packages could not be installed on this machine."""


class SentFile(NamedTuple):
    """A wheel or a source archive from the script's machine."""

    name: str
    digest: str
    parts: Sequence[bytes | int]  # Its content, or the numbers of the task inputs that hold it.
    rest: str = ""  # What follows the path in its requirement, such as extras and a marker.
    record: str = ""  # For a copy of an installed package, the digest of its list of files.

    def content(self, read_part: Callable[[int], bytes]) -> bytes:
        return b"".join(read_part(part) if isinstance(part, int) else part for part in self.parts)


class Contents(NamedTuple):
    """The ways in which a call can ask for a package."""

    modules: Sequence[str]
    commands: Sequence[str]
    entry_points: str  # Its `entry_points.txt`, if that has more than commands.


class PackagePlan(NamedTuple):
    """The script's packages, and the requirements. Stored calls contain this, so a new field needs a default."""

    versions: Mapping[str, str] = {}  # The script's packages, by normalized name.
    lines: Sequence[str] = ()  # The lines of a requirements file.
    constraints: Sequence[str] = ()  # The lines of the user's constraints files.
    files: Sequence[SentFile] = ()
    is_exact: bool = False  # Whether `lines` and `files` are the script's own packages, which may disagree.
    secrets: Sequence[str] = ()  # The values of the variables that the script has expanded in `lines`.
    run: str = ""  # If `lines` name a branch or URL, whose content may change, a text that differs for each Executor.
    contents: Mapping[str, Contents] = {}  # For each of `versions`.
    origins: Mapping[str, str] = {}  # Those that are from no index, each with its URL, or "" if it has none.
    copies: Mapping[str, SentFile] = {}  # The installed files of those without a URL. The large ones have no parts.
    repeated: Mapping[str, int] = {}  # The script's packages that `lines` only repeat, each with the index of its line.
    digests: Mapping[str, str] = {}  # Those that are compared by their files, each with its digest (`file_digests`).
    links: Sequence[str] = ()  # The URLs of a lock file's wheels and archives, for the packages that have no index.

    @property
    def installs(self) -> bool:
        return bool(self.lines or self.files)

    @property
    def index_lines(self) -> list[str]:
        """The lines that say where to find packages."""
        return [line for line in self.lines if line.startswith(_INDEX_OPTIONS)]

    @property
    def has_password(self) -> bool:
        text = " ".join([*self.lines, *self.constraints, *self.links])
        return self.censored(text) != text

    def as_setting(self) -> ProcessSetting:
        """Return the plan as one of a context's process settings, made of built-in types."""
        plain = {
            "files": list(map(tuple, self.files)),
            "contents": {name: tuple(each) for name, each in self.contents.items()},
            "copies": {name: tuple(each) for name, each in self.copies.items()},
        }
        return __name__, "of_fields", (), self._asdict() | plain

    def censored(self, text: str) -> str:
        """Return the text without the credentials in its URLs."""
        for secret in filter(None, self.secrets):
            text = text.replace(secret, "****")
        return _CREDENTIALS.sub("****", text)


def of_fields(**fields: Any) -> PackagePlan:
    """Rebuild a plan, without the fields that a later release has added."""
    fields["files"] = [SentFile(*each[: len(SentFile._fields)]) for each in fields["files"]]
    fields["contents"] = {name: Contents(*each) for name, each in fields.get("contents", {}).items()}
    fields["copies"] = {name: SentFile(*each) for name, each in fields.get("copies", {}).items()}
    fields.setdefault("is_exact", bool(fields.get("platform")))  # Legacy: release 0.6 lists a whole environment.
    return PackagePlan(**{name: value for name, value in fields.items() if name in PackagePlan._fields})


def among(settings: Sequence[ProcessSetting], requirements: Sequence[str]) -> PackagePlan:
    """Return the plan in a script's settings. Legacy: calls stored before 0.6 have only their requirements."""
    return next(
        (of_fields(**fields) for module, *_, fields in settings if module == __name__), PackagePlan({}, requirements)
    )
