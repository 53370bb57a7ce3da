"""Write the golden files of a release: `python -m tests.compat.record VERSION [PART...]`.

Add the release's commit to `releases.RELEASES` first.  Every file is written by that commit's code.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path

from tests.compat import behaviour, stored, surface
from tests.compat.releases import GOLDEN, HERE, Installation, checkout

PLACE = Path("/tmp/tasksprint-golden")  # releases up to 0.2 stored absolute paths, so this one is in their files


def write_facts(path: Path, facts: Iterable[str]) -> None:
    path.write_text("".join(f"{fact}\n" for fact in sorted(set(facts))))


def record_surface(at: Installation, version: str, release: Path) -> None:
    facts = {
        *at.python("-P", HERE / "surface.py").stdout.splitlines(),
        *surface.project_facts(release / "pyproject.toml"),
    }
    write_facts(GOLDEN / version / "surface.txt", facts)
    at.environment["TASKSPRINT_TEST_WAITING"] = str(at.folder / "waiting")
    write_facts(GOLDEN / version / "behaviour.txt", behaviour.facts(at, facts))


def record_folders(at: Installation, version: str, release: Path) -> None:
    with at:
        stored.write(at, version, release)
    stored.archive(at.folder, GOLDEN / version / "folders.tar.xz")


def record_logs(at: Installation, version: str, release: Path) -> None:
    subprocess.run(
        [sys.executable, "-P", HERE / "logs.py", GOLDEN / version / "logs.xz"], env=at.environment, check=True
    )


PARTS = {"surface": record_surface, "folders": record_folders, "logs": record_logs}


def main(version: str, *parts: str) -> None:
    (GOLDEN / version).mkdir(parents=True, exist_ok=True)
    for part in parts or PARTS:
        PLACE.mkdir()
        try:
            with tempfile.TemporaryDirectory(prefix="tasksprint-release-") as name:
                release = checkout(version, Path(name))
                with Installation(PLACE, release) as at:
                    PARTS[part](at, version, release)
        finally:
            shutil.rmtree(PLACE)


if __name__ == "__main__":
    main(*sys.argv[1:])
