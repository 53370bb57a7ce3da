"""How an autoscaler's allocation stays with its cluster. This runs on the compute hosts, beside the client.

The allocation reads the shared directory. If the coordinator has moved to another login host, the client gets the new
address, and its tasks keep running. If the autoscaler does not come back, the allocation ends.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from pathlib import Path

from tasksprint.client.data_dir import save_coordinators
from tasksprint.deploy import shared_folder
from tasksprint.deploy.deployment import Report
from tasksprint.deploy.errors import DeployError
from tasksprint.deploy.slurm import heartbeat
from tasksprint.deploy.slurm.commands import Slurm
from tasksprint.deploy.slurm.settings import ScalingSettings, job_selections, load_settings

ORPHAN_S = 600.0  # How long an allocation waits for somebody to restart the autoscaler.
SCRIPT_ORPHAN_S = 60.0  # The same for the cluster of a script. A script that is alive restarts it at once.


async def follow_autoscaler(cluster: str, folder: Path, report: Report) -> None:
    """Return when the autoscaler is gone for good. `folder` is the directory of this host."""
    settings: ScalingSettings | None = None
    with suppress(DeployError):
        settings = load_settings(cluster)
    is_temporary = settings is not None and settings.is_temporary
    limit_s = SCRIPT_ORPHAN_S if is_temporary else ORPHAN_S
    last, changed_s = heartbeat.read(cluster), time.monotonic()
    address = _address(cluster)
    # Ask the coordinator before giving up, because a network file system may show an old heartbeat.
    while time.monotonic() - changed_s < limit_s or await heartbeat.coordinator_answers(cluster):
        await asyncio.sleep(heartbeat.BEAT_S)
        if (beat := heartbeat.read(cluster)) != last:
            last, changed_s = beat, time.monotonic()
        if (current := _address(cluster)) not in ("", address):
            report(f"the coordinator has moved to {current}")
            save_coordinators(folder / "client", [address := current])
    report(f"the autoscaler has been gone for {limit_s:g} s, so this allocation ends")
    if settings is not None and is_temporary:
        with Slurm() as slurm, suppress(DeployError):
            for selection in job_selections(cluster, settings.clusters):
                await slurm.run("scancel", "--state=PENDING", *selection)


def _address(cluster: str) -> str:
    member = shared_folder.member_file(heartbeat.login_folder(cluster))
    return "" if member is None else member.address
