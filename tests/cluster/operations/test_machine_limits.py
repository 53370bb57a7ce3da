"""A local cluster in real cgroups and in a Slurm job's environment. The cgroups are children of the tests' own."""

import json
import os
import subprocess
import sys

import pytest

from tasksprint import Executor
from tasksprint.limits import MIB
from tasksprint.programs.cgroup import Cgroup

OUT_OF_MEMORY = """
import os, sys, time
from pathlib import Path
sys.stdin.readline()  # Wait until this process is in the cgroup.
from tasksprint import Executor
from tasksprint.client.host.memory import memory_bytes

def bystander(folder):
    (folder / "started").touch()
    while not (folder / "finish").exists():
        time.sleep(0.05)
    return os.getppid()

def greedy():
    return [b"x" * (10 << 20) for _ in range(100)] and "survived"

folder = Path(sys.argv[1])
with Executor(2) as executor:
    client = executor.submit(os.getppid).result()
    waiting = executor.submit(bystander, folder)
    while not (folder / "started").exists():
        time.sleep(0.05)
    error = executor.submit(greedy).exception()
    (folder / "finish").touch()
    assert waiting.result() == client == executor.submit(os.getppid).result()
print(memory_bytes() >> 20, error)
"""


def run_in_cgroup(limits, *command, **environment):
    """Run a command that first reads a line, and return its output."""
    group = Cgroup(limits)
    try:
        if group.applied != list(limits):
            pytest.skip("this system does not allow creating such a cgroup")
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen(command, text=True, env={**os.environ, **environment}, **pipes) as process:
            group.add(process.pid)
            try:
                output = process.communicate("\n", timeout=200)[0]
            finally:
                process.kill()
    finally:
        group.close()
    assert process.returncode == 0
    return output


def test_a_call_that_runs_out_of_memory_ends_alone(tmp_path):
    with open("/proc/swaps") as swaps:
        if len(swaps.readlines()) > 1:
            pytest.skip("with swap space, the call does not run out of memory")
    command = (sys.executable, "-c", OUT_OF_MEMORY, tmp_path)
    output = run_in_cgroup({"memory": 400 * MIB}, *command, TASKSPRINT_NODE_NICE="0")
    assert output.startswith("400 ") and "out of memory" in output


@pytest.mark.parametrize("wrapper", [[], ["unshare", "--cgroup"]], ids=["plain", "namespace"])
def test_a_real_cpu_quota_is_seen(wrapper):
    if wrapper and subprocess.run([*wrapper, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this system does not allow creating a cgroup namespace")
    script = "from tasksprint.programs import cgroup_limits, cores\n"
    script += "print(cgroup_limits.cpu_quota(), cores.available_cores())"
    command = ("sh", "-c", 'read line; exec "$@"', "sh", *wrapper, sys.executable, "-c", script)
    assert run_in_cgroup({"cpu": 1}, *command) == "1.0 1\n"


def test_a_call_sees_only_its_own_gpu_even_if_the_executor_sets_the_variable(tmp_path):
    environment = {"CUDA_VISIBLE_DEVICES": "4,5", "PATH": str(tmp_path)}  # The path hides any real nvidia-smi.
    with Executor(1, environment=environment) as executor:
        assert executor.options(gpus=1).submit(os.getenv, "CUDA_VISIBLE_DEVICES").result() in ("4", "5")
        assert executor.submit(os.getenv, "CUDA_VISIBLE_DEVICES").result() == "4,5"


def test_detected_gpus_follow_the_bus_and_only_whole_ones_are_combined(tmp_path):
    listing = "GPU 0: A (UUID: GPU-a)\n  MIG 1g Device 0: (UUID: MIG-b)\nGPU 1: A (UUID: GPU-c)\nGPU 2: B (UUID: GPU-d)"
    (tmp_path / "nvidia-smi").write_text(f"#!/bin/sh\necho '{listing}'\n")
    (tmp_path / "nvidia-smi").chmod(0o755)
    with Executor(1, environment={"PATH": str(tmp_path), "CUDA_DEVICE_ORDER": "FASTEST_FIRST"}) as executor:
        found = executor.options(gpus=2).map(os.getenv, ["CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER"])
        assert list(found) == ["1,2", "PCI_BUS_ID"]
        assert executor.submit(os.getenv, "CUDA_DEVICE_ORDER").result() == "FASTEST_FIRST"


@pytest.mark.slow
def test_a_host_offers_what_slurm_gave_it(tmp_path):
    given = {"CUDA_VISIBLE_DEVICES": "2", "SLURM_CPUS_ON_NODE": "1", "SLURM_MEM_PER_CPU": "500"}
    (tmp_path / "nvidia-smi").write_text('#!/bin/sh\nfor n in 0 1 2 3; do echo "GPU $n: A100 (UUID: GPU-$n)"; done\n')
    (tmp_path / "nvidia-smi").chmod(0o755)
    environment = {**os.environ, **given, "TASKSPRINT_HOME": str(tmp_path / "home")}
    environment["PATH"] = f"{tmp_path}:{os.environ['PATH']}"

    def run(*words):
        command = [sys.executable, "-m", "tasksprint", *words]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=100, check=False)

    host = ["host", "--cluster", "limits", "--name", "one"]
    try:
        started = run(*host, "--listen", "127.0.0.1", "--client=--labels=slurm", "--detach")
        assert started.returncode == 0, started.stderr
        (client,) = json.loads(run("status", "--json").stdout)["cluster"]["clients"]
    finally:
        run(*host, "--stop")
    assert (client["slots"], client["memory"], client["gpus"]) == (1, 500 * MIB, 1)
    refused = run("client", "--gpus", "2")
    assert refused.returncode == 2 and "CUDA_VISIBLE_DEVICES='2' allows only 1" in refused.stderr
