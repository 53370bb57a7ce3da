"""`Cluster.dask` on dask-jobqueue with a real Grid Engine, and on a Dask cluster that outlives the script."""

import contextlib
import importlib.util
import json
import shutil
import signal
import sys
from pathlib import Path

import psutil
import pytest
from tests.machines.grid_engine import start_grid_engine
from tests.machines.hosts import Host, Network
from tests.waiting import wait_until

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.skipif(not importlib.util.find_spec("dask_jobqueue"), reason="needs dask-jobqueue"),
]
TIMEOUT_S = 400
JOBQUEUE = """
import json, os, time
import dask
from dask_jobqueue import SGECluster
from tasksprint import Cluster, Executor

def square(number):
    time.sleep(0.2)
    return number * number, os.uname().nodename

dask.config.set({"distributed.deploy.lost-worker-timeout": "1s"})
options = {"interface": "eth0", "scheduler_options": {"dashboard": False}, "job_extra_directives": ["-V"]}
with SGECluster(cores=2, processes=1, memory="2G", walltime="0:0:25", **options) as jobs:
    jobs.adapt(minimum_jobs=1, maximum_jobs=1)
    with Cluster.dask(jobs) as cluster, Executor(cluster) as ex:
        found, clients = [], set()
        while len(clients) < 2:  # Continue until the first job has reached its time limit.
            found += ex.map(square, range(len(found), len(found) + 10))
            clients |= {(each.id, each.slots) for each in cluster.clients() if each.slots}
print(json.dumps([found, list({slots for _, slots in clients})]))
"""
KILLED = """
import os, sys
from distributed import Client
from tasksprint import Cluster, Executor

os.environ.update(OF_SCRIPT="made-up", OF_BOTH="made-up")
with Cluster.dask(sys.argv[1]) as cluster, Executor(cluster, environment={"GIVEN": "made-up"}) as ex:
    with Client(sys.argv[1]) as other:
        plugins = other.run_on_scheduler(lambda dask_scheduler: dask_scheduler.worker_plugins)
    assert b"made-up" not in plugins[cluster.name]
    assert list(ex.map(os.getenv, ["OF_SCRIPT", "OF_BOTH", "GIVEN"])) == ["made-up"] * 3
    print(ex.submit(len, bytes(1 << 20)).result(), cluster.secret_file, flush=True)
    ex.submit(__import__("time").sleep, 1000).result()
"""
CLOSED = """
import logging
from distributed import LocalCluster
from tasksprint import Cluster, Executor

# Dask logs this traceback by itself if a worker is closed during its heartbeat.
logging.getLogger("distributed.worker").addFilter(lambda record: "Failed to communicate" not in record.getMessage())
# It logs this one now and then while it closes workers that have any plugin with a slow teardown.
logging.getLogger("distributed.batched").addFilter(lambda record: "Batched Comm Closed" not in record.getMessage())
with LocalCluster(n_workers=2, threads_per_worker=1, processes=False, dashboard_address=None, protocol="tcp") as dask:
    with Cluster.dask(dask) as cluster, Executor(cluster) as ex:
        ex.submit(abs, 1).result()
    print([name for worker in dask.workers.values() for name in worker.plugins if name == cluster.name])
    left_open = Cluster.dask(dask)
"""
FAILING = """
import logging, time
from distributed import LocalCluster
from tasksprint import Cluster
from tasksprint.local import owned_host

owned_host.beside_worker = lambda *arguments: 1 / 0
logging.getLogger("tasksprint").addHandler(handler := logging.Handler())
handler.emit = lambda record: print(record.getMessage(), flush=True)
with LocalCluster(n_workers=2, threads_per_worker=1, processes=False, dashboard_address=None, protocol="tcp") as dask:
    with Cluster.dask(dask) as cluster, dask.get_client() as client:
        while len(client.get_events(cluster.name)) < 2:
            time.sleep(0.1)
"""
ADDED = """
import logging, time
from distributed import LocalCluster
from tasksprint import Cluster

def wait_for_new_client(cluster, known):
    while not (new := {each.id for each in cluster.clients() if each.slots} - known):
        time.sleep(0.1)
    known |= new

def stored(dask_scheduler):
    return repr((dask_scheduler.worker_plugins, dask_scheduler.get_events(), dask_scheduler.get_logs()))

if __name__ == "__main__":
    with LocalCluster(n_workers=1, threads_per_worker=1, dashboard_address=None, silence_logs=logging.CRITICAL) as dask:
        with Cluster.dask(dask) as cluster, dask.get_client() as other:
            wait_for_new_client(cluster, known := set())
            other.restart()
            wait_for_new_client(cluster, known)
            dask.scale(2)
            wait_for_new_client(cluster, known)
            print(len(known), "tsp1-" in other.run_on_scheduler(stored) + repr(other.get_worker_logs()))
"""


def test_later_workers_get_a_client_although_dask_stores_no_token(network: Network) -> None:
    desk = network.host("desk")
    (desk.folder / "script.py").write_text(ADDED)
    assert desk.run(sys.executable, "script.py", timeout_s=TIMEOUT_S).stdout == "3 False\n"


def test_workers_that_fail_alike_cause_one_warning(network: Network) -> None:
    (line,) = network.host("desk").run(sys.executable, "-c", FAILING, timeout_s=TIMEOUT_S).stdout.splitlines()
    assert line.startswith("no client could be started") and line.endswith("division by zero")


def test_the_clients_have_stopped_before_the_dask_cluster_is_closed(network: Network) -> None:
    done = network.host("desk").run(sys.executable, "-c", CLOSED, timeout_s=TIMEOUT_S)
    assert done.stdout.strip() == "[]" and "Traceback" not in done.stderr, done.stderr


@pytest.mark.skipif(not shutil.which("/usr/sbin/sge_execd"), reason="needs Grid Engine")
def test_a_script_outlasts_the_time_limit_of_its_grid_engine_jobs(network: Network) -> None:
    login = start_grid_engine(network)
    (login.folder / "script.py").write_text(JOBQUEUE)
    found, slots = json.loads(login.run(sys.executable, "script.py", timeout_s=TIMEOUT_S).stdout)
    assert (found, slots) == ([[number * number, "compute"] for number in range(len(found))], [2])
    wait_until(lambda: not login.run("qstat").stdout, "the jobs have ended")
    assert not (login.folder / "tasksprint" / "login.json").exists()


def living(host: Host) -> int:
    """Count a host's processes. Its init process leaves orphans as zombies."""
    count = 0
    for process in host.running():
        with contextlib.suppress(psutil.NoSuchProcess):
            count += process.status() != psutil.STATUS_ZOMBIE
    return count


def test_nothing_is_left_of_a_killed_script(network: Network) -> None:
    desk, other = network.host("desk"), network.host("other")
    address, module = f"tcp://{other.address}:8786", [sys.executable, "-m"]
    other.environment["OF_BOTH"] = "machine"
    other.spawn(*module, "distributed.cli.dask_scheduler", "--host", other.address, "--no-dashboard")
    other.spawn(*module, "distributed.cli.dask_worker", address, "--nthreads", "1", "--no-nanny", "--no-dashboard")
    desk.run(sys.executable, "-c", f"import distributed; distributed.Client({address!r}, timeout={TIMEOUT_S})")
    script = desk.spawn(sys.executable, "-c", KILLED, address)
    size, _, secret = script.stdout.readline().strip().partition(" ")
    assert size == str(1 << 20), desk.log()
    min(desk.running(), key=lambda process: process.pid).send_signal(signal.SIGKILL)
    wait_until(lambda: living(other) == 2, "only Dask's scheduler and worker are left")
    wait_until(lambda: not living(desk) and not Path(secret).exists(), "the coordinator is gone")
