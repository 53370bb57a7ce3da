"""Chooses the files whose slow tests `.ci/run` runs: those of the packages that differ from an earlier commit.

`python -m tests.changed COMMIT DIRECTORY` prints the choice, and writes two lists into DIRECTORY, with a file on each
line. `touched` has the test files that have changed themselves, which always run. CI may have no time for all of those
in `related`, so the most relevant come first. This module needs only the standard library.
"""

import re
import subprocess
import sys
import textwrap
import zlib
from itertools import zip_longest
from pathlib import Path, PurePosixPath

PROJECT = Path(__file__).resolve().parent.parent
SOURCE = "src/tasksprint/"
SIMULATED = "sim/scripts"  # The Executor under simulated faults.
# The directories under tests/ for each part of the source, the most relevant first. A package also has the directory
# of its own name, and a subpackage those of its package.
OF_SOURCE = {
    "api": ["cluster/operations"],
    "apps": ["apps", "cluster/apps"],
    "basics": [SIMULATED],
    "cli": ["cli", "cluster/operations"],
    "client": [SIMULATED, "client", "cluster/faults", "selftest"],
    "coordinator": [SIMULATED, "coordinator", "cluster/operations", "selftest"],
    "dask.py": ["cluster/executor"],
    "data": ["data", "cluster/apps"],
    "executor": [SIMULATED, "executor", "cluster/executor", "differential"],
    "executor/actors": [SIMULATED, "cluster/actors"],
    "joblib.py": ["cluster/executor"],
    "legacy": ["compat"],
    "limits.py": [SIMULATED, "selftest"],
    "local": ["cluster/executor"],
    "observer": ["cluster/executor"],
    "paxos": ["paxos", "selftest"],
    "pickling": [SIMULATED, "pickling", "compat"],
    "programs": [SIMULATED, "programs", "cluster/faults"],
    "sdk": [SIMULATED, "conformance"],
    "shell_map": ["cli/map", "cluster/apps"],
    "sim": [SIMULATED, "sim", "selftest"],
    "storage": ["storage", "compat"],
    "stored_names.py": ["compat"],
    "submitter": [SIMULATED],
    "transfer": [SIMULATED],
    "transport": [SIMULATED],
    "trees": ["cluster/executor"],
    "view": [SIMULATED, "view", "compat", "selftest"],
    "wire": [SIMULATED, "wire", "compat"],
    "worker": [SIMULATED, "worker", "cluster/executor"],
    "worker/actors": [SIMULATED, "cluster/actors"],
}
OF_OTHER_FILES = {
    "README.md": ["documents"],
    "bench": ["bench"],
    "docs": ["documents"],
    "examples": ["documents"],
    "nodes": ["conformance"],
    "src/_native": ["native"],
}
# These need downloads or programs that CI lacks, as does a file that imports `tests.peers`.
NIGHTLY_ONLY = ("documents/test_embeddings.py", "machines", "models", "peers", "soak")


def git(project, *arguments):
    return subprocess.run(["git", "-C", project, *arguments], capture_output=True, check=True, text=True).stdout


def changed_since(project, base):
    """Return the files that differ from those of the commit, or None if git cannot tell."""
    try:
        return git(project, "diff", "--name-only", "--no-renames", "-z", f"{base}^{{commit}}", "--").split("\0")[:-1]
    except OSError, subprocess.CalledProcessError:
        return None


def is_test(path):
    return path.match("test_*.py")


def places_for(name):
    """Return the directories under tests/ that concern a changed file, the most relevant first."""
    path = PurePosixPath(name)
    if path.is_relative_to("tests"):
        place = path.parent.relative_to("tests")
        # A file that all tests share says nothing about which to run.
        return [str(place)] if place.parts and not is_test(path) else []
    table, own = OF_OTHER_FILES, []
    if path.is_relative_to(SOURCE):
        table, path = OF_SOURCE, path.relative_to(SOURCE)
        own = [path.parts[0]]
    return [place for each in (path, *path.parents) for place in table.get(str(each), ())] + own


def touched(project, changed):
    """Return the test files among these changes, unless they have been deleted."""
    tests = (name for name in changed if name.startswith("tests/") and is_test(PurePosixPath(name)))
    return [name for name in tests if (project / name).exists()]


def choose(project, changed):
    """Return the other test files for these changes, under the directory that has brought each in.

    The changed files take turns in naming a place. Within a directory, the files that are named after a changed module
    come first. The order of the others depends on the change, so that a short budget does not always reach the same.
    """
    tests, salt = project / "tests", "".join(changed)
    sources = [name.removeprefix(SOURCE) for name in changed if name.startswith(SOURCE)]
    modules = {PurePosixPath(part).stem for name in sources for part in name.split("/")[1:]}

    def rank(path):
        is_named = any(f"_{module}_" in f"{path.stem}_" for module in modules)
        return not is_named, zlib.crc32(f"{path.name}{salt}".encode())

    def is_for_ci(path):
        is_nightly = any(path.is_relative_to(tests / each) for each in NIGHTLY_ONLY)
        return is_test(path) and not (is_nightly or re.search(r"^from tests\.peers\b", path.read_text(), re.MULTILINE))

    turns = zip_longest(*map(places_for, changed))
    places = dict.fromkeys(place for turn in turns for place in turn if place)
    chosen, seen = {}, {project / name for name in touched(project, changed)}
    # The simulated faults are cheap, and cover most of the Executor.
    for place in sorted(places, key=lambda place: place != SIMULATED):
        if files := sorted(filter(is_for_ci, set((tests / place).rglob("*.py")) - seen), key=rank):
            chosen[f"tests/{place}"] = [path.relative_to(project).as_posix() for path in files]
            seen.update(files)
    return chosen


def main(project, base, lists):
    changed, cause = changed_since(project, base), f"for the changes since {base}"
    if changed is None:
        changed = [f"{SOURCE}{path.name}" for path in sorted((project / SOURCE).iterdir())]
        cause = f"for all packages, because git cannot compare with {base}"
    chosen, own = choose(project, changed), touched(project, changed)
    Path(lists, "touched").write_text("".join(f"{name}\n" for name in own))
    Path(lists, "related").write_text("".join(f"{name}\n" for files in chosen.values() for name in files))
    if own:
        print(f"Running all tests of the files that have changed since {base}:")
        print(textwrap.indent("\n".join(own), "    "))
    if chosen:
        print(f"Running slow tests {cause}, in this order and as far as the time allows:")
        print(textwrap.indent("\n".join(chosen), "    "))
    else:
        print(f"Running no {'other ' * bool(own)}slow tests, because there are none {cause}.")


if __name__ == "__main__":
    main(PROJECT, *sys.argv[1:])
