"""A worker that imports the script for one global has the script's state in everything else."""

import json
import os
import re
import textwrap

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import python, script
from tests.mirror.refusals import refused

MODULE = """
ITEMS, COUNT, HOOKS, PLUGINS = [], 0, [], []
def hook(function):
    HOOKS.append(function)
    return function
class Plugin:
    def __init_subclass__(cls):
        PLUGINS.append(cls)
"""
SCRIPT = """
import csv, decimal, enum, logging, os, sqlite3, warnings
import lab, numpy

lab.ITEMS.append(1)
lab.COUNT += 1
@lab.hook
def hooked(): ...
class Reader(lab.Plugin): ...
class Shape:
    kinds, count = [], 0
    def __init_subclass__(cls):
        Shape.kinds.append(cls)
class Circle(Shape): ...
Shape.count += 1
class Colour(enum.Enum): RED = 1
class Store:
    link, names = sqlite3.connect(":memory:"), []
    tools = {"link": sqlite3.connect(":memory:")}
class Book(Store): ...
Store.names += [each.__name__ for each in Store.__subclasses__()]
SHELF = [each() for each in Store.__subclasses__()]
Store.spare = sqlite3.connect(":memory:")
READER, COLOUR, LINK = Reader(), Colour.RED, sqlite3.connect(":memory:")

def configure(level):
    os.environ["LEVEL"] = str(level)
    os.makedirs(folder := os.path.join(os.path.dirname(__file__), f"folder{level}"), exist_ok=True)
    os.chdir(folder)
    logging.getLogger("lab").setLevel(level)
    logging.root.addHandler(logging.NullHandler())
    warnings.simplefilter("error" if level == 20 else "ignore", UserWarning)
    decimal.getcontext().prec = level
    numpy.set_printoptions(precision=level)
    csv.field_size_limit(level)
configure(10)

def prepare():
    global HANDLERS
    HANDLERS = len(logging.root.handlers)
    lab.ITEMS.append("initializer")
    Shape.kinds.append("initializer")

def look():
    return dict(
        module=[lab.ITEMS, lab.COUNT, lab.HOOKS == [hooked], lab.PLUGINS == [Reader]],
        classes=[Shape.count, Shape.kinds == [Circle, "initializer"], Shape.__subclasses__() == [Circle], Store.names],
        subclasses=[lab.Plugin.__subclasses__() == [Reader], Store.__subclasses__() == [Book]],
        instances=[isinstance(READER, Reader), COLOUR is Colour.RED],
        process=[os.environ["LEVEL"], os.getcwd(), [each[0] for each in warnings.filters if each[2] is UserWarning]],
        logging=[logging.getLogger("lab").level, len(logging.root.handlers) - HANDLERS],
        settings=[decimal.getcontext().prec, numpy.get_printoptions()["precision"], csv.field_size_limit()],
    )
def connect():
    links = LINK, Store.link, Store.spare, Store.tools["link"]
    return [each.execute("select 1").fetchone() for each in links], look()
if __name__ == "__main__":
    configure(20)
"""
ENDING = """
if __name__ == "__main__":
    import concurrent.futures, json, multiprocessing, sys
    if sys.argv[1] == "fork":
        pool = concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork"), prepare)
    else:
        import tasksprint
        pool = tasksprint.Executor(1 if sys.argv[1] == "local" else sys.argv[1], initializer=prepare)
    with pool:
        print(json.dumps([pool.submit(globals()[name]).result() for name in sys.argv[2:]]))
"""
ORDERS = pytest.mark.parametrize("calls", ["look connect look connect", "connect look connect"], ids=["later", "first"])


def compare_with_fork(folder, text, calls, where="local", **variables):
    """Assert that the calls have the results of a process pool, and return what TaskSprint prints."""
    text = textwrap.dedent(text) + ENDING
    expected, found = (script(folder, text, each, *calls.split(), **variables) for each in ("fork", where))
    assert json.loads(found.stdout) == json.loads(expected.stdout)
    return found.stderr


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("imports"), clients=1) as cluster:
        yield cluster


@pytest.fixture(params=["local", "remote"])
def place(request):
    """The last arguments of `compare_with_fork`, for a local cluster and for a client that sees none of the files."""
    cluster = request.getfixturevalue("cluster") if request.param == "remote" else None
    return {"where": cluster.address, **cluster.variables} if cluster else {}


@ORDERS
def test_the_lines_outside_the_guard_do_not_take_effect_twice(tmp_path, calls):
    (tmp_path / "lab.py").write_text(MODULE)
    assert compare_with_fork(tmp_path, SCRIPT, calls) == ""


@ORDERS
def test_the_lines_outside_the_guard_do_not_take_effect_twice_on_another_machine(tmp_path, calls, cluster):
    (tmp_path / "lab.py").write_text(MODULE)
    text = re.sub(r"(?m)^ +(os\.|process=|logging=).*\n", "", SCRIPT)  # A remote call has its own process state.
    assert compare_with_fork(tmp_path, text, calls, cluster.address, **cluster.variables) == ""


def test_the_lines_outside_the_guard_do_not_change_a_modules_data_twice(tmp_path, place):
    module = """
        import collections, random, numpy
        LARGE, COUNTS, DICE = numpy.zeros(1 << 20), collections.Counter(), random.Random(1)
    """
    (tmp_path / "lab.py").write_text(textwrap.dedent(module))
    text = """
        import sqlite3, lab
        lab.LARGE += 1
        lab.COUNTS["a"] += 1
        LINK = sqlite3.connect(":memory:")
        LINK.execute(f"create view made as select {lab.COUNTS['a']}, {lab.DICE.randrange(1000)}")
        def prepare(): lab.COUNTS["b"] += 1
        def look(): return lab.LARGE.sum(), lab.COUNTS, lab.DICE.random()
        def connect(): return LINK.execute("select * from made").fetchone(), look()
    """
    assert compare_with_fork(tmp_path, text, "connect look connect", **place) == ""


def test_the_import_has_the_directory_and_the_variables_with_which_the_worker_started(tmp_path):
    (tmp_path / "other").mkdir()
    text = """
        import os, sqlite3
        LINK = sqlite3.connect(os.environ.get("DATABASE", "main.db"))
        def prepare():
            os.environ["DATABASE"] = "other.db"
            os.chdir("other")
        def connect(): return LINK.execute("pragma database_list").fetchone(), os.getcwd(), os.environ["DATABASE"]
    """
    assert compare_with_fork(tmp_path, text, "connect") == ""


@ORDERS
def test_an_imported_object_shares_the_globals_that_it_holds(tmp_path, calls, place):
    text = """
        import collections, csv, io, sqlite3, numpy
        class Rows(collections.deque): ...
        BUFFER, QUERIES, WEIGHTS, STATE = io.StringIO(), [], numpy.ones(2), {"rows": Rows(), "calls": 0}
        WRITER, LINK = csv.writer(BUFFER), sqlite3.connect(":memory:")
        LINK.set_trace_callback(QUERIES.append)
        def sums(weights, rows):
            while True:
                rows.append(1)
                yield weights.sum()
        SUMS, ALL = sums(WEIGHTS, STATE["rows"]), [QUERIES, WEIGHTS]
        class Counter:
            def __init__(self):
                self.count, self.steps = 0, self.run()
            def run(self):
                while True:
                    self.count += 1
                    yield
            def step(self):
                self.count += 10
                next(self.steps)
                return self.count
        COUNTER = Counter()
        def wrap():
            def inner():
                inner.calls += 1
            inner.calls = 0
            return inner
        WRAPPED = wrap()
        LINK.create_function("wrapped", 0, WRAPPED)
        def prepare():
            BUFFER.write("header;")
            WEIGHTS[0] = 5
        def look():
            STATE["calls"] += 1
            are_same = ALL[0] is QUERIES, ALL[1] is WEIGHTS
            counts = len(STATE["rows"]), STATE["calls"], COUNTER.count, WRAPPED.calls
            return BUFFER.getvalue(), QUERIES, counts, are_same
        def connect():
            WRITER.writerow([1, 2]), LINK.execute("select wrapped()")
            return next(SUMS), COUNTER.step(), look()
    """
    assert compare_with_fork(tmp_path, text, calls, **place) == ""


def test_an_imported_object_follows_changes_to_a_global_that_it_holds_but_not_a_new_value(tmp_path):
    text = """
        import tasksprint
        def sums(*lists):
            while True:
                yield [sum(each) for each in lists]
        CHANGED, REPLACED = [1], [1]
        SUMS = sums(CHANGED, REPLACED)
        def look(): return next(SUMS), CHANGED, REPLACED
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(look).result())
                CHANGED.append(2)
                REPLACED = [5]
                print(ex.submit(look).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("([1, 1], [1], [1])\n([3, 1], [1, 2], [5])\n", "")


def test_a_global_that_cannot_be_shared_with_an_imported_object_is_an_error(tmp_path):
    text = """
        import sqlite3, tasksprint
        QUERIES, LINK = [], sqlite3.connect(":memory:")
        HOLDER = (QUERIES,)
        LINK.set_trace_callback(QUERIES.append)
        def connect():
            HOLDER
            LINK.execute("select 1")
            return QUERIES
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(connect).result())
    """
    with refused("holds its own copy of QUERIES"):
        script(tmp_path, text)
    assert script(tmp_path, text.replace("HOLDER\n", "queries = QUERIES\n")).stdout == "['select 1']\n"


def test_a_connection_that_the_script_gives_to_a_module_comes_from_the_import(tmp_path, place):
    (tmp_path / "lab.py").write_text("link = None\ndef configure(new):\n    global link\n    link = new")
    text = """
        import sqlite3, lab
        LINK = sqlite3.connect(":memory:")
        lab.configure(LINK)
        def prepare(): ...
        def connect(): return LINK.execute("select 1").fetchone(), lab.link is LINK
    """
    assert compare_with_fork(tmp_path, text, "connect", **place) == ""


@ORDERS
def test_the_filters_of_the_scripts_loggers_apply_once(tmp_path, calls):
    module = """
        import logging
        def mark(record):
            record.msg = "lab " + record.msg
            return True
        logging.getLogger("lab").addFilter(mark)
    """
    (tmp_path / "lab.py").write_text(textwrap.dedent(module))
    text = """
        import logging, sqlite3, lab
        logging.basicConfig(format="%(message)s")
        def redact(record):
            record.msg = record.msg.replace("secret", "***") + "!"
            record.args = tuple(record.args)
            return "noise" not in record.msg
        LOG, LINK = logging.getLogger("lab"), sqlite3.connect(":memory:")
        LOG.addFilter(redact)
        def prepare(): ...
        def look(): LOG.warning("secret %d", len(lab.__name__)), LOG.warning("noise")
        def connect(): LINK.execute("select 1"), look()
    """
    assert compare_with_fork(tmp_path, text, calls) == "lab *** 3!\n" * len(calls.split())


def test_a_filter_that_the_initializer_adds_does_not_hide_one_of_the_scripts(tmp_path):
    text = """
        import logging
        logging.basicConfig(format="%(message)s")
        def redact(record):
            record.msg = record.msg.replace("secret", "***")
            return True
        logging.getLogger("lab").addFilter(redact)
        def prepare(): logging.getLogger("lab").addFilter(lambda record: "noise" not in record.msg)
        def look(): logging.getLogger("lab").warning("secret"), logging.getLogger("lab").warning("noise")
    """
    assert compare_with_fork(tmp_path, text, "look") == "***\n"


def test_a_filter_sees_the_context_variables_of_the_call(tmp_path):
    (tmp_path / "lab.py").write_text("import contextvars\nUSER = contextvars.ContextVar('user')")
    text = """
        import contextvars, logging, lab
        JOB = contextvars.ContextVar("job", default="-")
        logging.basicConfig(format="%(job)s %(message)s")
        def label(record):
            record.job = JOB.get(), lab.USER.get(None)
            return True
        logging.root.handlers[0].addFilter(label)
        def prepare(): ...
        def look(): logging.warning("a"), JOB.set(1), lab.USER.set({"name": "x"}), logging.warning("b")
    """
    assert compare_with_fork(tmp_path, text, "look") == "('-', None) a\n(1, {'name': 'x'}) b\n"


def test_a_handler_with_another_address_does_not_hide_the_scripts(tmp_path):
    text = """
        import atexit, logging.handlers, os, socket, sys
        def add_handler(path): logging.root.addHandler(logging.handlers.DatagramHandler(path, None))
        def prepare():
            global OTHER
            (OTHER := socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)).bind(f"other {sys.argv[1]}")
            add_handler(f"other {sys.argv[1]}")
        def look(): logging.warning("word")
        if __name__ == "__main__":
            (listener := socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)).bind(sys.argv[1])
            add_handler(sys.argv[1])
            atexit.register(lambda: print(b"word" in listener.recv(9999, socket.MSG_DONTWAIT), file=sys.stderr))
    """
    assert compare_with_fork(tmp_path, text, "look") == "True\n"


@pytest.mark.warns
@pytest.mark.parametrize("holder", ["logging.root", "logging.root.handlers[0]"])
def test_a_filter_sees_plain_arguments_and_its_failure_on_others_is_reported(tmp_path, holder):
    text = f"""
        import logging
        logging.basicConfig(format="%(message)s")
        {holder}.addFilter(lambda record: record.name != "root" or record.args[0] != 1)
        def prepare(): ...
        def look(): logging.warning("%d", 1), logging.warning("%d", 2)
        def other(): logging.warning("%s", lambda: 1), logging.warning("%s", lambda: 2)
    """
    assert compare_with_fork(tmp_path, text, "look") == "2\n"
    assert compare_with_fork(tmp_path, text, "other").count("a filter or handler has raised IndexError") == 1


def test_a_module_that_the_script_loads_first_gets_the_scripts_later_changes(tmp_path):
    (tmp_path / "lab.py").write_text(MODULE)
    text = """
        import sqlite3, lab, tasksprint
        lab.ITEMS.append(1)
        LINK = sqlite3.connect(":memory:")
        def connect():
            LINK.execute("select 1")
            import lab as module
            return module.ITEMS
        if __name__ == "__main__":
            lab.ITEMS.append(2)
            with tasksprint.Executor(1) as ex:
                print(ex.submit(connect).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("[1, 2]\n", "")


def test_a_calls_random_numbers_do_not_depend_on_whether_it_imports_the_script(tmp_path):
    text = """
        import random, sqlite3, sys, tasksprint
        from numpy.random import seed
        random.seed(1), seed(1)
        LINK = sqlite3.connect(":memory:")
        def draw(connects):
            first = random.random()
            if connects:
                LINK.execute("select 1")
            import numpy.random
            return first, random.random(), numpy.random.rand()
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(draw, sys.argv[1] == "connects").result())
    """
    connected, plain = (script(tmp_path, text, each).stdout for each in ("connects", "plain"))
    assert connected == plain and len(set(re.findall(r"0\.\d+", plain))) == 3


def test_a_class_whose_attribute_cannot_be_unpickled_works_during_and_after_the_import(tmp_path):
    text = """
        import tasksprint
        class Template:
            def __new__(cls, text): return object.__new__(cls)
            def __init__(self, text): self.text = text
        class Base:
            def title(self): return "title"
        class Page(Base):
            template = Template("{}!")
            def title(self): return self.template.text.format(super().title())
        HOME = Page()
        TITLE = HOME.title()
        def look(): return Page().title(), isinstance(HOME, Page), TITLE
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(look).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("('title!', True, 'title!')\n", "")


def test_the_import_sees_a_library_as_it_was_before_the_script_changed_it(tmp_path):
    (library := tmp_path / "site-packages").mkdir()
    (library / "tools.py").write_text("NAME, SUFFIX = 'a', 'b'")
    text = """
        import sqlite3, tasksprint, tools
        tools.NAME += "1"
        tools.SUFFIX += "2"
        LINK = sqlite3.connect(":memory:")
        LINK.execute(f"create view names as select '{tools.NAME}{tools.SUFFIX}'")
        def look(): return LINK.execute("select * from names").fetchone(), tools.NAME, tools.SUFFIX
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(look).result())
    """
    done = script(tmp_path, text, PYTHONPATH=str(library))
    assert (done.stdout, done.stderr) == ("(('a1b2',), 'a1', 'b2')\n", "")


@pytest.mark.parametrize("initializer", ["None", "connect"])
def test_the_threads_of_a_call_find_the_import_done(tmp_path, initializer):
    text = f"""
        import concurrent.futures, sqlite3, threading, time, tasksprint
        time.sleep(0.2)
        LINK = sqlite3.connect(":memory:", check_same_thread=False)
        def connect(barrier=None):
            if barrier:
                barrier.wait()
            return LINK.total_changes
        def in_threads():
            with concurrent.futures.ThreadPoolExecutor(3) as threads:
                return list(threads.map(connect, [threading.Barrier(3)] * 3))
        if __name__ == "__main__":
            with tasksprint.Executor(1, initializer={initializer}) as ex:
                print(ex.submit(in_threads).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("[0, 0, 0]\n", "")


@ORDERS
def test_the_scripts_models_work_with_a_base_class_from_a_module(tmp_path, calls, place):
    pytest.importorskip("sqlalchemy")
    (tmp_path / "lab.py").write_text("from sqlalchemy.orm import DeclarativeBase\nclass Base(DeclarativeBase): ...")
    text = """
        from sqlalchemy import Column, ForeignKey, Integer, create_engine
        from sqlalchemy.orm import Session, relationship
        from lab import Base
        class Owner(Base):
            __tablename__, id, pets = "owner", Column(Integer, primary_key=True), relationship("Pet")
        class Pet(Base):
            __tablename__, id, owner = "pet", Column(Integer, primary_key=True), Column(ForeignKey("owner.id"))
        def prepare(): ...
        def look(): return list(Base.metadata.tables)
        def connect():
            Base.metadata.create_all(engine := create_engine("sqlite://"))
            with Session(engine) as session:
                session.add(Owner(pets=[Pet(), Pet()]))
                return session.query(Owner).join(Pet).count(), Base.metadata.tables["pet"] is Pet.__table__
    """
    assert compare_with_fork(tmp_path, text, calls, **place) == ""


def test_the_script_can_change_an_object_that_its_own_imported_part_holds(tmp_path):
    text = """
        import tasksprint
        class Counter:
            def __init__(self):
                self.step, self.values = 1, self.run()
            def run(self):
                while True:
                    yield self.step
        COUNTER = Counter()
        def look(): return next(COUNTER.values)
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                for step in (1, 2, 3):
                    COUNTER.step = step
                    print(ex.submit(look).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("1\n2\n3\n", "")


SETUPS = """
import sqlite3, sys, tasksprint
LINK, is_ready, done = sqlite3.connect(":memory:"), False, []
def by_flag():
    global is_ready
    if not is_ready:
        LINK.execute("pragma user_version = 1")
        is_ready = True
    return LINK.execute("pragma user_version").fetchone()
def by_list():
    if not done:
        LINK.execute("pragma user_version = 1")
        done.append(1)
    return LINK.execute("pragma user_version").fetchone()
class Service:
    def __init__(self):
        self.link, self.is_loaded = sqlite3.connect(":memory:"), False
    def load(self):
        self.link.execute("pragma user_version = 1")
        self.is_loaded = True
    def get(self):
        if not self.is_loaded:
            self.load()
        return self.link.execute("pragma user_version").fetchone()
SERVICE = Service()
def by_attribute(): return SERVICE.get()
is_verbose = False
def configure():
    global is_verbose
    is_verbose = True
    LINK.execute("select 1")
def report():
    if is_verbose: print("This flag is a setting.")
setup = globals()[sys.argv[1]]
if sys.argv[2] == "outside": setup()
if __name__ == "__main__":
    configure()
    if sys.argv[2] == "inside": setup()
    with tasksprint.Executor(1) as ex:
        print([ex.submit(setup).result() for _ in range(2)])
"""


@pytest.mark.parametrize("setup", ["by_flag", "by_list", "by_attribute"])
def test_a_setup_that_only_the_script_has_applied_to_an_imported_object_is_an_error(tmp_path, setup):
    right = [script(tmp_path, SETUPS, setup, when) for when in ("never", "outside")]
    assert {(each.stdout, each.stderr) for each in right} == {("[(1,), (1,)]\n", "")}
    with refused("has run the one-time setup"):
        script(tmp_path, SETUPS, setup, "inside")


def test_an_update_of_chained_dictionaries_in_an_imported_object_arrives(tmp_path):
    text = """
        import collections, tasksprint
        class Template:  # Like that of jinja, it cannot be unpickled.
            def __new__(cls, text): return object.__new__(cls)
            def __init__(self, text): self.text, self.globals = text, collections.ChainMap({}, {"b": 2})
        page = Template("{a} {b}")
        if __name__ == "__main__":
            page.globals.update(a=1)
            with tasksprint.Executor(1) as ex:
                print(ex.submit(lambda: page.text.format(**page.globals)).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("1 2\n", "")


def test_an_actor_imports_the_script_when_it_starts(tmp_path):
    text = """
        import sqlite3, tasksprint
        LINK = sqlite3.connect(":memory:")
        class Reader:
            def is_imported(self): return "IS_IMPORTED" in __import__("os").environ
            def get(self): self.row = LINK.execute("select 1").fetchone(); return self.row
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                reader = ex.actor(Reader)
                print(reader.is_imported().result(), [reader.get().result() for _ in range(3)])
        else:
            __import__("os").environ["IS_IMPORTED"] = ""
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("True [(1,), (1,), (1,)]\n", "")


@pytest.mark.warns
@pytest.mark.parametrize("line", ["from lab import LINK", "LINK = sqlite3.connect(':memory:')"])
def test_an_actor_that_fills_a_global_database_in_memory_is_not_saved_without_it(tmp_path, line):
    (tmp_path / "lab.py").write_text("import sqlite3\nLINK = sqlite3.connect(':memory:')")
    text = f"""
        import sqlite3, tasksprint
        {line}
        class Writer:
            def add(self): self.size = len(LINK.execute("create table rows(a)").fetchall())
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                (writer := ex.actor(Writer)).add().result()
                print(ex.save(writer).exception())
    """
    assert "cannot be saved: it has changed the global" in script(tmp_path, text).stdout


def test_a_placeholder_that_an_actor_does_not_use_causes_no_warning(tmp_path):
    text = """
        import sqlite3, tasksprint
        LINK = sqlite3.connect(":memory:")
        class Reader:
            def get(self, is_used): return is_used and LINK
        with tasksprint.Executor(1) as ex: print(ex.actor(Reader).get(False).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("False\n", "")


def test_classes_that_python_has_generated_survive_the_import(tmp_path, place):
    text = """
        import abc, ctypes, dataclasses, enum, sqlite3, typing
        class Point(ctypes.Structure):
            _fields_, made = [("x", ctypes.c_int)], []
        Point.made.append(1)
        @dataclasses.dataclass
        class Record: size: int = 1
        class Pair(typing.NamedTuple): first: int = 2
        class Number(abc.ABC): ...
        Number.register(int)
        class Colour(enum.Enum):
            _order_, RED = "RED", 1
        LINK = sqlite3.connect(":memory:")
        def prepare(): ...
        def look(): return Point(3).x, Point.made, repr(Record()), Pair(), isinstance(1, Number), Colour(1).name
        def connect(): return LINK.total_changes, look()
    """
    assert compare_with_fork(tmp_path, text, "look connect", **place) == ""


def test_an_imported_part_of_a_librarys_object_stays_connected_to_it(tmp_path):
    (library := tmp_path / "site-packages").mkdir()
    module = """
        class Image:  # As in Pillow, the pickle has the pixels, and a pen holds the object that stores them.
            def __init__(self): self.core = bytearray(1)
            def __getstate__(self): return bytes(self.core)
            def __setstate__(self, state): self.core = bytearray(state)
        class Pen:
            def __init__(self, image): self.image, self.target = image, ink(image.core)
        def ink(core):
            while True:
                core[0] += 1
                yield
    """
    (library / "pictures.py").write_text(textwrap.dedent(module))
    text = """
        import pictures
        PEN = pictures.Pen(IMAGE := pictures.Image())
        def prepare(): ...
        def connect(): return next(PEN.target), IMAGE.core[0]
    """
    assert compare_with_fork(tmp_path, text, "connect connect", PYTHONPATH=str(library)) == ""


@pytest.mark.parametrize("holder", ["pictures.Settings()", "types.SimpleNamespace(values={})"])
def test_an_imported_object_that_holds_both_a_global_and_its_part_sees_changes_to_the_part(tmp_path, holder):
    (library := tmp_path / "site-packages").mkdir()
    module = """
        class Settings:
            def __init__(self): self.values, self.log, self.add = {}, (log := []), log.append
    """
    (library / "pictures.py").write_text(textwrap.dedent(module))
    text = f"""
        import types, pictures
        def render(settings, values):  # A jinja template holds its environment, and the environment's globals.
            while True:
                yield values.get("unit")
        SETTINGS = {holder}
        TEMPLATE = render(SETTINGS, SETTINGS.values)
        def set_unit(settings): settings.values["unit"] = "kg"
        def prepare(): ...
        def connect(): return len(SETTINGS.values), next(TEMPLATE)
        if __name__ == "__main__":
            set_unit(SETTINGS)
    """
    assert compare_with_fork(tmp_path, text, "connect connect", PYTHONPATH=str(library)) == ""


def test_an_imported_object_that_hides_what_it_holds_stays_connected_to_it(tmp_path):
    (library := tmp_path / "site-packages").mkdir()
    module = """
        import numpy
        class Image:
            def __init__(self): self.core = numpy.zeros(1)
            def __getstate__(self): return list(self.core)
            def __setstate__(self, state): self.core = numpy.array(state)
            def load(self): return self.core.flat  # Like Pillow's PixelAccess, it is opaque to the garbage collector.
    """
    (library / "pictures.py").write_text(textwrap.dedent(module))
    text = """
        import pictures
        PIXELS = (IMAGE := pictures.Image()).load()
        def prepare(): ...
        def connect():
            PIXELS[0] += 1
            return IMAGE.core[0]
    """
    assert compare_with_fork(tmp_path, text, "connect connect", PYTHONPATH=str(library)) == ""


@pytest.mark.parametrize("pool", ["POOL", "BOX.pool", "POOLS[0]", "Tool().pool"])
def test_a_global_that_is_handed_to_compiled_code_comes_from_the_import(tmp_path, pool):
    text = f"""
        import pyarrow, types, tasksprint
        print("top", flush=True)
        new = pyarrow.system_memory_pool
        POOL, BOX, POOLS = new(), types.SimpleNamespace(pool=new(), size=1), [new()]
        class Tool: pool = new()
        def make(): return pyarrow.array([1], memory_pool={pool}).to_pylist()
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print([ex.submit(make).result() for _ in range(2)])
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("top\ntop\n[[1], [1]]\n", "")


def test_the_guard_is_recognized_under_pdb(tmp_path):
    text = """
        import hashlib, os, tasksprint
        HASH = hashlib.md5()
        def name(): return HASH.name
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(name).result(), flush=True)
            os._exit(0)
    """
    (tmp_path / "script.py").write_text(textwrap.dedent(text))
    assert python(tmp_path, "-m", "pdb", "-c", "continue", "script.py").stdout == "md5\n"


def test_a_library_that_ctypes_has_loaded_comes_from_the_import(tmp_path):
    text = """
        import ctypes, tasksprint
        LIBRARY = ctypes.CDLL(None)
        def size(number): return LIBRARY.abs(number)
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(size, -2).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("2\n", "")


@pytest.mark.parametrize(
    "reset",
    [
        "shutil.rmtree('out', ignore_errors=True), os.makedirs('out')",
        "OUT.mkdir(exist_ok=True), [os.unlink(path=each) for each in OUT.iterdir()]",
    ],
)
def test_the_import_does_not_delete_what_earlier_calls_have_written(tmp_path, reset):
    text = f"""
        import hashlib, os, pathlib, shutil, tasksprint
        OUT, HASH = pathlib.Path("out"), hashlib.md5()
        {reset}
        with open("out/lines", "a") as file:
            file.write("header")
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                ex.submit((OUT / "0").touch).result()
                ex.submit(lambda: HASH.hexdigest()).result()
    """
    with refused("line 4 of script.py would delete"):
        script(tmp_path, text)
    assert sorted(each.name for each in tmp_path.rglob("*")) == ["0", "lines", "out", "script.py"]
    assert (tmp_path / "out" / "lines").read_text() == "header"


REFUSED = {
    "move": "os.path.exists('data') and os.replace(src='data', dst='old')",
    "delete": "[os.remove('data') for _ in iter(lambda: os.path.exists('data'), False)]",
    "empty": "open('data', 'w').close(), open('data', 'w').close()",
}


@pytest.mark.parametrize("reason", REFUSED)
def test_the_import_raises_instead_of_destroying_a_file_even_if_the_script_catches_that(tmp_path, reason):
    text = f"""
        import hashlib, os, pathlib, sqlite3, tasksprint
        HASH = hashlib.md5()
        try: {REFUSED[reason]}
        except: pass
        def name(): return HASH.name
        if __name__ == "__main__":
            pathlib.Path("data").write_text("kept")
            with tasksprint.Executor(1) as ex:
                print(ex.submit(name).exception(), pathlib.Path("data").read_text())
    """
    assert re.search(f"line 4 of script.py would {reason} 'data' .* kept", script(tmp_path, text).stdout)


@pytest.mark.parametrize(
    ("reset", "is_refused"),
    [
        ("LINK.executescript('drop table Results; create table results (number)')", True),
        ("LINK.execute('delete from results')", True),
        ("library.run(LINK, 'delete from results')", True),
        ("LINK.executescript('create table t (a); insert into t values (1); delete from t; drop table t')", False),
        ("LINK.executescript('drop view if exists numbers; create view numbers as select 1')", False),
        ("LINK.executescript('create virtual table if not exists t using fts5(a); replace into t values (1)')", False),
    ],
)
def test_the_import_stops_before_it_deletes_the_rows_of_earlier_calls(tmp_path, reset, is_refused):
    (library := tmp_path / "site-packages").mkdir()
    (library / "library.py").write_text("def run(link, text): link.execute(text)")
    text = f"""
        import library, sqlite3, tasksprint
        LINK = sqlite3.connect("data", isolation_level=None)
        LINK.execute("create table if not exists results (number)")
        {reset}
        def save(number, link=None):
            link = link or sqlite3.connect("data", isolation_level=None)
            link.execute("delete from results where number = ?", [number])
            link.execute("insert into results values (?)", [number])
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                error = ex.submit(save, 1).result() or ex.submit(lambda: save(2, LINK)).exception()
            print([number for number, in LINK.execute("select * from results")], error)
    """
    expected = r"\[1\] .*line 5 of script.py would .*results" if is_refused else r"\[1, 2\] None$"
    assert re.match(expected, script(tmp_path, text, PYTHONPATH=str(library)).stdout)


def test_the_import_removes_its_own_temporary_files(tmp_path):
    text = """
        import os, pathlib, shutil, tempfile, tasksprint
        with tempfile.TemporaryDirectory(dir="."), open("scratch", "w"):
            os.remove("scratch")
        os.remove(tempfile.mkstemp(dir=".")[1])
        pathlib.Path(folder := tempfile.mkdtemp(dir="."), "part").touch()
        shutil.rmtree(folder)
        FILE = tempfile.NamedTemporaryFile(dir=".")
        def write(): return FILE.write(b"abc")
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(write).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr, os.listdir(tmp_path)) == ("3\n", "", ["script.py"])


@pytest.mark.parametrize(
    "start",
    [
        'with tempfile.NamedTemporaryFile("w", dir=".", delete=False) as new: print("header", file=new)\n'
        '        os.replace(new.name, "lines")',
        'with open("lines", "a") as new: new.truncate(0), print("header", file=new)',
    ],
    ids=["replace", "append"],
)
def test_the_import_does_not_replace_a_file_that_earlier_calls_have_written(tmp_path, start):
    text = f"""
        import hashlib, os, tempfile, tasksprint
        HASH = hashlib.md5()
        {start}
        def save(number):
            with open("lines", "a") as file:
                print(HASH.name if number else "first", file=file)
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                [ex.submit(save, number).result() for number in range(2)]
    """
    assert script(tmp_path, text).stderr == ""
    assert (tmp_path / "lines").read_text() == "header\nfirst\nmd5\n"
    assert sorted(each.name for each in tmp_path.iterdir()) == ["lines", "script.py"]


@pytest.mark.parametrize("link", ["link", "box.link", "links['main']"])
def test_an_initializer_can_close_a_connection_before_it_opens_its_own(tmp_path, link):
    text = f"""
        import sqlite3, types, tasksprint
        box, links = types.SimpleNamespace(), {{}}
        {link} = sqlite3.connect("first.db")
        def reconnect(name):
            global link
            {link}.close()
            {link} = sqlite3.connect(name)
        def file(): return {link}.execute("PRAGMA database_list").fetchone()[2].rpartition("/")[2]
        if __name__ == "__main__":
            reconnect("script.db")
            with tasksprint.Executor(1, initializer=reconnect, initargs=["worker.db"]) as ex:
                print([ex.submit(file).result() for _ in range(2)], file())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("['worker.db', 'worker.db'] script.db\n", "")


@pytest.mark.warns
def test_an_initializer_that_assigns_another_field_does_not_get_a_connection_that_the_script_has_replaced(tmp_path):
    text = """
        import sqlite3, types, tasksprint
        box = types.SimpleNamespace(link=sqlite3.connect("first.db"))
        def prepare(): box.file = box.link.execute("PRAGMA database_list").fetchone()[2]
        if __name__ == "__main__":
            box.link = sqlite3.connect("second.db")
            with tasksprint.Executor(1, initializer=prepare) as ex:
                print(ex.submit(lambda: box.file).exception())
    """
    assert "box.link, a part of the global 'box' of the script, cannot be pickled" in script(tmp_path, text).stdout


def test_a_named_tuple_and_a_partial_can_hold_what_comes_from_the_import(tmp_path):
    text = """
        import collections, functools, hashlib, tasksprint
        def name_of(*, digest): return digest.name
        TOOLS = collections.namedtuple("Tools", "size digest")(1, hashlib.md5())
        NAME = functools.partial(name_of, digest=hashlib.sha1())
        def names(): return TOOLS.digest.name, NAME()
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(*ex.submit(names).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("md5 sha1\n", "")


def test_a_result_has_the_scripts_class_even_if_only_the_import_has_created_that(tmp_path):
    text = """
        import tasksprint
        class Record: ...
        RECORDS = (Record() for _ in range(3))
        def take(): return next(RECORDS)
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(type(ex.submit(take).result()) is Record)
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_what_an_initializer_sets_on_an_imported_object_stays(tmp_path):
    text = """
        import sqlite3, tasksprint
        LINK = sqlite3.connect(":memory:")
        def prepare(): LINK.row_factory = sqlite3.Row
        def look(): return dict(LINK.execute("select 1 as one").fetchone())
        if __name__ == "__main__":
            with tasksprint.Executor(1, initializer=prepare) as ex:
                print(ex.submit(look).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("{'one': 1}\n", "")


def test_a_decorated_function_whose_pickle_looks_it_up_in_a_library_comes_from_the_import(tmp_path):
    (library := tmp_path / "site-packages").mkdir()
    (library / "queues.py").write_text(
        "TASKS = {}\ndef find(name): return TASKS[name]\nclass task:  # As in Celery.\n"
        " def __init__(self, run): self.run, TASKS[run.__name__] = run, self\n"
        " def __reduce__(self): return find, (self.run.__name__,)"
    )
    text = """
        import queues, tasksprint
        @queues.task
        def double(number): return 2 * number
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex: print(ex.submit(lambda: double.run(3)).result())
    """
    done = script(tmp_path, text, PYTHONPATH=str(library))
    assert (done.stdout, done.stderr) == ("6\n", "")


def test_a_decorated_function_whose_pickle_looks_it_up_in_the_script_comes_from_the_import(tmp_path):
    pytest.importorskip("toolz")
    text = """
        import tasksprint, toolz
        @toolz.curry
        def times(a, b): return a * b
        def work(number): return times(3)(number)
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                print(ex.submit(work, 2).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("6\n", "")


def test_the_schema_of_many_models_is_pickled_once_for_a_call_and_its_globals_arrive(tmp_path):
    pytest.importorskip("sqlalchemy")
    models = "".join(f"class Model{at}(Base): __tablename__ = 't{at}'\n" for at in range(20))
    text = f"""
import sqlalchemy as sql, sqlalchemy.orm, tasksprint
class Counted:
    def __getstate__(self): print("pickled")
class Base(sql.orm.DeclarativeBase):
    metadata = sql.MetaData()
    @classmethod
    def check(cls): pass
    id = sql.Column(sql.Integer, primary_key=True, default=lambda: first)
{models}
sql.Table("other", Base.metadata, info={{"counted": Counted()}})
MODELS, first = Base.__subclasses__(), 0
def default(model): return model.__table__.c.id.default.arg(None)
def of_all(): return default(MODELS[9])
def of_two(): return max(default(Model8), default(Model9))
if __name__ == "__main__":
    Model8.check()
    with tasksprint.Executor(1) as ex:
        for first, call in enumerate([of_all, of_two, of_all], 1):
            print("result", ex.submit(call).result())
"""
    done = script(tmp_path, text)
    _, *rounds = done.stdout.split("result")
    assert ([each.split()[0] for each in rounds], done.stderr) == (["1", "2", "3"], "")
    assert rounds[1].count("pickled") == 2, "a class whose method the script calls has a fingerprint of its own"


def test_annotations_may_use_the_scripts_type_aliases(tmp_path):
    text = """
        from dataclasses import dataclass
        from tasksprint import Executor

        type Vector = list[float]
        type Tree[T] = T | list[Tree[T]]

        @dataclass
        class Point:
            place: Vector
            parts: Tree[int] = 1

        def total(numbers: Vector) -> float:
            return sum(numbers)

        if __name__ == "__main__":
            with Executor(1) as ex:
                print(ex.submit(total, [1.5]).result(), ex.submit(repr, Point([2.0])).result())
    """
    assert script(tmp_path, text).stdout == "1.5 Point(place=[2.0], parts=1)\n"
