"""A worker that imports the script for one global leaves everything else as it was."""

import json
import re

import pytest
from tests.cluster.test_executor_scripts import script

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
import concurrent.futures, csv, decimal, enum, json, logging, multiprocessing, os, sqlite3, sys, warnings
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
    if sys.argv[1] == "fork":
        pool = concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("fork"), prepare)
    else:
        import tasksprint
        pool = tasksprint.Executor(1, initializer=prepare)
    with pool:
        print(json.dumps([pool.submit(globals()[name]).result() for name in sys.argv[2:]]))
"""


@pytest.mark.parametrize("calls", [("look", "connect", "look"), ("connect", "look")], ids=["later", "first"])
def test_the_lines_outside_the_guard_do_not_take_effect_twice(tmp_path, calls):
    (tmp_path / "lab.py").write_text(MODULE)
    expected, found = (script(tmp_path, SCRIPT, where, *calls) for where in ("fork", "local"))
    assert (json.loads(found.stdout), found.stderr) == (json.loads(expected.stdout), "")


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


@pytest.mark.warns
@pytest.mark.parametrize("initializer", ["None", "connect"])
def test_threads_wait_for_one_import_and_the_user_learns_what_they_may_have_seen(tmp_path, initializer):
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
    assert (done.stdout, done.stderr.count("while other threads")) == ("[0, 0, 0]\n", initializer == "None")
