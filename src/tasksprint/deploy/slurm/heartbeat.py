"""The file with which an autoscaler shows that it is alive.

A site may have several login hosts, and a file lock taken on one may not be visible on the others. Commands therefore
read this file to find an autoscaler on another host. Allocations read the file too, and end some time after the
autoscaler has disappeared.
"""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct

from tasksprint.atomic_files import replacing
from tasksprint.deploy.deployment import Report
from tasksprint.deploy.slurm.batch import cluster_folder

# The name of the `tasksprint host` process that runs the autoscaler. Among the processes of a new cluster, the one
# whose name sorts first creates the cluster, and "login" sorts before the Slurm jobs' "node-NNNN".
LOGIN_HOST = "login"
BEAT_S = 10.0
# The age at which a heartbeat no longer counts. It allows for NFS caching and for clock differences between hosts.
STALE_S = 120.0
ORPHAN_S = 600.0


class Heartbeat(Struct, frozen=True):
    host: str
    time_s: float


def login_folder(cluster: str) -> Path:
    return cluster_folder(cluster) / LOGIN_HOST


def write(cluster: str) -> None:
    # A full disk must not stop the autoscaler. Writing the next heartbeat may succeed.
    with suppress(OSError), replacing(_path(cluster), durable=False) as new:
        new.write_bytes(msgspec.json.encode(Heartbeat(os.uname().nodename, time.time())))


def remove(cluster: str) -> None:
    _path(cluster).unlink(missing_ok=True)


def other_host(cluster: str) -> str:
    """Return the name of the machine on which the cluster's autoscaler runs, or "" if it runs here or nowhere."""
    beat = _read(cluster)
    is_elsewhere = beat is not None and beat.host != os.uname().nodename
    return beat.host if beat is not None and is_elsewhere and time.time() - beat.time_s < STALE_S else ""


async def wait_until_gone(cluster: str, report: Report) -> None:
    """Return when the autoscaler has shown no new heartbeat for ORPHAN_S."""
    last, changed_s = _read(cluster), time.monotonic()
    while time.monotonic() - changed_s < ORPHAN_S:
        await asyncio.sleep(BEAT_S)
        if (beat := _read(cluster)) != last:
            last, changed_s = beat, time.monotonic()
    report(f"the autoscaler has been gone for {ORPHAN_S:g} s, so this allocation ends")


def _path(cluster: str) -> Path:
    return login_folder(cluster) / "heartbeat.json"


def _read(cluster: str) -> Heartbeat | None:
    try:
        return msgspec.json.decode(_path(cluster).read_bytes(), type=Heartbeat)
    except (OSError, msgspec.DecodeError):
        return None
