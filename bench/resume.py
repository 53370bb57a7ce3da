"""Measure what `resume=` costs in a first run, and how fast a run is that finds every call, against `joblib.Memory`.

    python bench/resume.py [--items 100000] [--rounds 3] [--json]

Each item keeps a core busy for 1 ms. A tenth as many further calls each read and write a small file. Each run is a new
process, and is timed from outside. The imports of a worker are timed inside its call.
"""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from importlib.util import find_spec
from pathlib import Path

WORK = """
import time

def work(x):
    until = time.thread_time() + 0.001
    while time.thread_time() < until:
        pass
    return x * x
"""
OURS = """
from tasksprint import Executor

with Executor(resume={!r}) as executor:
    results = list(executor.map(work, range(ITEMS)))
"""
# A plain loop is joblib's fastest way to read its cache.
JOBLIB = """
from joblib import Memory

results = list(map(Memory("memory", verbose=0).cache(work), range(ITEMS)))
"""
FILES = """
from pathlib import Path

def work(x):
    Path(f"out/{x}").write_text(text := Path(f"in/{x}").read_text())
    return int(text) ** 2
"""
IMPORTS = """
import time
from tasksprint import Executor

def importing():
    began_s = time.perf_counter()
    for name in {!r}:
        __import__(name)
    return time.perf_counter() - began_s

with Executor(1, resume={!r}) as executor:
    print(executor.submit(importing).result())
"""
IMPORTED = [name for name in ("numpy", "pandas", "sklearn") if find_spec(name)]


def importing(folder: str, record: str | None) -> float:
    Path(folder, "scan.py").write_text(IMPORTS.format(IMPORTED, record))
    return float(subprocess.check_output([sys.executable, "scan.py"], cwd=folder))


def with_files(folder: str, use: str, items: int) -> float:
    shutil.rmtree(Path(folder, "out"), ignore_errors=True)
    Path(folder, "out").mkdir()
    return timed(folder, use, items, FILES)


def timed(folder: str, use: str, items: int, work: str = WORK) -> float:
    Path(folder, "scan.py").write_text(f"ITEMS = {items}{work}{use}assert results == [x * x for x in range(ITEMS)]")
    began_s = time.perf_counter()
    subprocess.run([sys.executable, "scan.py"], cwd=folder, check=True, stderr=subprocess.DEVNULL)
    return time.perf_counter() - began_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--items", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--json", action="store_true")
    chosen, rounds = parser.parse_args(), []
    with tempfile.TemporaryDirectory() as ours, tempfile.TemporaryDirectory() as theirs:
        timed(theirs, JOBLIB, chosen.items)
        Path(ours, "in").mkdir()
        for each in range(files := chosen.items // 10):
            Path(ours, f"in/{each}").write_text(str(each))
        importing(ours, None)  # It may compile the modules.
        for number in range(chosen.rounds):
            recording = OURS.format(f"record-{number}")
            uses = {"plain": OURS.format(None), "recording": recording, "found": recording}
            rounds.append({name: timed(ours, use, chosen.items) for name, use in uses.items()})
            rounds[-1]["joblib_found"] = timed(theirs, JOBLIB, chosen.items)
            rounds[-1] |= {
                "files_plain": with_files(ours, OURS.format(None), files),
                "files_recording": with_files(ours, OURS.format(f"files-{number}"), files),
                "files_found": timed(ours, OURS.format(f"files-{number}"), files, FILES),
                "imports_plain": importing(ours, None),
                "imports_recording": importing(ours, f"imports-{number}"),
            }
    found = {name: statistics.median(each[name] for each in rounds) for name in rounds[0]}
    print(json.dumps(found, indent=None if chosen.json else 2))


if __name__ == "__main__":
    main()
