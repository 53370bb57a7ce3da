"""What needs a later release is refused at submission if all clients are too old, and otherwise avoids the old ones."""

import pytest
from tests.compat.job_kinds import FILES
from tests.compat.releases import LONG_TIMEOUT, Installation, checkout
from tests.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.warns]

SPAWN = """
import sys, tasksprint
from concurrent.futures.process import BrokenProcessPool

class Counter:
    def add(self, x):
        return x + 1

def length(line):
    yield len(line), None

if __name__ == "__main__":
    try:
        ex = tasksprint.Executor(sys.argv[1], state="spawn")
    except BrokenProcessPool as error:
        print(error)
        sys.exit()
    with ex:
        print([each.result() for each in [ex.submit(abs, -x) for x in range(6)]], sum(ex.map(abs, range(99))))
        print([ex.options(cores=0).actor(Counter).add(x).result() for x in range(2)])
        print(ex.mapreduce("words.txt", map=length, split_bytes=1))
        print(ex.options(labels=["old"]).submit(abs, -1).exception())
"""
TABLES = """
import sys, tasksprint

with tasksprint.Executor(sys.argv[1]) as ex:
    print(sorted(ex.read("words.txt").flat_map(str.split).count_by()))
    try:
        print([row["cents"] for row in ex.read("sales.csv", split_bytes=10).map_tables(lambda table: table)])
    except tasksprint.MapReduceFailed as error:
        print(error)
"""
COUNTS = "[('a', 1), ('b', 2), ('c', 1)]"


@pytest.fixture
def cluster(tmp_path):
    """Return the current installation, and a function that starts a client of a release, or of today."""
    for name, text in {**FILES, "spawn.py": SPAWN, "tables.py": TABLES}.items():
        (tmp_path / name).write_text(text)
    with Installation(tmp_path) as new:
        new.start_coordinator(*LONG_TIMEOUT)  # Its release says nothing about the clients.
        address = new.environment["TASKSPRINT_COORDINATORS"]

        def start_client(version=None):
            name = "old" if version else "new"
            where = new.enter_context(Installation(tmp_path, version and checkout(version, tmp_path / "release")))
            where.start(name, "client", "--coordinators", address, "--slots", 1, "--labels", name, "--data-dir", name)
            wait_until(lambda: f'"{name}"' in new.run("status", "--json").stdout, "the client has joined")

        yield new, address, start_client


def test_spawn_needs_a_client_of_0_6(cluster):
    new, address, start_client = cluster
    needs = 'state="spawn" needs clients of release 0.6 or later'
    start_client("0.5")
    refused = new.python("spawn.py", address)
    assert refused.stdout == f"{needs}, but those of this cluster have 0.5: upgrade the cluster\n"
    assert "releases" not in new.run("jobs").stdout and "releases" in new.run("jobs", "--all").stdout
    start_client()
    done = new.python("spawn.py", address)
    *results, error = done.stdout.splitlines()
    assert results == ["[0, 1, 2, 3, 4, 5] 4851", "[1, 2]", "[(3, None), (3, None)]"]
    assert error.startswith(needs)
    assert all(line.endswith(f"is left out, and others run the calls: {needs}") for line in done.stderr.splitlines())


def test_tables_need_a_client_of_0_5_and_other_collections_do_not(cluster):
    pytest.importorskip("pyarrow")
    new, address, start_client = cluster
    needs = "a job on tables needs clients of release 0.5 or later"
    error = f"{needs}, but those of this cluster have 0.4: upgrade the cluster"
    start_client("0.4")
    assert new.python("tables.py", address).stdout.splitlines() == [COUNTS, error]
    refused = new.run("submit", "mapreduce", "sales.py", "sales.csv", "--detach", check=False)
    assert refused.returncode and (refused.stdout, refused.stderr) == ("", f"tasksprint: {error}\n")
    start_client()
    assert new.python("tables.py", address).stdout.splitlines() == [COUNTS, "[300, 450, 400]"]
    assert "before it sent 'ready'" in new.log("coordinator")  # The old client has run none of the job's tasks.


NEW_QUERIES = """
import sys, tasksprint

with tasksprint.Executor(sys.argv[1]) as ex:
    sales = ex.read("sales.csv").map_tables(lambda table: table)
    print(len(sales.write("copy", output_format="csv")[0].read_text().splitlines()))
    for rows in (sales.join(ex.read("products.csv"), on="product"), sales.aggregate(total=("cents", "sum"))):
        try:
            print(len(list(rows)))
        except tasksprint.MapReduceFailed as error:
            print(str(error).partition(",")[0])
"""


def test_a_named_join_and_a_total_need_a_client_of_0_6(cluster, tmp_path):
    pytest.importorskip("pyarrow")
    new, address, start_client = cluster
    (tmp_path / "queries.py").write_text(NEW_QUERIES)
    start_client("0.5")
    needs = [f"{what} needs clients of release 0.6 or later" for what in ("a join with on=", "aggregate without a key")]
    assert new.python("queries.py", address).stdout.splitlines() == ["4", *needs]
    start_client()
    assert new.python("queries.py", address).stdout.splitlines() == ["4", "3", "1"]
