"""Check out earlier releases, and run them or the working tree as real processes."""

import contextlib
import io
import json
import os
import shutil
import subprocess
import sys
import sysconfig
import tarfile
from pathlib import Path

import pytest
from tests.peers import fetching
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint.local.cluster import free_ports
from tasksprint.programs.private import MEETING_PLACE

# The commit of each release, oldest first.
RELEASES = {
    "0.1": "ebbcb8d", "0.2": "364c847", "0.3": "df646b4", "0.4": "7437485", "0.5": "c8efdbf", "0.6": "6f8200b",
    "0.7": "2c67a63", "0.8": "4535f56",
}  # fmt: skip
PREVIOUS = list(RELEASES)[-1]
BUILD_TIMEOUT_S = 280
LONG_TIMEOUT = ("--client-timeout", "600")  # For a coordinator of release 0.2 or later, in a test without faults.
HERE = Path(__file__).parent
GOLDEN, PROGRAMS = HERE / "golden", HERE / "programs"


def unpack(data: bytes, folder: Path) -> None:
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        archive.extractall(folder, filter="tar")


def archive(version: str, *paths: str) -> bytes:
    """Return these paths of a release, or else all its files, from git's history. Skip the test without that."""
    command = ["git", "-C", HERE.parents[1], "archive", RELEASES[version], *paths]
    try:
        return subprocess.run(command, capture_output=True, check=True).stdout
    except OSError, subprocess.CalledProcessError:
        pytest.skip(f"needs git, and a clone whose history has commit {RELEASES[version]} (release {version})")


def checkout(version: str, folder: Path) -> Path:
    """Extract a release, or skip the test. It uses the Python fallbacks of its native modules."""
    unpack(archive(version, "src/tasksprint", "examples", "pyproject.toml"), folder)
    return folder


def built(version: str) -> Path:
    """Return a whole checkout of a release with its compiled modules, or skip the test. It must not be changed."""
    files = archive(version)
    pytest.importorskip("Cython")

    def build(folder: Path) -> None:
        unpack(files, folder)
        command = ["env", "TASKSPRINT_REQUIRE_COMPILED=1", sys.executable, "setup.py", "build_ext", "--inplace"]
        fetching.run([*command, f"--parallel={os.cpu_count()}"], folder, BUILD_TIMEOUT_S)
        shutil.rmtree(folder / "build")
        fetching.run([sys.executable, "-m", "compileall", "-q", "-s", str(folder), "src"], folder)

    return fetching.cached(f"release-{RELEASES[version]}-{sysconfig.get_config_var('SOABI')}", build)


class Installation(contextlib.ExitStack):
    """Runs the commands and daemons of one version of TaskSprint in `folder`.

    `release` is the checkout of an earlier release. Without it, the working tree is used.
    """

    def __init__(
        self, folder: Path, release: Path | None = None, *, python: str = sys.executable, **variables: str
    ) -> None:
        super().__init__()
        self.folder, self._python = folder, python
        self.environment = {
            "PATH": os.environ["PATH"], "USER": "user", "HOME": str(folder), "TASKSPRINT_HOME": str(folder / "data"),
            "TASKSPRINT_SANDBOX": "none", **({"PYTHONPATH": str(release / "src")} if release else {}), **variables,
        }  # fmt: skip
        self.environment |= {name: os.environ[name] for name in [MEETING_PLACE] if name in os.environ}
        self.wrapper: list[str] = []  # A command that starts each process.
        self.printed: dict[str, Path] = {}  # The file with the standard output of each daemon, by name.

    def python(self, *words: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            [*self.wrapper, self._python, *map(str, words)], cwd=self.folder, env=self.environment,
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_S, check=False,
        )  # fmt: skip
        assert not (check and done.returncode), (words, done.stderr, *map(self.log, self.printed))
        return done

    def run(self, *words: object, check: bool = True) -> subprocess.CompletedProcess[str]:
        return self.python("-m", "tasksprint", *words, check=check)

    def json(self, *words: object):
        return json.loads(self.run(*words, "--json").stdout)

    def launch(self, name: str, *words: object) -> subprocess.Popen[bytes]:
        """Start a command in the background. It is killed when the `with` block ends."""
        return self.spawn(name, "-m", "tasksprint", *words)

    def spawn(self, name: str, *words: object) -> subprocess.Popen[bytes]:
        """Like `launch`, for any arguments of Python."""
        path = self.printed[name] = self.folder / f"{name}.out"
        with path.open("wb") as out, path.with_suffix(".err").open("wb") as err:
            process = subprocess.Popen(
                [*self.wrapper, self._python, *map(str, words)], cwd=self.folder,
                env=self.environment, stdin=subprocess.DEVNULL, stdout=out, stderr=err,
            )  # fmt: skip
        self.callback(kill, process)
        return process

    def start(self, name: str, *words: object) -> subprocess.Popen[bytes]:
        """Start a daemon, and wait until it is ready."""
        process = self.launch(name, *words)
        wait_until(lambda: self.printed[name].read_text() or process.poll() is not None, f"{name} is ready")
        assert process.poll() is None, self.log(name)
        return process

    def start_coordinator(self, *options: str) -> subprocess.Popen[bytes]:
        """Start the only coordinator of a cluster, with `options` and some that every release has."""
        address = self.environment["TASKSPRINT_COORDINATORS"] = f"127.0.0.1:{free_ports(1)[0]}"
        return self.start("coordinator", "coordinator", "--id", "1", "--peers", f"1={address}", *options)

    def log(self, name: str) -> str:
        return self.printed[name].with_suffix(".err").read_text()


def kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()
