"""The parts of `.ci/nightly`, and the record of those that have passed. This module needs only the standard library.

A part counts as passed for the exact contents of the files that git does not ignore, whether or not they are committed.
"""

import argparse
import json
import os
import shlex
import subprocess
import sys
import tempfile
import time
from fnmatch import fnmatch
from pathlib import Path

PROJECT = Path(__file__).resolve().parent.parent
RECORD = Path("build/nightly")  # It also has the output of each part.
PART_S = 20 * 60  # A part that takes longer on two idle cores should be split.
PYTEST, TASKSPRINT = ".venv-all/bin/pytest -rfEs --durations 10", ".venv-all/bin/tasksprint"
THOROUGH = f"{PYTEST} -n auto --hypothesis-profile thorough"
# A test file belongs to the first part that has a pattern for its path below tests/.
SLOW = {
    "mirror-1": ["mirror/scripts/test_[a-h]*"],
    "mirror-2": ["mirror/*"],
    "resume-1": ["cluster/executor/test_resume.py"],
    "resume-2": ["cluster/executor/test_resume*"],
    "executor-1": ["cluster/executor/test_[a-l]*"],
    "executor-2": ["cluster/executor/*"],
    "cluster": ["cluster/*"],
    "compat": ["compat/*"],
    "peers": ["peers/*", "differential/*"],
    "planted-bugs": ["selftest/test_plants.py"],
    "simulator": ["selftest/*", "sim/*"],
    "commands": ["cli/*", "documents/*", "dashboard/*", "deploy/*"],
    "packages": ["*"],
}
FAULTS = {
    "faults-daemons": ["cluster/faults/*", "cluster/operations/*"],
    "faults-machines": ["machines/*", "deploy/*"],
    "faults-scripts": ["*"],
}
SEED_PARTS, SEEDS = 3, 500  # Six times this many find a fault that shows in one seed of 500 with a chance of 99.7 %.


def divided(table, project=PROJECT):
    """Return the test files of each part of a table."""
    found = {name: [] for name in table}
    for path in sorted((project / "tests").rglob("test_*.py")):
        inner = path.relative_to(project / "tests").as_posix()
        part = next(name for name, patterns in table.items() if any(fnmatch(inner, each) for each in patterns))
        found[part].append(f"tests/{inner}")
    return found


def parts():
    """Return the shell command of each part."""
    slow = f"{THOROUGH} --tier integration --tier slow --real-clusters"
    newest = ".ci/other-python 3.15 --tier integration --tier slow"
    seeds = f"xargs -P $(nproc) -I FIRST {TASKSPRINT} sim --from-seed FIRST --seeds {SEEDS}"
    first = int(time.time()) * 2 * SEED_PARTS * SEEDS  # New seeds each time.
    return {
        "quick": THOROUGH,
        **{name: f"{slow} {shlex.join(files)}" for name, files in divided(SLOW).items()},
        # These clusters have the usual timeouts, so each test gets the machine to itself.
        **{name: f"{PYTEST} --tier faults {shlex.join(files)}" for name, files in divided(FAULTS).items()},
        "newest-python": f"{newest} tests/mirror tests/peers/test_suites.py -k 'not test_dask'",
        "free-threaded": ".ci/other-python 3.14t tests/native tests/smoke",
        **{
            f"seeds-{number + 1}": f"seq {(start := first + 2 * number * SEEDS)} {SEEDS} {start + SEEDS} | {seeds}"
            for number in range(SEED_PARTS)
        },
        "models": ".venv-all/bin/python -m tests.models",
    }


def source_of(project):
    """Return the name of git's tree for the present files. The index stays as it is."""
    with tempfile.TemporaryDirectory() as folder:
        variables = os.environ | {"GIT_INDEX_FILE": f"{folder}/index"}
        git = ["git", "-c", f"safe.directory={project}", "-C", project]
        subprocess.run([*git, "add", "--all"], env=variables, check=True)
        return subprocess.check_output([*git, "write-tree"], env=variables, text=True).strip()


def accounts_files():
    """Return what TaskSprint has stored in the account's home and in its registry of daemons, with links followed."""
    registry = Path(tempfile.gettempdir(), f"tasksprint-{os.geteuid()}")
    tops = Path.home() / ".tasksprint", registry / "homes", registry / "private"
    return {os.path.realpath(path) for top in tops for path in top.rglob("*")}


def run(project, name, command):
    """Run a part, and return its entry for the record."""
    source, before, began_s = source_of(project), accounts_files(), time.monotonic()
    line = f"({command}) 2>&1 | tee {shlex.quote(str(RECORD / name))}.log"
    has_passed = not subprocess.run(["bash", "-o", "pipefail", "-c", line], cwd=project, check=False).returncode
    if written := sorted(accounts_files() - before):
        print(f"The part {name} has written to the account's own files:", *written, sep="\n    ")
    entry = {"has_passed": has_passed and not written, "took_s": round(time.monotonic() - began_s)}
    return entry | {"source": source if source == source_of(project) else "edited meanwhile"}


def read(project, name):
    path = project / RECORD / f"{name}.json"
    return json.loads(path.read_text()) if path.exists() else None


def report(project, names):
    """Print the state of each part, and return those that have not passed at the present source."""
    source, due = source_of(project), []
    for name in names:
        state = "has not run"
        if (entry := read(project, name)) is not None:
            state = f"{'passed' if entry['has_passed'] else 'FAILED'} in {entry['took_s'] / 60:.1f} minutes"
            state += " (too long)" * (entry["took_s"] > PART_S) + ", at other source" * (entry["source"] != source)
        if entry is None or not entry["has_passed"] or entry["source"] != source:
            due.append(name)
        print(f"{name:16} {state}")
    print(f"Not passed at the present source: {' '.join(due) or 'none'}", flush=True)
    return due


def main(project, commands, arguments, install):
    parser = argparse.ArgumentParser(".ci/nightly", description="Run the parts that have not passed at this source.")
    parser.add_argument("parts", nargs="*", choices=commands, metavar="PART", help="run these parts in any case")
    parser.add_argument("--list", action="store_true", help="only say which parts have not passed")
    options = parser.parse_args(arguments)
    names = options.parts or list(commands)
    due = report(project, names)
    if options.list or not (options.parts or due):
        return int(bool(due))
    subprocess.run(install, cwd=project, check=True)
    (project / RECORD).mkdir(parents=True, exist_ok=True)
    for name in options.parts or due:
        print(f"\n=== {name}", flush=True)
        (project / RECORD / f"{name}.json").write_text(json.dumps(run(project, name, commands[name])))
    return int(bool(report(project, names)))


if __name__ == "__main__":
    sys.exit(main(PROJECT, parts(), sys.argv[1:], ["bash", "-c", "set -eu; . .ci/environment.sh; install_all"]))
