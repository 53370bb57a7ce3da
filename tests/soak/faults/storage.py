"""Faults of disks: full, wiped, rolled back, and with damaged files."""

import re
import shutil
from contextlib import ExitStack, contextmanager

from tests.soak import disks
from tests.soak.faults.injector import Applied
from tests.soak.faults.processes import killed, suspended

# Paths in a client's data directory: what the tasks of running jobs wrote or fetched, and the outputs of ended jobs.
RESULTS = re.compile(r"jobs/[^/]+/(tasks|fetched)/.+")
OUTPUTS = re.compile(r"kept/[^/]+/(?!outputs).+")
SETTLED_S = 3  # A newer file may not have been hashed yet, and then nothing could tell its damage from a task's work.


@contextmanager
def full(injector):
    daemon = injector.daemon()
    daemon.disk.fill()
    yield Applied(injector.label(daemon))
    daemon.disk.free()


@contextmanager
def wipe(injector):
    daemon = injector.daemon()
    if daemon.role == "client":
        daemon = injector.client_to_lose_data()
    join_with_empty_disk(injector, daemon, injector.site.tokens[daemon.role])
    yield Applied(injector.label(daemon))


def join_with_empty_disk(injector, daemon, token):
    daemon.kill_with_programs()
    injector.snapshots.pop(daemon, None)  # It belongs to a member that no longer exists.
    if daemon.home.exists():
        shutil.rmtree(daemon.home)
    daemon.start(token)


@contextmanager
def damage(injector):
    """Change a byte in every result file of a client, while it runs or while it is down.

    The outputs of ended jobs are changed back at the end. Nothing notices their damage until they are read, so a later
    loss of the other copy would be a second fault.
    """
    client, is_down = injector.client_to_lose_data(), injector.random.random() < 0.3
    with ExitStack() as repairs:
        with killed([client] if is_down else []):
            seen = set()  # The inodes, because a file with two names must be changed only once.
            for pattern in (OUTPUTS, RESULTS):
                for file in disks.open_files(client.data, pattern, SETTLED_S * injector.site.slow, seen):
                    disks.flip_byte(file)
                    if pattern is OUTPUTS:
                        repairs.callback(disks.flip_byte, repairs.enter_context(file))
                    else:
                        file.close()
        yield Applied(f"{len(seen)} files of the {'stopped' if is_down else 'running'} {client.name}")


@contextmanager
def roll_back_copy(injector):
    yield roll_back(injector, injector.coordinator(), disks.restore_as_copy)


@contextmanager
def roll_back_in_place(injector):
    yield roll_back(injector, injector.coordinator(), disks.restore_in_place)


@contextmanager
def roll_back_client(injector):
    restore = injector.random.choice([disks.restore_as_copy, disks.restore_in_place])
    yield roll_back(injector, injector.client_to_lose_data(), restore)


def take_snapshot(injector, daemon):
    snapshot = injector.snapshots[daemon] = injector.folder / "snapshots" / daemon.name
    shutil.rmtree(snapshot, ignore_errors=True)
    with suspended(daemon):
        disks.copy_files(daemon.data, snapshot)


def roll_back(injector, daemon, restore):
    """Restart a daemon from an earlier state of its data directory, which is seconds old or as old as the run."""
    is_recent = injector.random.random() < 0.5 or daemon not in injector.snapshots
    if is_recent:
        take_snapshot(injector, daemon)
        injector.sleep(2, 5)
    daemon.kill_with_programs()
    restore(injector.snapshots.pop(daemon), daemon.data)
    daemon.start()
    return Applied(f"{injector.label(daemon)}, {restore.__name__} of {'a recent' if is_recent else 'an old'} snapshot")
