"""With `state="spawn"`, each worker imports the script, and nothing else travels. The standard pool is the oracle."""

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import python, script

from tasksprint import Executor

SETTINGS = "RATE = 1\nTABLE = {'a': 1}\n"
OBSERVING = """
import dataclasses, decimal, enum, logging, multiprocessing, os, sys, threading, warnings
import tasksprint
from lab import settings

LIMIT, ROWS, LOCK, MARKER, IMPORTER = 1, [1], threading.Lock(), object(), os.getpid()
decimal.getcontext().rounding = decimal.ROUND_UP

class Colour(enum.Enum):
    RED = 1

@dataclasses.dataclass
class Point:
    x: int

class Refused(Exception):
    pass

def prepare(number):
    ROWS.append(number)

def observe(point):
    with LOCK:
        context, filters = decimal.getcontext(), [each[0] for each in warnings.filters if each[2] is UserWarning]
        of_process = context.prec, context.rounding, sys.getrecursionlimit(), filters, logging.root.level
        of_script = __name__, LIMIT, ROWS, "LATE" in globals(), IMPORTER == os.getpid(), sys.argv[2:]
        return of_script, of_process, settings.RATE, settings.TABLE, Point(point.x + 1), Colour.RED, prepare

def refuse():
    raise Refused("no")

if __name__ == "__main__":
    LIMIT, LATE, settings.RATE, settings.TABLE["b"], decimal.getcontext().prec = 2, 2, 2, 2, 5
    ROWS.append(2)
    sys.setrecursionlimit(2_000), warnings.simplefilter("error", UserWarning), logging.basicConfig(level="ERROR")
    if sys.argv[1] == "standard":
        pool = multiprocessing.get_context("spawn").Pool(1, prepare, [3])
    else:
        address = None if sys.argv[1] == "local" else sys.argv[1]
        pool = tasksprint.Pool(1, prepare, [3], address=address, state="spawn")
    with pool:
        *seen, point, colour, function = pool.apply(observe, [Point(1)])
        print(seen, point == Point(2), colour is Colour.RED, function is prepare)
        try:
            pool.apply(refuse)
        except Refused as error:
            print(error)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("spawn"), clients=1) as cluster:
        yield cluster


@pytest.mark.slow
@pytest.mark.parametrize("started_as", [["lab/run.py"], ["-m", "lab.run"]], ids=["file", "module"])
def test_calls_see_what_they_see_in_the_standard_pool(tmp_path, cluster, started_as):
    (tmp_path / "lab").mkdir()
    (tmp_path / "lab" / "__init__.py").touch()
    (tmp_path / "lab" / "settings.py").write_text(SETTINGS)
    (tmp_path / "lab" / "run.py").write_text(OBSERVING.replace("from lab", "from .") if started_as[1:] else OBSERVING)
    variables = {**cluster.variables, "PYTHONPATH": str(tmp_path)}
    standard, local, remote = (
        python(tmp_path, *started_as, where, "word", **variables).stdout
        for where in ("standard", "local", cluster.address)
    )
    assert standard.startswith("[('__mp_main__', 1, [1, 3], False, True, ['word'])")
    assert standard.endswith("True True True\nno\n")
    assert local == remote == standard


@pytest.mark.slow
def test_no_function_takes_its_globals_along(tmp_path, cluster):
    text = """
        import sys, tasksprint
        LIMIT = "imported"

        def limit():
            return LIMIT

        def pairs(line):
            return [(line, LIMIT)]

        class Caller:
            def call(self, function):
                return function()

        if __name__ == "__main__":
            LIMIT = "changed"
            with tasksprint.Executor(sys.argv[1], state="spawn") as ex:
                print(ex.submit(lambda: LIMIT).result(), ex.mapreduce("lines.txt", map=pairs)[0][1])
                print(*ex.read("lines.txt").map(lambda line: LIMIT), ex.actor(Caller).call(limit).result())
    """
    (tmp_path / "lines.txt").write_text("one\n")
    assert script(tmp_path, text, cluster.address, **cluster.variables).stdout.split() == ["imported"] * 4


@pytest.mark.slow
def test_a_cached_result_is_used_until_the_code_of_the_script_changes(tmp_path, cluster):
    text = """
        import sys, tasksprint
        FACTOR, NAMES = {factor}, "a" in {{"a", "b", "c"}}  # {comment}

        def scale(x):
            return x * FACTOR, sys.argv[2]

        if __name__ == "__main__":
            if {edits}:
                source = open(__file__).read()
                open(__file__, "w").write(source.replace("= 3,", "= 4,", 1))
            with tasksprint.Executor(sys.argv[1], state="spawn") as ex:
                print(*ex.options(cache="v1").submit(scale, 1).result())
    """

    def run(name, factor, comment=""):
        source = text.format(factor=factor, comment=comment, edits="sys.argv[2] == 'editing'")
        return script(tmp_path, source, cluster.address, name, **cluster.variables).stdout.strip()

    found = [run("first", 2), run("again", 2, "\n        # More lines."), run("editing", 3), run("edited", 4)]
    assert found == ["2 first", "2 first", "3 editing", "4 edited"]


@pytest.mark.slow
@pytest.mark.warns  # The script reads the exceptions, but does not raise them.
def test_errors_say_what_a_worker_lacks(tmp_path, cluster):
    text = """
        import sys, tasksprint
        DATA = open("data.txt").read()

        def late():
            return LATE

        if __name__ == "__main__":
            LATE = 1
            def guarded():
                pass
            for files, function in (["data.txt"], late), (["data.txt"], guarded), ([], late):
                with tasksprint.Executor(sys.argv[1], state="spawn", files=files) as ex:
                    error = ex.submit(function).exception()
                print(type(error).__name__, error, *getattr(error, "__notes__", ()))
                while error.__cause__:
                    error = error.__cause__
                print(error, end="\\0")
    """
    (tmp_path / "data.txt").touch()
    late, guarded, file, _ = script(tmp_path, text, cluster.address, **cluster.variables).stdout.split("\0")
    assert late.startswith("NameError") and "calls see only what an import of the script defines" in late
    assert guarded.startswith("CallFailed") and "calls see only what an import of the script defines" in guarded
    assert file.startswith("RuntimeError call 1 (late) failed") and "files=['data.txt']" in file
    assert 'script.py", line 3' in file


REFUSED = """
import tasksprint
try:
    with tasksprint.{kind}(1, state="spawn") as pool:
        print(*pool.map(abs, [-1]))
except Exception as error:
    if {is_caught}:
        raise
    print(error)
"""


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["Executor", "Pool"])
@pytest.mark.parametrize("is_caught", ["False", "__name__ != '__main__'"], ids=["no guard", "outside the guard"])
def test_an_unguarded_script_is_refused(tmp_path, kind, is_caught):
    printed = script(tmp_path, REFUSED.format(kind=kind, is_caught=is_caught)).stdout
    assert 'put the code that uses it under `if __name__ == "__main__":`' in printed


@pytest.mark.slow
def test_a_session_without_a_script_is_refused(tmp_path):
    text = REFUSED.format(kind="Executor", is_caught="__name__ != '__main__'")
    assert "a notebook or an interactive session" in python(tmp_path, "-c", text).stdout
    assert "a notebook or an interactive session" in script(tmp_path, "get_ipython = None" + text).stdout


@pytest.mark.slow
def test_the_main_file_of_a_package_needs_no_guard(tmp_path):
    (tmp_path / "tool").mkdir()
    (tmp_path / "tool" / "__main__.py").write_text(REFUSED.format(kind="Executor", is_caught="False"))
    assert python(tmp_path, "-m", "tool").stdout == "1\n"


def test_another_state_is_refused():
    with pytest.raises(ValueError, match='"mirror" or "spawn", not \'fork\''):
        Executor(state="fork")
