"""Has a release store one of everything: the data folders of a standing cluster and of `run --data-dir`."""

from __future__ import annotations

import json
import lzma
import re
import shutil
import socket
import tarfile
import time
from pathlib import Path

from tests.cluster.harness import awaited
from tests.compat.releases import PROGRAMS, Installation, kill

# The release's coordinator, with a snapshot after a short log.
SNAPSHOT_SOON = """
import sys
if "coordinator" in sys.orig_argv:
    from tasksprint import limits
    limits.SNAPSHOT_EVERY_BYTES = 8_000
"""
HAMLET = [["", [["hamlet.txt", 19, ""]]]]  # a listing with a relative name and no time: the text is a program file
WORDCOUNT = {"files": HAMLET, "split_bytes": 10, "parts": 2, "top": 10}
MAPREDUCE = {
    "job": {
        "file": "functions.py", "options": "{}", "mapper": "", "reducer": "", "format": "", "output": "text",
        "compression": "", "memory": 1 << 26, "skip": 0,
    },
    "stages": [{"reduce": True, "joins": False, "sort_outputs": False}],
    "inputs": [HAMLET], "split_bytes": 1 << 20, "parts": 1,
}  # fmt: skip
STORED = ("data", "run", "backup", "programs", "jobs.json")
SKIPPED = ("link-key.pem", "private", "cluster.log", "__pycache__")  # all are created again when they are missing


def app(package: str, args: dict) -> list[str]:
    """Return the options with which `submit` starts a shipped app."""
    programs = [
        [f"--{role}", f"@python -m tasksprint.sdk tasksprint.apps.{package}.{role} {role}"]
        for role in ("scheduler", "node")
    ]
    return [*programs[0], *programs[1], "--files", "programs", "--args", json.dumps(args)]


def write(at: Installation, version: str, release: Path) -> None:
    """Run jobs, and kill all processes while some are unfinished."""
    is_first = version == "0.1"
    waiting = at.folder / "waiting"
    shutil.copytree(PROGRAMS, at.folder / "programs", ignore=shutil.ignore_patterns("__pycache__"))
    (release / "src" / "sitecustomize.py").write_text(SNAPSHOT_SOON)
    at.environment |= {"TASKSPRINT_TEST_RELEASE": version, "TASKSPRINT_TEST_WAITING": str(waiting)}

    def submit(*words: str, waits: bool = False) -> str:
        job = at.run("submit", *words, "--detach").stdout.strip()
        if waits:
            until_waiting()
        return job

    def until_waiting() -> None:
        awaited(waiting.exists, "the last task is running")
        waiting.unlink()
        time.sleep(1)  # results and checkpoints are written a moment later

    run = at.launch("run", "run", "programs/job.py:Unfinished", "--data-dir", "run")
    until_waiting()
    kill(run)

    if is_first:
        at.start_coordinator()
        client = at.start("client", "client", "--slots", "4")
    else:
        at.start("coordinator", "coordinator", "--name", "first", "--listen", "127.0.0.1:0")
        token = at.run("token", "--role", "client").stdout.split()[-1]
        client = at.start("client", "client", "--slots", "4", "--join", token)
    jobs = {"ended": submit("programs/job.py:Ended")}
    at.run("submit", "--job", jobs["ended"])
    jobs["unfinished"] = submit("programs/job.py:Unfinished", waits=True)
    if is_first:
        sdk = "@python -m tasksprint.sdk classes.py"
        args = json.dumps({"paths": ["hamlet.txt"], "maps": 2, "parts": 1})
        words = ["--scheduler", f"{sdk} scheduler", "--node", f"{sdk} node", "--files", "programs", "--args", args]
    else:
        words = app("mapreduce", MAPREDUCE)
        at.python("programs/calls.py")
    jobs["mapreduce"] = submit(*words, waits=True)
    kill(client)
    jobs["wordcount"] = submit(*app("mapreduce" if is_first else "wordcount", WORDCOUNT))
    awaited(lambda: at.json("status", jobs["wordcount"])["job"]["started"], "the scheduler has answered")
    if not is_first:
        at.run("backup", "backup")
    assert any(at.folder.glob("data/coordinator*/snapshot-*"))
    (at.folder / "jobs.json").write_text(json.dumps(jobs))


def archive(folder: Path, path: Path) -> None:
    """Pack what was stored, with times in whole seconds as most archives have them."""

    def neutral(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if Path(entry.name).name in SKIPPED:
            return None
        return entry.replace(uid=0, gid=0, uname="", gname="", mtime=int(entry.mtime), deep=False)

    with tarfile.open(path, "w:xz") as tar:
        for name in STORED:
            if (folder / name).exists():
                tar.add(folder / name, name, filter=neutral)
    data = lzma.decompress(path.read_bytes())
    for word in (socket.gethostname(), str(Path.home()), str(PROGRAMS.parents[2])):
        assert not re.search(rb"\b%s\b" % re.escape(word.strip("/").encode()), data), f"the archive names {word}"
