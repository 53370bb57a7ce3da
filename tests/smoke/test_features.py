"""Each main feature, once, on a real cluster. All but the first two tests share one with three coordinators."""

import json
import operator
import os
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from tests.cli.by_hand import TASKSPRINT, done_here
from tests.cluster.actors.classes import Counter, count
from tests.cluster.mining import ADDRESS
from tests.waiting import TIMEOUT_S

import tasksprint
from tasksprint import Cluster, Executor, Pool
from tasksprint.apps.miner.block import displayed, double_sha256, target_of
from tasksprint.bench.fake_bitcoin_node import FakeBitcoinNode
from tasksprint.executor.integrations import shared_executors
from tasksprint.local.cluster import free_ports

EXAMPLES = Path(__file__).parents[2] / "examples"


def test_a_local_executor_runs_calls_and_passes_on_their_exceptions():
    with Executor(1) as ex:
        assert ex.submit(os.getpid).result() != os.getpid()
        assert list(ex.map(lambda number: number * 2, range(500))) == list(range(0, 1_000, 2))
        with pytest.raises(ZeroDivisionError):
            ex.submit(divmod, 1, 0).result()


class AcceptingNode(FakeBitcoinNode):
    """Makes a submitted block its tip."""

    tip = "1" * 64

    def answer(self, request):
        if request["method"] != "submitblock":
            return super().answer(request)
        self.tip = displayed(double_sha256(bytes.fromhex(request["params"][0])[:80]))
        return None


def test_the_miner(tmp_path):
    (tmp_path / "password").touch(0o600)
    with AcceptingNode() as node:
        words = [*TASKSPRINT, "run", "miner", "--slots", "1", "--address", ADDRESS, "--blocks", "1"]
        words += ["--rpc-url", node.url, "--rpc-user", "user", "--rpc-password-file", "password"]
        subprocess.run(words, cwd=tmp_path, timeout=TIMEOUT_S, check=True)
    assert node.tip != AcceptingNode.tip and int(node.tip, 16) <= target_of(int(node.template()["bits"], 16))


@pytest.fixture(scope="module")
def cluster():
    with Cluster.local(coordinators=3, clients=2, slots=1) as started:
        yield started


@pytest.fixture(scope="module")
def ex(cluster):
    with Executor(cluster) as executor:
        yield executor


@pytest.fixture
def environment(cluster, tmp_path):
    """The variables with which a command reaches the cluster."""
    return os.environ | {
        "TASKSPRINT_HOME": str(tmp_path / "home"),
        "TASKSPRINT_COORDINATORS": cluster.address,
        "TASKSPRINT_CLUSTER": cluster.name,
        "TASKSPRINT_SECRET_FILE": str(cluster.secret_file),
    }


@pytest.fixture
def command(environment, tmp_path):
    """Return a function that runs a command on the cluster, and returns what it prints. It must print no warning."""

    def run(*words):
        done = done_here(*map(str, words), folder=tmp_path, environment=environment)
        assert (done.returncode, "warning" in done.stderr) == (0, False), done.stderr
        return done.stdout

    return run


def test_large_values_pass_from_call_to_call(ex):
    parts = [ex.submit(bytes, 300_000) for _ in range(4)]
    assert ex.submit(lambda *each: b"".join(each), *parts).result() == bytes(1_200_000)


def test_a_call_reports_its_progress(ex):
    future = ex.submit(lambda: tasksprint.report(loss=0.5) or tasksprint.restored("no checkpoint"))
    assert (future.result(), future.reports) == ("no checkpoint", [{"loss": 0.5}])


def test_an_actor_keeps_its_state_and_a_stream_yields_its_items(ex):
    counter = ex.actor(Counter, 10)
    assert [future.result() for future in [counter.add(1), counter.add(2)]] == [11, 13]
    assert ex.save(counter).result() is None
    ex.kill(counter)
    assert list(ex.stream(count, 5)) == [0, 1, 2, 3, 4]


def test_a_pool(cluster):
    with Pool(address=cluster) as pool:
        assert pool.starmap(pow, [(2, 3), (3, 2)]) == [8, 9]


def test_a_joblib_loop(cluster):
    import joblib

    import tasksprint.joblib

    tasksprint.joblib.register()
    with joblib.parallel_config("tasksprint", address=cluster):
        assert joblib.Parallel(n_jobs=2)(joblib.delayed(abs)(-number) for number in range(5)) == [0, 1, 2, 3, 4]
    shared_executors._executors.popitem()[1].shutdown()  # It must end before its cluster does.


def test_a_dask_graph(ex):
    from dask import delayed

    assert delayed(sum)([delayed(abs)(-number) for number in range(10)]).compute(scheduler=ex) == 45


def test_a_collection_of_tables(ex, tmp_path):
    (tmp_path / "sales.csv").write_text("city,cents\nOslo,100\nLima,50\nOslo,200\n")
    tables = ex.read(tmp_path / "sales.csv").map_tables(
        lambda table: table.group_by("city").aggregate([("cents", "sum")])
    )
    assert sorted(tables.reduce_by_key(operator.add)) == [("Lima", 50), ("Oslo", 300)]


def test_a_mapreduce_job(command, tmp_path):
    (tmp_path / "words.txt").write_text("to be or not to be\n")
    command("submit", "wordcount", "words.txt", "--output", "counts")
    lines = [line for part in (tmp_path / "counts").glob("part-*") for line in part.read_text().splitlines()]
    assert sorted(lines) == ["be\t2", "not\t1", "or\t1", "to\t2"]


def test_a_scheduler_and_a_node_and_the_commands_that_show_them(command):
    printed = command("submit", EXAMPLES / "montecarlo", "tasks=4", "darts=5000", "--name", "darts")
    assert float(json.loads(printed)["pi"]) == pytest.approx(3.14, abs=0.05)
    assert "darts" in command("jobs")
    assert len(json.loads(command("status", "--json"))["cluster"]["clients"]) == 2
    assert len(json.loads(command("members", "--json"))) == 3


def test_shell_commands(cluster, environment, tmp_path):
    words = [*TASKSPRINT, "map", "--coordinators", cluster.address, "-k", "echo", "{}!", ":::", "a", "b c"]
    assert subprocess.check_output(words, cwd=tmp_path, env=environment, text=True, timeout=TIMEOUT_S) == "a!\nb c!\n"


def test_the_root_finder(command):
    printed = command("submit", "roots", "x*x - 4", "box=-5,5", "budget=300")
    assert [line.split()[0] for line in printed.splitlines()[1:3]] == ["-2", "2"]


def test_the_dashboard(environment, tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    words = [*TASKSPRINT, "dashboard", "--listen", address, "--metrics-token-file", tmp_path / "token"]
    with subprocess.Popen(
        words, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as server:
        try:
            printed = server.stdout.readline().strip()
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            bearer = {"Authorization": f"Bearer {(tmp_path / 'token').read_text().strip()}"}
            for request in (f"{printed}metrics", urllib.request.Request(f"http://{address}/metrics", headers=bearer)):
                with opener.open(request, timeout=TIMEOUT_S) as response:
                    assert b"tasksprint_clients" in response.read()
            with pytest.raises(urllib.error.HTTPError, match="403") as refused:
                opener.open(f"http://{address}/state", timeout=TIMEOUT_S)
            refused.value.close()
        finally:
            server.terminate()
