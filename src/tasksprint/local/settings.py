"""The files that define a local cluster in its directory: `cluster.json` with its name and addresses, and `secret`."""

from __future__ import annotations

import secrets
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Literal

import msgspec
from msgspec import Struct

from tasksprint.basics.atomic_files import replacing
from tasksprint.local.errors import LocalError
from tasksprint.storage.disk import holder
from tasksprint.transport import LinkError, parse_address


class Settings(Struct):
    """The contents of `cluster.json`."""

    cluster: str
    coordinators: list[str]
    # The inode of the cluster's directory. A different inode shows that the directory is a copy, which needs new ports.
    inode: int = 0
    version: Literal[1] = 1


def load_settings(folder: Path, replicas: int, free_ports: Callable[[int], list[int]]) -> tuple[Settings, bytes]:
    """Return the settings and the secret of the cluster in `folder`, creating them if the directory is empty.

    The cluster gets new ports if one of its ports is in use. It also gets new ports if the directory is a copy, because
    the original cluster may be running too. Raises LocalError or OSError.
    """
    path, secret = folder / "cluster.json", folder / "secret"
    if path.exists() and secret.exists():
        settings = _read(path, replicas)
    elif any(folder.iterdir()):
        raise LocalError(f"{folder} is not empty and holds no cluster: choose another --data-dir", 2)
    else:
        settings = Settings(f"local-{secrets.token_hex(4)}", [])
        secret.touch(mode=0o600)
        secret.write_text(secrets.token_hex(32) + "\n")
    inode = folder.stat().st_ino
    # If this cluster is already running, keep its ports. The new coordinator then finds its data directory locked, and
    # reports the conflict.
    is_running = any(map(holder, folder.glob("coordinator-*/lock")))
    if not is_running and (settings.inode != inode or not all(map(_is_free, settings.coordinators))):
        settings.coordinators, settings.inode = [f"127.0.0.1:{port}" for port in free_ports(replicas)], inode
        with replacing(path) as new:
            new.write_bytes(msgspec.json.encode(settings) + b"\n")
    return settings, secret.read_bytes().strip()


def _read(path: Path, replicas: int) -> Settings:
    try:
        settings = msgspec.json.decode(path.read_bytes(), type=Settings)
    except (OSError, ValueError) as error:
        raise LocalError(f"{path} cannot be read ({error}): restore it, or choose another --data-dir", 2) from None
    count = len(settings.coordinators)
    if count != replicas:
        advice = f"use --replicas {count}, or another directory"
        raise LocalError(f"{path.parent} holds a cluster of {count} coordinators: {advice}", 2)
    return settings


def _is_free(address: str) -> bool:
    try:
        socket.create_server(parse_address(address)).close()
    except (OSError, LinkError):
        return False
    return True
