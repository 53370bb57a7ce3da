"""The keepalive of a machine of `Cluster.ssh`: the host stops unless the script's machine renews this file."""

import asyncio
from contextlib import suppress
from pathlib import Path

PERIOD_S = 1_800  # A machine stops between one and two periods after the last renewal.


def is_required(folder: Path) -> bool:
    return (folder / "keepalive").exists()


def renew(folder: Path) -> None:
    (folder / "keepalive").touch()


async def expiry(folder: Path, period_s: float) -> None:
    """Return after a period of this length without a renewal."""
    seen_ns = 0
    with suppress(FileNotFoundError):
        while (changed_ns := (folder / "keepalive").stat().st_mtime_ns) != seen_ns:
            seen_ns = changed_ns
            await asyncio.sleep(period_s)  # The file's time may come from a server with another clock.
