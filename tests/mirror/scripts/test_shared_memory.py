"""Calls that write to shared memory have the effects that they have in a process pool, or raise."""

import textwrap

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import script
from tests.mirror.refusals import refused

from tasksprint.pickling.shared_memory import REMEDY

START = """
import concurrent.futures, ctypes, mmap, multiprocessing, os, sys, numpy, tasksprint
from multiprocessing.shared_memory import SharedMemory
def pool(**options):
    if sys.argv[1] == "fork":
        return concurrent.futures.ProcessPoolExecutor(2, multiprocessing.get_context("fork"), **options)
    return tasksprint.Executor(2 if sys.argv[1] == "local" else sys.argv[1], **options)
def mapped(offset=0):
    with open("data", "r+b") as file:
        return mmap.mmap(file.fileno(), 0, offset=offset)
"""
ROUNDS = """
if __name__ == "__main__":
    with pool({options}) as ex:
        for _ in range(20):
            for each in [ex.submit({function}, place) for place in range(4)]:
                each.result()
    print([int({array}[place]) for place in range(4)])
"""
ADD = "def add(place): COUNTS[place] += 1\n"
SHOW_ERROR = "\nsys.excepthook = lambda _, error, __: print(error, error.__cause__, flush=True) or os._exit(0)\n"
COUNTED = "[20, 20, 20, 20]\n"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("memory"), clients=1) as cluster:
        yield cluster


def run(folder, text, where, *, options="", function="add", array="COUNTS", **variables):
    (folder / "data").write_bytes(bytes(1 << 17))
    text = START + textwrap.dedent(text) + ROUNDS.format(options=options, function=function, array=array)
    done = script(folder, text, where, **variables)
    return done.stdout, done.stderr


@pytest.mark.parametrize(
    "array",
    [
        "numpy.frombuffer(mapped(), 'i4')",
        "numpy.ndarray((8, 3), 'i2', mapped(1 << 16), 6)[::-2, 1]",
        "numpy.memmap('data', 'i4', 'r+', offset=12)",
        "numpy.ndarray(4, 'i8', (MEMORY := SharedMemory(create=True, size=32)).buf)",
        "multiprocessing.RawArray('i', 4)",
        "multiprocessing.Array('i', 4)",
        "numpy.frombuffer(multiprocessing.RawArray('i', 9), 'i4')[1::2]",
        "numpy.ctypeslib.as_array(multiprocessing.Array('i', 4).get_obj())",
    ],
    ids=["mmap", "view", "memmap", "SharedMemory", "RawArray", "Array", "view of a RawArray", "as_array"],
)
def test_writes_to_a_global_array_reach_the_script(tmp_path, array):
    removal = "import atexit\natexit.register(MEMORY.unlink)\n" * ("MEMORY" in array)
    text = f"COUNTS = {array}\n{removal}{ADD}"
    assert run(tmp_path, text, "local") == run(tmp_path, text, "fork") == (COUNTED, "")


@pytest.mark.parametrize("array", ["numpy.frombuffer(mmap.mmap(file.fileno(), 16), 'i4')", "numpy.asarray(whole)[:4]"])
def test_a_worker_does_not_overwrite_a_file_that_a_module_maps(tmp_path, array):
    module = f"import mmap, numpy\nfile, whole = open('data', 'r+b'), numpy.memmap('data')\nCOUNTS = {array}\n{ADD}"
    (tmp_path / "lab.py").write_text(module)
    assert run(tmp_path, "import lab", "local", function="lab.add", array="lab.COUNTS") == (COUNTED, "")


def test_an_array_that_replaces_a_modules_mapped_file_is_not_written_to_that_file(tmp_path):
    (tmp_path / "lab.py").write_text("import numpy\nCOUNTS = numpy.asarray(numpy.memmap('data'))[:4]")
    text = """
        import lab
        OLD, lab.COUNTS = lab.COUNTS, numpy.ones(4, "u1")
        def add(place): assert lab.COUNTS[place] == 1
    """
    assert run(tmp_path, text, "local", array="OLD") == ("[0, 0, 0, 0]\n", "")


@pytest.mark.parametrize("memory", ["multiprocessing.RawArray('i', 4)", "mapped()"])
def test_writes_to_an_array_in_initargs_reach_the_script(tmp_path, memory):
    text = f"WHOLE = numpy.frombuffer({memory}, 'i4')\n{ADD}def attach(view):\n    global COUNTS\n    COUNTS = view"
    names = {"options": "initializer=attach, initargs=[WHOLE[:4]]", "array": "WHOLE"}
    assert run(tmp_path, text, "local", **names) == run(tmp_path, text, "fork", **names) == (COUNTED, "")


@pytest.mark.parametrize("home", ["", "lab."], ids=["script", "module"])
@pytest.mark.parametrize("array", ["numpy.frombuffer(raw, 'i4')", "raw"])
def test_the_scripts_view_of_a_shared_array_does_not_replace_the_initializers(tmp_path, array, home):
    functions = f"import numpy\n{ADD}def attach(raw):\n    global COUNTS\n    COUNTS = {array}\n"
    (tmp_path / "lab.py").write_text(functions)
    text = f"{'import lab' if home else functions}\n{home}attach(RAW := multiprocessing.RawArray('i', 4))"
    names = {"options": f"initializer={home}attach, initargs=[RAW]", "function": f"{home}add", "array": "RAW"}
    assert run(tmp_path, text, "local", **names) == run(tmp_path, text, "fork", **names) == (COUNTED, "")


@pytest.mark.parametrize(
    "array",
    [
        "numpy.frombuffer(mmap.mmap(-1, 16), 'i4')",
        "(ctypes.c_int * 4).from_buffer(mapped())",
    ],
)
def test_only_a_write_to_a_copy_of_shared_memory_raises(tmp_path, array):
    text = f"COUNTS = {array}\nCOUNTS[1] = 5\n{ADD}def read(place): assert COUNTS[1] == 5"
    assert REMEDY in run(tmp_path, text + SHOW_ERROR, "local")[0]
    assert run(tmp_path, text, "local", function="read") == ("[0, 5, 0, 0]\n", "")


@pytest.mark.parametrize(
    ("array", "options"),
    [
        ("numpy.frombuffer(mapped(), 'i4')", ""),
        ("numpy.memmap('data', 'i4', 'r+')", ""),
        ("numpy.frombuffer(multiprocessing.RawArray('i', 9), 'i4')[1::2]", ""),
        ("multiprocessing.RawArray('i', 4)", ""),
        ("numpy.frombuffer(mapped(), 'i4')", "initializer=attach, initargs=[COUNTS]"),
    ],
)
def test_a_write_on_another_machine_raises(tmp_path, cluster, array, options):
    text = f"COUNTS = {array}\n{ADD}def attach(view):\n    global COUNTS\n    COUNTS = view{SHOW_ERROR}"
    assert REMEDY in run(tmp_path, text, cluster.address, options=options, **cluster.variables)[0]


def test_a_private_mapping_is_copied_without_a_warning(tmp_path):
    text = f"COUNTS = numpy.frombuffer(mmap.mmap(-1, 16, mmap.MAP_PRIVATE), 'i4')\n{ADD}"
    assert run(tmp_path, text, "local") == run(tmp_path, text, "fork") == ("[0, 0, 0, 0]\n", "")


def test_a_worker_that_ends_does_not_remove_the_scripts_shared_memory(tmp_path):
    text = """
        import time
        def write(name, place):
            memory = SharedMemory(name)
            memory.buf[place] = place
            memory.close()
            time.sleep(0.1)  # The resource tracker of the previous process needs time to start, and to clean up.
        def create():
            SharedMemory(create=True, size=1).unlink()
        if __name__ == "__main__":
            memory = SharedMemory(create=True, size=4)
            with tasksprint.Executor(1, max_tasks_per_child=1) as ex:
                list(ex.map(write, [memory.name] * 4, range(4)))
                ex.submit(create).result()
            print(list(memory.buf[:4]))
            memory.unlink()
    """
    done = script(tmp_path, START + textwrap.dedent(text))
    assert (done.stdout, done.stderr) == ("[0, 1, 2, 3]\n", "")


PRIMITIVES = """
context = multiprocessing.get_context(sys.argv[2])
class Tally:
    total, lock = context.RawValue("i"), context.Lock()
COUNT, GO, STATE = context.Value("i"), context.Event(), {"done": context.Queue()}
READER, WRITER = context.Pipe(False)
def work(number):
    assert GO.wait(60)
    with COUNT.get_lock():
        COUNT.value += 1
    with Tally.lock:
        Tally.total.value += number
        WRITER.send(number)
    STATE["done"].put(number)
if __name__ == "__main__":
    with pool() as ex:
        for _ in range(2):
            calls = [ex.submit(work, number) for number in range(5)]
            GO.set()
            print([each.result() for each in calls], COUNT.value, Tally.total.value)
            print(sorted(STATE["done"].get(timeout=60) for _ in calls), sorted(READER.recv() for _ in calls))
"""


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_globals_from_multiprocessing_are_shared_as_after_a_fork(tmp_path, method):
    ours, expected = (script(tmp_path, START + PRIMITIVES, where, method) for where in ("local", "fork"))
    assert (ours.stdout, ours.stderr) == (expected.stdout, "")


def test_a_global_from_multiprocessing_that_another_machine_creates_again_is_an_error(tmp_path, cluster):
    text = "COUNTS, LOCK = [0] * 4, multiprocessing.Lock()\ndef add(place):\n    with LOCK: pass"
    with refused("each worker would have its own LOCK"):
        run(tmp_path, text, cluster.address, **cluster.variables)


@pytest.mark.parametrize("holder", ["{}", "State()"])
def test_shared_memory_that_the_initializer_stores_inside_a_global_stays_shared(tmp_path, holder):
    text = f"""
        class State(dict): ...
        STATE = {holder}
        def attach(raw, lock): STATE.update(counts=numpy.frombuffer(raw, "i4"), lock=lock)
        def add(place):
            with STATE["lock"]:
                STATE["counts"][place] += 1
        attach(RAW := multiprocessing.RawArray("i", 4), LOCK := multiprocessing.Lock())
    """
    assert run(tmp_path, text, "local", options="initializer=attach, initargs=[RAW, LOCK]", array="RAW") == (
        COUNTED,
        "",
    )


PIPE = """
def send(end, text): end.send(text)
def make(): return multiprocessing.Pipe()[0]
if __name__ == "__main__":
    ours, theirs = multiprocessing.Pipe()
    with pool() as ex:
        print([ex.submit(send, theirs, text).exception() or ours.recv() for text in "ab"], ex.submit(make).exception())
"""


def test_the_end_of_a_pipe_is_not_sent_as_the_number_of_its_descriptor(tmp_path, cluster):
    local, remote = (script(tmp_path, START + PIPE, it, **cluster.variables) for it in ("local", cluster.address))
    assert local.stdout.startswith("['a', 'b'] ") and local.stdout.count("the end of a pipe") == 1
    assert remote.stdout.count("the end of a pipe") == 3
