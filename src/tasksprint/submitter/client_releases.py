"""Find out whether the clients of a cluster are too old for a job, before it is submitted.

No message names a daemon's release, and the version of the rules says nothing about the clients, which run a job's
code. So each client runs a small task that returns its version. That works with every release.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import NamedTuple

from tasksprint.basics.names import INPUT_FILES_JOB, ONLY
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.client_list import ClientList
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.operations import JobSpec, StartTask

ANSWER_S = 10.0  # A client that takes longer is assumed to be new enough.
_JOB = f"{INPUT_FILES_JOB}a job (check of releases)"  # Every release hides a job whose name starts like this.
_RELEASE = "import json, sys, tasksprint; release = [int(each) for each in tasksprint.__version__.split('.')[:2]]"
# This node speaks the protocol of docs/protocol.md itself, because no module of the earlier releases can do its task.
_NODE = f"""{_RELEASE}
for message in map(json.loads, sys.stdin):
    if message["type"] == "hello":
        print(json.dumps(dict(type="ready", version=1, tasks=["release"])), flush=True)
    elif message["type"] == "run":
        print(json.dumps(dict(type="done", task=message["task"], result=dict(release=release))), flush=True)
    elif message["type"] == "bye":
        break
"""


class NeededRelease(NamedTuple):
    """The earliest release whose clients can run something."""

    release: tuple[int, int]
    what: str  # The subject of a sentence.

    def __str__(self) -> str:
        return f"{self.what} needs clients of release {_shown(self.release)} or later"

    async def check(self, connection: ClusterConnection) -> bool:
        """Return whether some clients are too old. Raise ClusterError if there are no others."""
        rows = (await ClientList(connection.query).get()).values()
        clients = {row["client"]: row["labels"] for row in rows if row["slots"] and not row["draining"]}
        asked = [client for client, labels in clients.items() if not any(each.startswith(ONLY) for each in labels)]
        old = [each for each in await _releases(connection, asked) if each < self.release] if asked else []
        if old and len(old) == len(clients):
            found = " and ".join(map(_shown, sorted(set(old))))
            raise ClusterError(f"{self}, but those of this cluster have {found}: upgrade the cluster")
        return bool(old)

    def guarded(self, node: Sequence[str]) -> list[str]:
        """Wrap a node's command so that it does not start on an old client, whose tasks then move to the others."""
        test = f"{_RELEASE}; sys.exit({str(self)!r} if release < {list(self.release)} else 0)"
        return ["sh", "-c", '"$0" -c "$1" && shift && exec "$@"', "@python", test, *node]


SPAWN = NeededRelease((0, 6), 'state="spawn"')
OUTPUTS = NeededRelease((0, 6), "outputs=")
TABLES = NeededRelease((0, 5), "a job on tables")


async def _releases(connection: ClusterConnection, clients: Collection[str]) -> list[tuple[int, ...]]:
    """Return the release of each of these clients that answers."""
    calls = await CallerJob.open(connection, JobSpec(_JOB, [], ["@python", "-c", _NODE], b"null", 0))
    try:
        for client in clients:
            calls.start(StartTask(calls.next_task, "release", b"{}", keys=["release"], cores=0, labels=[client]))
        ends: list[End] = []
        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_S):
                while len(ends) < len(clients):
                    ends += await calls.ends()
    finally:
        await calls.close()
    answers = [end.values.get("release") for end in ends if end.state == "done"]
    return [tuple(json.loads(each)) for each in answers if isinstance(each, bytes)]


def _shown(release: tuple[int, ...]) -> str:
    return ".".join(map(str, release))
