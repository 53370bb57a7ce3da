"""Compare TaskSprint's actors and streams with Ray's on one machine.

    python3 -m venv ray && ray/bin/pip install ray psutil
    python bench/actors.py --ray ray/bin/python

The systems take turns, and each measurement has a new script and a new cluster:

- `local` is `Executor(2)`.
- `durable` is three coordinators with their journals in `--folder`, and two clients.
- `ray` has no durability. Ray detects its address by contacting an external one, so it runs in a loopback-only network
  namespace. This needs `unshare`, `ip` and root.

There are three parts:

- `speed` measures the round trip of an awaited call, the rate of calls that are submitted ahead, and the time per item
  of a stream of integers, from its first item on.
- `recovery` kills the actor's client (for Ray, its raylet) with all its processes, and measures the time until the next
  call returns. The local Executor restarts its only client, and the other systems move the actor to a second one. Ray
  runs the constructor again, so its actor loses its state.
- `memory` samples the resident memory of TaskSprint's processes during pipelined calls, and during awaited calls.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
from actor_systems import SYSTEMS, System

TIMEOUT_S = 1_800
WARM_UP_CALLS = 200
WAVE_CALLS = 10_000  # The number of pipelined calls that are submitted before their results are read.
UNSAVED_CALLS = 100  # The number of calls between the last explicit save and a kill.
STATE_BYTES = {"small": 0, "10_mb": 10_000_000}
SAMPLES = 10
ISOLATED = ["unshare", "-n", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
PARTS = {"speed": ["speed"], "recovery": ["recovery"], "memory": ["pipelined_memory", "awaited_memory"]}


class Counter:
    def __init__(self, state_bytes: int) -> None:
        self.total, self.ballast = 0, os.urandom(state_bytes)

    def add(self, amount: int) -> int:
        self.total += amount
        return self.total

    def pid(self) -> int:
        return os.getpid()


def numbers(count: int) -> Iterator[int]:
    yield from (number for number in range(count))  # Ray calls `send`, which the iterator of a range lacks.


class CheckedCounter:
    """A `Counter` actor whose results are all checked."""

    def __init__(self, system: System, state_bytes: int = 0) -> None:
        self.system, self.total = system, 0
        self.actor = system.actor(Counter, state_bytes, read_only="pid")
        self.add = system.method(self.actor, "add")
        self.awaited(WARM_UP_CALLS)

    def awaited(self, count: int) -> None:
        for _ in range(count):
            self.total += 1
            assert self.system.result(self.add(1)) == self.total

    def pipelined(self, count: int) -> None:
        for done in range(0, count, WAVE_CALLS):
            size = min(WAVE_CALLS, count - done)
            results = self.system.results([self.add(1) for _ in range(size)])
            assert results == list(range(self.total + 1, self.total + size + 1))
            self.total += size

    def processes(self) -> tuple[psutil.Process, psutil.Process]:
        """Return the actor's process, and the daemon that this script has started for its machine."""
        node = psutil.Process(self.system.result(self.system.method(self.actor, "pid")()))
        (daemon,) = (each for each in node.parents() if each.ppid() == os.getpid())
        return node, daemon


# --- The measurements, each of which runs in a process of its own ---


def speed(system: System, options: argparse.Namespace) -> dict[str, Any]:
    counter, trips = CheckedCounter(system), []
    for _ in range(options.trips):
        began = time.monotonic()
        counter.awaited(1)
        trips.append(time.monotonic() - began)
    trips.sort()
    began = time.monotonic()
    counter.pipelined(options.calls)
    calls_s = time.monotonic() - began

    items = system.stream(numbers, options.items + 1)
    assert next(items) == 0
    began = time.monotonic()
    assert list(items) == list(range(1, options.items + 1))
    return {
        "stream_item_us": round((time.monotonic() - began) / options.items * 1e6, 1),
        "pipelined_calls_per_s": round(options.calls / calls_s),
        **{f"trip_p{percent}_ms": round(trips[len(trips) * percent // 100] * 1e3, 3) for percent in (50, 99)},
    }


def recovery(system: System, options: argparse.Namespace) -> dict[str, Any]:
    measured: dict[str, Any] = {}
    for number, (name, state_bytes) in enumerate(STATE_BYTES.items()):
        if number:
            system.replace_machine()
        counter = CheckedCounter(system, state_bytes)
        system.save(counter.actor)
        counter.awaited(UNSAVED_CALLS)
        _, daemon = counter.processes()
        machine = [daemon, *daemon.children(recursive=True)]
        began = time.monotonic()
        for process in machine:
            with contextlib.suppress(psutil.NoSuchProcess):
                process.kill()
        total = system.result(counter.add(1))
        measured[f"recovery_{name}_s"] = round(time.monotonic() - began, 2)
        measured[f"lost_calls_{name}"] = counter.total + 1 - total
        del counter  # This stops the actor, so that the next kill affects only the next one.
    return measured


def memory(system: System, how: str, calls: int) -> dict[str, Any]:
    """Return each role's resident MiB at the start and after each tenth of the calls, and its growth per call.

    The growth is the slope over the second half of the calls, because caches and buffers fill up at first.
    """
    counter, script = CheckedCounter(system), psutil.Process()
    node, client = counter.processes()
    coordinators = [each for each in script.children() if "coordinator" in each.cmdline()]
    roles = {"script": [script], "coordinator": coordinators, "client": [client], "node": [node]}
    step = calls // SAMPLES
    samples: dict[str, list[int]] = {role: [] for role in roles}
    for count in (0, *[step] * SAMPLES):
        getattr(counter, how)(count)
        for role, processes in roles.items():
            samples[role].append(max(each.memory_info().rss for each in processes))
    measured = {}
    for role, sizes in samples.items():
        late = sizes[SAMPLES // 2 :]
        slope = statistics.linear_regression(range(len(late)), late).slope
        measured[f"{how}_{role}_mib"] = [round(size / 2**20, 1) for size in sizes]
        measured[f"{how}_{role}_bytes_per_call"] = round(slope / step, 1)
    return measured


MEASUREMENTS = {
    "speed": speed,
    "recovery": recovery,
    "pipelined_memory": lambda system, options: memory(system, "pipelined", options.memory_calls),
    "awaited_memory": lambda system, options: memory(system, "awaited", options.memory_trips),
}


# --- The comparison ---


def measure(system: str, measurement: str, options: argparse.Namespace) -> dict[str, Any]:
    """Run one measurement in a new process, print its figures, and return them."""
    python = [*ISOLATED, options.ray] if system == "ray" else [sys.executable]
    # By default Ray lowers its workers' priority, so other load would slow down only Ray.
    environment = {**os.environ, "RAY_worker_niceness": "0", "RAY_USAGE_STATS_ENABLED": "0"}
    with tempfile.TemporaryDirectory(prefix=".tasksprint-bench-", dir=options.folder) as folder:
        command = [*python, __file__, *sys.argv[1:], "--folder", folder, "--measure", system, measurement]
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, env=environment)
    for line in done.stdout.splitlines():
        if line.startswith("measured "):
            measured: dict[str, Any] = json.loads(line.removeprefix("measured "))
            print(json.dumps({"system": system, **measured}), flush=True)
            return measured
    raise SystemExit(f"{system} produced no measurement of {measurement}: {(done.stderr or done.stdout)[-2000:]}")


def summary(rounds: list[dict[str, dict[str, Any]]]) -> Iterator[str]:
    """Yield a line for each figure, with each system's median, and the median of its ratios to Ray in each round."""
    for name, example in next(iter(rounds[0].values())).items():
        if isinstance(example, list):
            continue
        cells = []
        for system in rounds[0]:
            cell = f"{system} {statistics.median(each[system][name] for each in rounds):g}"
            if system != "ray" and "ray" in rounds[0] and not name.startswith("lost_calls"):
                cell += f" ({statistics.median(each[system][name] / each['ray'][name] for each in rounds):.2f} x Ray)"
            cells.append(cell)
        yield f"{name}: {', '.join(cells)}"


def compare(options: argparse.Namespace) -> None:
    from tasksprint.bench.tasks import disk

    with tempfile.TemporaryDirectory(prefix=".tasksprint-bench-", dir=options.folder) as folder:
        setup = disk(Path(folder))
    if options.ray:
        version = [*ISOLATED, options.ray, "-c", "import psutil, ray; print(ray.__version__)"]
        done = subprocess.run(version, capture_output=True, text=True)
        if done.returncode:
            raise SystemExit(f"cannot run Ray in a network namespace: {done.stderr[-500:]}")
        setup["ray"] = done.stdout.strip()
    print(json.dumps(setup), flush=True)
    lines: list[str] = []
    for part in options.parts:
        systems = [*options.systems, *(["ray"] if options.ray and part != "memory" else [])]
        for measurement in PARTS[part]:
            count = 1 if part == "memory" else options.rounds
            lines += summary([{each: measure(each, measurement, options) for each in systems} for _ in range(count)])
    print("\n".join(lines))


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare actors and streams with Ray's.")
    parser.add_argument("--ray", metavar="PYTHON", help="a Python interpreter that has Ray and psutil")
    parser.add_argument("--parts", nargs="+", choices=list(PARTS), default=list(PARTS))
    parser.add_argument("--systems", nargs="+", choices=["local", "durable"], default=["local", "durable"])
    parser.add_argument("--rounds", type=int, default=3, help="repetitions of speed and recovery")
    parser.add_argument("--trips", type=int, default=2_000, help="awaited calls for speed")
    parser.add_argument("--calls", type=int, default=50_000, help="pipelined calls for speed")
    parser.add_argument("--items", type=int, default=20_000, help="items of the stream")
    parser.add_argument("--memory-calls", type=int, default=1_000_000, help="pipelined calls for memory")
    parser.add_argument("--memory-trips", type=int, default=30_000, help="awaited calls for memory")
    parser.add_argument(
        "--folder", type=Path, default=Path(), help="the directory for the journals, which should be on a real disk"
    )
    parser.add_argument("--measure", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if min(options.rounds, options.trips, options.calls, options.items) < 1:
        parser.error("--rounds, --trips, --calls and --items must be at least 1")
    if min(options.memory_calls, options.memory_trips) < SAMPLES:
        parser.error(f"--memory-calls and --memory-trips must be at least {SAMPLES}")
    if options.measure is None:
        compare(options)
        return
    name, measurement = options.measure
    with SYSTEMS[name](options.folder.resolve(), loses_machines=measurement == "recovery") as system:
        print("measured", json.dumps(MEASUREMENTS[measurement](system, options)), flush=True)


if __name__ == "__main__":
    main()
