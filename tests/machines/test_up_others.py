"""Tests for `tasksprint up` on real Dask and Ray clusters that run on virtual hosts."""

import importlib.util
import shutil
import sys

import pytest
from tests.machines.hosts import Host, Network
from workloads.hosts import RAY_PORT, start_ray

pytestmark = pytest.mark.timeout(600)
TIMEOUT_S = 300
GROWING_DASK = """
import logging, subprocess, sys, time
from distributed import LocalCluster
from tasksprint import Cluster

def tasksprint(*words):
    subprocess.run([sys.executable, "-m", "tasksprint", *words], check=True)

def stored(dask_scheduler):
    return repr((dask_scheduler.worker_plugins, dask_scheduler.get_events(), dask_scheduler.get_logs()))

if __name__ == "__main__":
    with LocalCluster(n_workers=1, threads_per_worker=1, dashboard_address=None, silence_logs=logging.CRITICAL) as dask:
        tasksprint("up", "dask", dask.scheduler_address, "--slots", "1")
        with Cluster() as cluster, dask.get_client() as other:
            dask.scale(2)
            while len(cluster.clients()) < 2:
                time.sleep(0.1)
            print("tsp1-" in other.run_on_scheduler(stored) + repr(other.get_worker_logs()), flush=True)
        tasksprint("up", "dask", dask.scheduler_address, "--slots", "1")
        with Cluster() as cluster:
            print(len(cluster.members()), len(cluster.clients()))
        tasksprint("down", "dask")
"""


def needs(tool: str, *, package: str = "") -> pytest.MarkDecorator:
    found = importlib.util.find_spec(package) if package else shutil.which(tool)
    return pytest.mark.skipif(found is None, reason=f"needs {tool}")


def counts_words(desk: Host, output: str) -> None:
    desk.run("tasksprint", "submit", "wordcount", __file__, "--output", output, timeout_s=TIMEOUT_S)
    assert (desk.folder / output).exists()


@needs("Dask's scheduler (distributed)", package="distributed")
def test_a_cluster_runs_next_to_dask_workers(network: Network) -> None:
    desk, *machines = (network.host(name) for name in ("desk", "a", "b", "c"))
    address, module = f"tcp://{desk.address}:8786", [sys.executable, "-m"]
    desk.spawn(*module, "distributed.cli.dask_scheduler", "--host", desk.address, "--no-dashboard")
    for host in machines:
        words = ["--host", host.address, "--nthreads", "1", "--no-nanny", "--no-dashboard"]
        host.spawn(*module, "distributed.cli.dask_worker", address, *words)
    wait = f"import distributed; distributed.Client({address!r}, timeout={TIMEOUT_S}).wait_for_workers(3)"
    desk.run(sys.executable, "-c", wait, timeout_s=TIMEOUT_S)
    check_up_and_down(desk, "dask", address)


@needs("Dask's scheduler (distributed)", package="distributed")
def test_a_later_worker_joins_without_a_stored_token_and_can_get_a_coordinator(network: Network) -> None:
    desk = network.host("desk")
    (desk.folder / "script.py").write_text(GROWING_DASK)
    assert desk.run(sys.executable, "script.py", timeout_s=TIMEOUT_S).stdout == "False\n2 2\n"


@needs("Ray", package="ray")
def test_a_cluster_runs_on_ray_nodes(network: Network) -> None:
    desk, other = (network.host(name) for name in ("desk", "a"))
    start_ray(network, desk, [other])
    desk.environment["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # Otherwise Ray looks for an external address.
    check_up_and_down(desk, "ray", f"{desk.address}:{RAY_PORT}")


def check_up_and_down(desk: Host, kind: str, address: str) -> None:
    desk.run("tasksprint", "up", kind, address, "--slots", "1", timeout_s=TIMEOUT_S)
    counts_words(desk, "words")
    desk.run("tasksprint", "down", kind, timeout_s=TIMEOUT_S)
    hosts = f"*/tasksprint/hosts/{kind}/*"
    assert list(desk.network.folder.glob(hosts))
    assert "its data is deleted\n" in desk.run("tasksprint", "down", "--forget", timeout_s=TIMEOUT_S).stderr
    assert not list(desk.network.folder.glob(hosts))
