"""Keeps a client away from a coordinator that has started from an old copy of its data directory.

Such a coordinator can lead by itself if it was once the only voter (`paxos/only_voter.py`). It knows none of the later
jobs, so the client would delete their results and outputs. The client therefore stores how far the cluster's membership
has progressed, and uses no coordinator that is behind that.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

NAME = "members-seen"


def why_outdated(folder: Path, cluster: str, progress: int) -> str:
    """Return why a coordinator that announces this `Members.progress` must not be used, or store it and return "".

    Releases before 0.4 announce 0. The file is read every time, so that deleting it needs no restart.
    """
    path, seen = folder / NAME, 0
    with contextlib.suppress(OSError, ValueError):
        number, name = path.read_text().split(" ", 1)
        seen = int(number) if name == f"{cluster}\n" else 0
    if 0 < progress < seen:
        return (
            "it lacks changes of the coordinators that this client has seen; if its data directory was restored on "
            f"purpose, delete {path}"
        )
    if progress > seen:
        with contextlib.suppress(OSError):
            path.write_text(f"{progress} {cluster}\n")
    return ""
