"""Chooses between uv and pip, and runs the one that was chosen.

With `--extra-index-url`, all indexes are searched, as pip does. With hashes, the machine's own index is tried before
the file's. An index that cannot be reached is given up after two short attempts, unless the machine sets other limits.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path
from time import monotonic
from typing import NamedTuple

from tasksprint.basics.install_command import find_uv
from tasksprint.sdk.inheritance import INSTALLER
from tasksprint.worker.packages import pip_settings

QUIET_S, PROGRESS_S = 3.0, 10.0  # The time before the first report of progress, and between later ones.
# These would send the packages to another place, or make uv wrap and colour its messages.
_IGNORED = ("PIP_USER", "PIP_TARGET", "PIP_PREFIX", "PIP_ROOT", "PIP_PYTHON", "UV_SYSTEM_PYTHON", "FORCE_COLOR")
_OVERRIDES = ("UV_OVERRIDE", "UV_EXCLUDE")  # These would replace or drop what is asked for.
# uv takes settings from the project in or above its working directory, which may be the script's. It gets this empty
# project instead, and so relative paths keep their meaning.
_NO_PROJECT = "[tool.uv.workspace]\n"
# A machine that cannot reach its index must be left out within seconds. The machine's own settings win.
_IMPATIENT_UV = {"UV_HTTP_CONNECT_TIMEOUT": "3", "UV_HTTP_RETRIES": "1"}
_IMPATIENT_PIP = {"timeout": "5", "retries": "1"}
_GREETING = re.compile(r"(?m)^Using Python .*\n")  # This line of uv has only the long path of the overlay.


class Installer(NamedTuple):
    name: str  # "uv" or "pip".
    program: Sequence[str]
    environment: Mapping[str, str]
    options: Sequence[str] = ()

    def install(self, python: Path, cache: Path, arguments: Sequence[str], progress: Callable[[str], None]) -> str:
        """Install into the virtual environment of `python`. Return "", or the installer's output if it has failed.

        `progress` regularly gets the last line of the output.
        """
        if self.name == "uv":
            python.with_name("pyproject.toml").write_text(_NO_PROJECT)
            words = [
                "pip",
                "install",
                "--python",
                str(python),
                "--cache-dir",
                str(cache),
                "--project",
                str(python.parent),
            ]
        else:
            words = ["--python", str(python), "install", "--no-user", "--no-compile", "--disable-pip-version-check"]
        with tempfile.TemporaryFile(dir=python.parent) as output:

            def said() -> str:
                text = os.pread(output.fileno(), os.fstat(output.fileno()).st_size, 0).decode(errors="replace")
                return _GREETING.sub("", text).strip()

            command, began_s, wait_s = [*self.program, *words, *self.options, *arguments], monotonic(), QUIET_S
            streams = {"stdin": subprocess.DEVNULL, "stdout": output.fileno(), "stderr": subprocess.STDOUT}
            with subprocess.Popen(command, env=self.environment, **streams) as process:  # type: ignore[call-overload]
                while process.returncode is None:
                    try:
                        process.wait(wait_s)
                    except subprocess.TimeoutExpired:
                        last, wait_s = said().rpartition("\n")[2].strip(), PROGRESS_S
                        progress(f"{monotonic() - began_s:.0f} s: {last or self.name + ' is resolving'}")
            return (said() or f"it has exited with {process.returncode}") if process.returncode else ""

    def unmet(self, python: Path, requirements: str) -> str:
        """Return why the environment of `python` does not satisfy a requirements file, or "" if it does.

        uv reports success even if the machine's `uv.toml` has overridden a requirement. pip has no such setting.
        """
        if self.name != "uv":
            return ""
        options = ["--no-config", "--no-cache", "--no-index", "--no-deps", "--dry-run", "--python", str(python)]
        environment = {name: value for name, value in self.environment.items() if not name.startswith("UV_")}
        done = subprocess.run(
            [*self.program, "pip", "install", *options, "-r", requirements], env=environment | {"UV_NO_WRAP": "1"},
            stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False,
        )  # fmt: skip
        return _GREETING.sub("", done.stderr).strip() if done.returncode else ""


def choose(lines: Sequence[str] = ()) -> Installer | None:
    """Return uv, or else pip, set up to search the indexes that pip would for the lines of a requirements file."""
    environment = {**json.loads(os.environ.get(INSTALLER, "{}")), **os.environ, "UV_NO_WRAP": "1"}
    environment = {name: value for name, value in environment.items() if name not in _IGNORED + _OVERRIDES}
    environment.pop("PYTHONPATH", None)  # pip would count the packages there as installed in the overlay.
    if uv := find_uv():
        has_index_url = any(line.startswith(("-i", "--index-url")) for line in lines)
        environment, arguments = pip_settings.for_uv(environment, has_index_url=has_index_url)
        if any(line.startswith("--extra-index-url") or "--hash" in line for line in lines):
            environment.setdefault(
                "UV_INDEX_STRATEGY", "unsafe-best-match"
            )  # uv would stop at the first with the name.
        return Installer("uv", [uv], _IMPATIENT_UV | environment, arguments)
    options = pip_settings.read(environment)
    environment |= {f"PIP_{name.upper()}": value for name, value in _IMPATIENT_PIP.items() if name not in options}
    if find_spec("pip") is not None:
        return Installer("pip", [sys.executable, "-P", "-m", "pip"], environment)
    if (ensurepip := find_spec("ensurepip")) is not None and ensurepip.origin:
        for wheel in Path(ensurepip.origin).parent.glob("_bundled/pip-*.whl"):
            return Installer("pip", [sys.executable, str(wheel / "pip")], environment)
    return None
