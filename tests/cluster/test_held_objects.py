"""An object that a function or class of the script holds is the same one that other globals have."""

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import script

from tasksprint.executor.caller_code.lenders import SEARCHED_MAX

SCRIPT = """
import functools, sys, tasksprint
STATS = {{"calls": []}}
def count(): return len(STATS["calls"])
{definitions}
def run(call): return [call(each) for each in (add, count, add, count)]
with tasksprint.Executor(*sys.argv[1:] or [1]) as ex:
    print(ex.submit(run, lambda it: it()).result() if sys.argv[1:] else run(lambda it: ex.submit(it).result()))
print(run(lambda it: it()))
"""
HOLDERS = {
    "default": "def add(calls=STATS['calls']): calls.append(1)",
    "attribute": "def add(): add.calls.append(1)\nadd.calls = STATS['calls']",
    "method": """
class Job:
    @staticmethod
    def add(*, calls=STATS['calls']): calls.append(1)
def add(): Job.add()
""",
    "tuple of a nested class": """
class Job:
    class Options: logs = [], STATS['calls']
def add(): Job.Options.logs[-1].append(1)
""",
    "last item that is searched": f"""
STATS = {{it: [] for it in range({SEARCHED_MAX - 1})}} | STATS
def add(calls=STATS['calls']): calls.append(1)
""",
    "closure": """
def counted(function):
    calls = STATS['calls']
    return functools.wraps(function)(lambda: calls.append(1))
@counted
def add(): pass
""",
    "nonlocal": """
def counter(calls=0):
    def counted(function):
        @functools.wraps(function)
        def wrapper():
            nonlocal calls
            return (calls := calls + 1)
        return wrapper
    return counted
def add(): pass
add, count = map(counter(), [add, count])
""",
    "registry": """
class App(list):
    def task(self, function):
        self.append(functools.wraps(function)(lambda: self.append(1) or function()))
        return self[-1]
app = App()
@app.task
def add(): pass
@app.task
def count(): return len(app)
""",
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("held"), clients=1) as cluster:
        yield cluster


def check(folder, holder, *arguments, **variables):
    done = script(folder, SCRIPT.format(definitions=HOLDERS[holder]), *arguments, **variables)
    of_calls, of_script = done.stdout.splitlines()
    assert (of_calls, done.stderr) == (of_script, "")


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_later_call_sees_a_change_through_another_global(tmp_path, holder):
    check(tmp_path, holder)


@pytest.mark.parametrize("holder", ["closure", "registry"])
def test_so_does_a_call_on_a_machine_without_the_script(tmp_path, cluster, holder):
    check(tmp_path, holder, cluster.address, **cluster.variables)


def test_a_part_arrives_even_if_the_initializer_replaces_its_first_holder(tmp_path):
    text = """
        import multiprocessing, tasksprint
        OPTIONS = {"sizes": [1], "lock": multiprocessing.Lock()}
        CHOSEN = [OPTIONS["sizes"]]
        def start():
            global OPTIONS
            OPTIONS = {}
        with tasksprint.Executor(1, initializer=start) as ex:
            print(ex.submit(lambda: (OPTIONS, CHOSEN)).result())
    """
    assert script(tmp_path, text).stdout == "({}, [[1]])\n"


def test_a_holder_may_get_the_equal_successor_of_its_part(tmp_path):
    text = """
        import tasksprint
        model = [0]
        trainer = {"model": model}
        with tasksprint.Executor(1) as ex:
            for holder in ({}, globals(), trainer):
                holder["model"] = model if holder is trainer else [0]
                print(ex.submit(lambda: trainer["model"] is model).result())
    """
    assert script(tmp_path, text).stdout.split() == ["True", "False", "True"]


@pytest.mark.parametrize("other", ["", "def clear(cache=scaled.cache): cache.clear()"])
def test_a_change_to_a_function_resets_its_cache(tmp_path, other):
    text = f"""
        import tasksprint
        def scaled(size): return scaled.cache.setdefault(size, size * scaled.factor)
        scaled.cache = {{}}
        {other}
        with tasksprint.Executor(1) as ex:
            for scaled.factor in (2, 3):
                print(ex.submit(scaled, 1).result())
    """
    assert script(tmp_path, text).stdout.split() == ["2", "3"]
