"""Logs from a release's own simulator.  As a script, this runs under that release: `logs.py FILE`."""

from __future__ import annotations

import hashlib
import lzma
import sys
from pathlib import Path

import msgspec

SEEDS = 120
LOGS = 12  # those with the most kinds of operations, reports and outcomes that the others lack
ENTRIES = 700  # a longer log is cut off


class Log(msgspec.Struct):
    seed: int
    entries: list[bytes]
    summaries: list[bytes]  # after each entry
    snapshots: dict[int, list[bytes]]  # the pieces, by the index at which they were taken
    digest: bytes  # after the last entry


def summary(world) -> bytes:
    """Hash the progress of all jobs, their last events, and which attempt is at which client."""
    jobs = [
        [job.number, job.state, job.error, job.values, job.done, job.failed, job.decided, job.last_event, job.reruns]
        for job in world.jobs.values()
    ]
    events = [[e.kind, e.task, e.client, e.error, e.values] for job in world.jobs.values() for e in job.events[-5:]]
    attempts = sorted(
        [client.id, job, task, attempt.number, attempt.kind]
        for client in world.clients.values()
        for job, tasks in client.attempts.items()
        for task, attempt in tasks.items()
    )
    return hashlib.sha256(msgspec.msgpack.encode([jobs, events, attempts])).digest()[:4]


def read(path: Path) -> list[Log]:
    return msgspec.msgpack.decode(lzma.decompress(path.read_bytes()), type=list[Log])


def simulated(seed: int) -> list[bytes]:
    """Return the log of one simulated cluster that has the limits of a real one."""
    from unittest import mock

    from tasksprint.sim import campaign, cluster
    from tasksprint.view import Machine

    entries, apply = {}, Machine.apply

    def recording(self, index, data):
        entries[index] = bytes(data)
        apply(self, index, data)

    with mock.patch.object(Machine, "apply", recording), mock.patch.object(cluster, "shrink_cluster"):
        campaign.run_seed(seed)
    return [entries[index] for index in range(1, min(len(entries), ENTRIES) + 1)]


def replayed(seed: int, entries: list[bytes]) -> tuple[Log, set[str]]:
    """Return the log with what this release makes of it, and the kinds of things that happen in it."""
    from tasksprint.view import Machine

    machine, log, kinds = Machine(), Log(seed, entries, [], {}, b""), set()
    for index, entry in enumerate(entries, 1):
        machine.apply(index, entry)
        kinds |= {str(outcome[:2] if outcome[0] == "refused" else outcome[0]) for outcome in machine.world.outcomes}
        for operation in msgspec.msgpack.decode(entry):
            kinds.add(operation[0])
            if operation[0] == "reports":
                kinds.update(report[0] for report in operation[4])
            if operation[0] == "register" and operation[6]:
                kinds.add("register with results")
        assert not getattr(machine.take(), "differing", ()), "the simulator has changed a limit or a rule"
        log.summaries.append(summary(machine.world))
        if index % (len(entries) // 4 + 1) == 0:
            parts = list(machine.snapshot())
            log.snapshots[index] = [b"".join(parts)] if isinstance(parts[0], bytes) else [part.data for part in parts]
    log.digest = machine.digest
    return log, kinds


def record(path: Path) -> None:
    found = []
    for seed in range(SEEDS):
        try:
            if entries := simulated(seed):
                found.append(replayed(seed, entries))
        except Exception as error:  # a run with planted damage, or with the rules of an imagined release
            print(f"seed {seed} is left out: {error!r}", file=sys.stderr)
    chosen, seen = [], []
    for _ in range(LOGS):
        best = max(found, key=lambda one: sum(4 ** -seen.count(kind) for kind in one[1]))
        found.remove(best)
        chosen.append(best[0])
        seen += best[1]
    path.write_bytes(lzma.compress(msgspec.msgpack.encode(chosen)))
    print(sorted(set(seen)), file=sys.stderr)


if __name__ == "__main__":
    record(Path(sys.argv[1]))
