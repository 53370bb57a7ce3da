"""The tutorial's script on a real Slurm behind a firewall, with a time limit, a killed autoscaler and a preemption.

Two copies run side by side. One starts its own cluster on the login host. The other runs on a laptop, and reaches a
cluster of `up slurm` through an SSH tunnel. The site has disabled job arrays.
"""

import json
import os
import re
import shlex
import shutil
import sys
from pathlib import Path

import pytest
from tests.documents.blocks import blocks
from tests.machines.hosts import Host, Network
from tests.machines.slurm_site import TIMEOUT_S, start_slurm
from tests.machines.ssh_server import ANY_SERVER, SSHD, create_keys, start_sshd
from tests.waiting import wait_until

pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.skipif(not all([*map(shutil.which, ("slurmctld", "nft")), SSHD]), reason="needs Slurm, nft, sshd"),
]
TUTORIAL = Path(__file__).parents[2] / "docs" / "start" / "script.md"
CALLS = 10
SLURMD_PORT = 6818
SHARED = "/mnt"  # Where the hosts see the test's directory. The laptop's user is a guest, who has a /tmp of their own.
# Each attempt of a call leaves a file that names its host, and waits until the test has injected all faults.
HOLD = """
    import os, pathlib, time, uuid
    pathlib.Path({starts!r}, f"{{os.uname().nodename}} {{uuid.uuid4()}}").touch()
    while not os.path.exists({gate!r}):
        time.sleep(0.2)
"""


def tutorial_script(version: str, hold: str = "") -> str:
    """Return the script whose `with` statement contains `version`, with `hold` at the start of each call."""
    whole, *others = (block.text for block in blocks(TUTORIAL) if block.language in ("python", "py"))
    local = next(line for line in whole.splitlines(keepends=True) if "with Executor()" in line)
    inputs = next(block.text for block in blocks(TUTORIAL) if block.language == "sh").replace("mkdir", "mkdir -p")
    script = f"import os; os.system({inputs!r})\n" + whole.replace(
        local, next(text for text in (local, *others) if version in text)
    )
    script = re.sub(r"(Executor\([^)]+)\)", r"\1, seed=1)", script).replace("Executor()", "Executor(seed=1)")
    return script.replace("import Executor", "import Cluster, Executor").replace("\n    return", f"{hold}\n    return")


def accept_only(host: Host, source: Host, port: int | None) -> None:
    """Drop the connections that `source` opens to `host`, except those to `port`."""
    exception = f"tcp dport {port} accept; " if port else ""
    rules = f"ip saddr != {source.address} accept; ct state established,related accept; {exception}drop;"
    host.run("nft", f"table ip from_{source.name} {{ chain in {{ type filter hook input priority 0; {rules} }}; }}")


class Copy:
    """One run of the script."""

    def __init__(self, host: Host, version: str, shared: Path) -> None:
        self.host, self.starts = host, shared / f"starts-{host.name}"
        self.starts.mkdir()
        hold = HOLD.format(starts=f"{SHARED}/{self.starts.name}", gate=f"{SHARED}/gate")
        (project := host.folder / "project").mkdir()  # A home directory is never sent.
        (project / "scan.py").write_text(tutorial_script(version, hold))
        self.process = host.spawn("env", f"--chdir={project}", sys.executable, "scan.py")

    def wait_for_attempts(self, count: int) -> str:
        """Wait until each call has started `count` times, and return the host of the latest start."""

        def have_started() -> bool:
            assert self.process.poll() is None, self.host.log()
            return len(os.listdir(self.starts)) >= count * CALLS

        wait_until(have_started, self.host.log, timeout_s=TIMEOUT_S)
        return max(self.starts.iterdir(), key=os.path.getmtime).name.split()[0]


def start_site(network: Network, shared: Path) -> tuple[Host, Host]:
    """Return the login host and the laptop."""
    login, laptop = start_slurm(network, cpus=32, MaxArraySize=0), network.host("laptop")
    (shared / "bin").mkdir()
    (shared / "bin" / "module").write_text(f'#!/bin/sh\necho "$@" > {shlex.quote(str(shared / "modules"))}\n')
    (shared / "bin" / "module").chmod(0o755)
    login.environment |= {"TASKSPRINT_HOME": str(shared / "state"), "PATH": f"{shared / 'bin'}:/usr/sbin:/usr/bin:/bin"}
    for host in network.hosts.values():
        host.run("mount", "--bind", str(shared), SHARED)
    create_keys(network.folder)
    start_sshd(login, network.folder)
    accept_only(login, laptop, 22)
    for name in "abc":
        accept_only(network.hosts[name], login, SLURMD_PORT)
        accept_only(network.hosts[name], laptop, None)
    return login, laptop


def log_in_through_tunnel(laptop: Host, login: Host) -> None:
    ssh = ["ssh", "-F", "none", "-i", str(login.network.folder / "user"), *ANY_SERVER.split()]
    laptop.spawn(*ssh, "-N", "-L", f"7101:{login.address}:7101", login.address)
    token = login.run("tasksprint", "token", "--role", "submitter").stdout.split()[-1]
    laptop.run("tasksprint", "login", token, "--coordinators", "127.0.0.1:7101")


def jobs(login: Host, states: str, *filters: str) -> list[str]:
    return login.run("squeue", "-h", f"-t{states}", "-o%i", *filters).stdout.split()


def test_the_tutorial_gives_its_local_results_on_slurm(network: Network, tmp_path: Path) -> None:
    login, laptop = start_site(network, tmp_path)
    up = ["tasksprint", "up", "slurm", "--max=50", "--slots=32", "--time=2:00:00", "--ports=7101-7110"]
    login.run(*up, timeout_s=TIMEOUT_S)
    log_in_through_tunnel(laptop, login)
    copies = [Copy(login, "Cluster.slurm", tmp_path), Copy(laptop, '"login"', tmp_path)]
    for copy in copies:
        copy.wait_for_attempts(1)
    assert (tmp_path / "modules").read_text() == "load python\n"

    first = jobs(login, "R")
    for job in first:
        login.run("scontrol", "update", f"JobId={job}", "EndTime=now+1")
    for folder in (tmp_path / "state" / "hosts").glob("*/login"):
        login.run("sh", "-c", f"kill -KILL {(folder / 'pid').read_text()}")
    login.run("flock", str(tmp_path / "state/hosts/slurm/login/lock"), "true")
    login.run(*up, timeout_s=TIMEOUT_S)
    hosts = [copy.wait_for_attempts(2) for copy in copies]
    wait_until(lambda: set(first) <= set(jobs(login, "TIMEOUT")), "the jobs have timed out", timeout_s=TIMEOUT_S)

    for host in hosts:
        login.run("sbatch", "--partition=urgent", f"--nodelist={host}", "--exclusive", "--wrap=true")
    for copy in copies:
        copy.wait_for_attempts(3)
    wait_until(lambda: len(jobs(login, "PREEMPTED")) >= 2, "the jobs were preempted", timeout_s=TIMEOUT_S)

    (tmp_path / "gate").touch()
    expected = laptop.run(sys.executable, "-c", tutorial_script("Executor()"), timeout_s=TIMEOUT_S).stdout
    assert len(expected.splitlines()) == CALLS
    for copy in copies:
        assert copy.process.communicate(timeout=TIMEOUT_S)[0] == expected, copy.host.log()
    assert json.loads(laptop.run("tasksprint", "status", "--json").stdout)["cluster"]["autoscaler"]["maximum"] == 50
    login.run("tasksprint", "down", "--forget", timeout_s=TIMEOUT_S)
    assert not os.listdir(tmp_path / "state" / "hosts") and not jobs(login, "PD,R", "--partition=all")
