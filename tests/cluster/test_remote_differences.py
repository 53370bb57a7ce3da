"""What works only on a local cluster causes a warning or a clear error on one that shares no files with the script."""

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import script

SCRIPT = """
import multiprocessing, sys, tasksprint
from lab import work
try:
    with tasksprint.Executor(sys.argv[1], initializer=id, initargs=[{argument}]) as ex:
        ex.submit(work).result()
except Exception as error:
    print(error)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("differences"), clients=1) as cluster:
        yield cluster


def run(folder, cluster, module="def work(): pass", argument="0"):
    (folder / "lab").mkdir()
    (folder / "lab" / "__init__.py").write_text(module)
    return script(folder, SCRIPT.format(argument=argument), cluster.address, **cluster.variables)


@pytest.mark.warns
@pytest.mark.parametrize("level", [0, 1])
def test_a_file_that_a_call_creates_beside_its_module_causes_a_warning(tmp_path, cluster, level):
    done = run(
        tmp_path, cluster, f"import pathlib\ndef work(): (pathlib.Path(__file__).parents[{level}] / 'a').touch()"
    )
    is_kept = any(tmp_path.rglob("a"))  # Without mount namespaces, the worker uses the script's files.
    assert (done.stdout, done.stderr.count("beside the cluster's copy of your modules")) == ("", not is_kept)


@pytest.mark.parametrize("argument", ["RLock()", "Queue()", "Array('i', 1)", "RawValue('i', 1)"])
def test_the_error_for_an_object_of_multiprocessing_says_where_it_works(tmp_path, cluster, argument):
    done = run(tmp_path, cluster, argument=f"multiprocessing.{argument}")
    assert "cannot be pickled: only a local Executor" in done.stdout


@pytest.mark.warns
@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("import absent", "has no module 'absent'"),
        ("importlib.metadata.version('lab')", "lacks a package (No package metadata was found for lab)"),
        ("raise ModuleNotFoundError('install lab[extra]')", "lacks a package (install lab[extra])"),
    ],
)
def test_the_error_of_an_import_says_what_the_worker_lacks(tmp_path, cluster, line, text):
    module = (
        f"import importlib.metadata, multiprocessing\nif multiprocessing.parent_process(): {line}\ndef work(): pass"
    )
    assert text in run(tmp_path, cluster, module).stdout
