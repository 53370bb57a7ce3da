"""The data folders of every release open whole: restored from tar, in another place, and on other ports."""

from __future__ import annotations

import json
import shutil
import socket
from pathlib import Path

import pytest
from tests.compat.releases import GOLDEN, RELEASES, Installation, unpack

from tasksprint.local.cluster import free_ports
from tasksprint.transport import parse_address

pytestmark = pytest.mark.cluster


@pytest.fixture(params=RELEASES)
def version(request):
    return request.param


@pytest.fixture
def at(version, tmp_path):
    unpack((GOLDEN / version / "folders.tar.xz").read_bytes(), tmp_path)
    with Installation(tmp_path, TASKSPRINT_TEST_RELEASE="now") as installation:
        yield installation


def resumed(version: str) -> dict:
    """The answer of `job.py:Unfinished` if nothing that was stored is computed again."""
    checkpoint = None if version == "0.1" else version
    return {"value": version, "file": version, "checkpoint": checkpoint, "seen": ["write", "wait"]}


def lines(folder: Path) -> list[str]:
    return sorted(line for path in folder.glob("[!.]*") for line in path.read_text().splitlines())


def test_a_standing_cluster_goes_on(at, version):
    jobs = json.loads((at.folder / "jobs.json").read_text())
    if version == "0.1":
        at.start_coordinator()
        at.start("client", "client", "--slots", "2")
    else:  # with the member files and the login
        address = f"127.0.0.1:{free_ports(1)[0]}"
        at.start("coordinator", "coordinator", "--listen", address)
        (at.folder / "data" / "client" / "coordinators").write_text(json.dumps([address]))
        at.start("client", "client", "--slots", "2")
        assert json.loads(at.python("programs/calls.py").stdout) == [version, version]
        at.run("fetch", jobs["ended"], "--output", "ended")
        assert set(lines(at.folder / "ended")) == {version}
        assert (
            '"write"' in at.run("trace", jobs["ended"], "--output", "trace").stdout + (at.folder / "trace").read_text()
        )

    assert json.loads(at.run("submit", "--job", jobs["unfinished"]).stdout) == resumed(version)
    at.run("submit", "--job", jobs["mapreduce"], "--output", "mapreduce")
    twice = f"{version} {version}"
    assert lines(at.folder / "mapreduce") == [f"be\t{twice}", f"not\t{version}", f"or\t{version}", f"to\t{twice}"]
    assert "6 words, 4 distinct" in at.run("submit", "--job", jobs["wordcount"], "--output", "wordcount").stdout
    assert lines(at.folder / "wordcount") == ["be\t2", "not\t1", "or\t1", "to\t2"]

    printed = at.run("logs", jobs["ended"]).stdout
    assert "the scheduler was here" in printed
    assert "the node was here" in printed
    table = at.run("jobs").stdout
    assert all(job[:6] in table for job in jobs.values())
    assert "1970" not in table
    assert "differ" not in at.log("coordinator")
    assert [
        path for path in at.folder.rglob("*") if path.name.startswith("damaged-") or ".unreadable" in path.name
    ] == []


@pytest.mark.parametrize("version", ["0.1"], indirect=True)
def test_a_large_result_that_is_recomputed_with_the_same_bytes_is_deterministic(at):
    shutil.rmtree(at.folder / "run" / "client-1")
    at.environment["TASKSPRINT_TEST_RELEASE"] = "0.1"
    done = at.run("run", "programs/job.py:Unfinished", "--data-dir", "run")
    assert json.loads(done.stdout) == resumed("0.1")
    assert "goes on with job" in done.stderr
    assert "not deterministic" not in done.stderr


def test_run_resumes_its_job_although_its_port_is_taken(at, version):
    path = at.folder / "run" / "cluster.json"
    with socket.create_server(("127.0.0.1", 0)) as taken:
        path.write_text(
            json.dumps({**json.loads(path.read_text()), "coordinators": [f"127.0.0.1:{taken.getsockname()[1]}"]})
        )
        done = at.run("run", "programs/job.py:Unfinished", "--data-dir", "run")
        assert parse_address(json.loads(path.read_text())["coordinators"][0]) != taken.getsockname()
    assert "goes on with job" in done.stderr
    assert json.loads(done.stdout) == resumed(version)


@pytest.mark.parametrize("version", list(RELEASES)[1:], indirect=True)
def test_a_backup_is_restored(at, version):
    jobs = json.loads((at.folder / "jobs.json").read_text())
    (at.folder / "data" / "login.json").unlink()
    at.run("restore", "backup", "restored")
    at.start("coordinator", "coordinator", "--data-dir", "restored", "--listen", f"127.0.0.1:{free_ports(1)[0]}")
    done = {row["job"]: (row["state"], row["done"]) for row in at.json("jobs")}
    assert [done[jobs[name]] for name in ("ended", "unfinished")] == [("done", 1), ("running", 1)]
