"""A module that sets itself up on first use does so in a worker too, unless that could give another result."""

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

DATABASE = """
import sqlite3
LINK = None
def link():
    global LINK
    if LINK is None:
        LINK = sqlite3.connect("db")
        LINK.execute("CREATE TABLE IF NOT EXISTS t(n)")
    return LINK
def add(n):
    link().execute("INSERT INTO t VALUES (?)", [n])
    link().commit()
def ask(n): return link().execute("SELECT count(*) + ? FROM t", [n]).fetchone()
def peek(n): return LINK and ask.__name__
"""
IN_PLACE = """
import sqlite3
LINK = None
def ask(n):
    global LINK
    if LINK is None:
        LINK = sqlite3.connect("db")
    return LINK.execute("SELECT ?", [n]).fetchone()
"""
CONFIGURED = """
import sqlite3
link, is_ready = sqlite3.connect("db"), False
def prepare():
    global is_ready
    if is_ready:
        return
    link.execute("PRAGMA case_sensitive_like = ON")
    is_ready = True
def peek(n): return link.execute("SELECT 'a' LIKE 'A'").fetchone()
def ask(n): return prepare() or peek(n)
"""
REGISTRY = """
import mimetypes
is_ready = False
def prepare():
    global is_ready
    if not is_ready:
        mimetypes.add_type("a/b", ".mine")
        is_ready = True
def peek(n): return mimetypes.guess_type("a.mine")
def ask(n): return prepare() or peek(n)
"""
PARSER = """
import argparse, threading
PARSER = None
def parser():
    global PARSER
    if PARSER is None:
        PARSER = argparse.ArgumentParser()
        PARSER.add_argument("--n", default=3)
        PARSER.thread = threading.Thread()
    return PARSER
def ask(n): return vars(parser().parse_args([]))
"""
TEXT = """
import lab, tasksprint
def work(n): return lab.ask(n)
if __name__ == "__main__":
    lab.ask(0)
    {line}
    with tasksprint.Executor(1) as ex:
        print(ex.submit({call}, 1).result() == {call}(1))
"""


def run(folder, module, line="pass", call="lab.ask"):
    (folder / "lab.py").write_text(module)
    done = script(folder, TEXT.format(line=line, call=call))
    assert (done.stdout, done.stderr) == ("True\n", "")


RIGHT = {
    "database": (DATABASE, "lab.add(1); rows = lab.link().cursor(); rows.execute('SELECT 1')", "work"),
    "messages": (
        DATABASE.replace("    if LINK is None:\n", "    if LINK is None:\n        str('Create the table')\n"),
        "import atexit, logging; atexit.register(int); logging.info('Use the database')",
    ),
    "call with an argument": (IN_PLACE,),
    "pragma": (CONFIGURED,),
    "registry": (REGISTRY,),
    "registry for a lambda": (REGISTRY, "pass", "(lambda n: lab.ask(n))"),
    "parser": (PARSER,),
    "call that does not need it": (DATABASE + "def pure(n): return n", "pass", "lab.pure"),
}
DIFFERENT = {
    "configured": (DATABASE, "link = lab.link(); link.execute('PRAGMA foreign_keys = ON')"),
    "assigned in": (DATABASE, "link = lab.link(); link.row_factory = lambda _, row: row[0]"),
    "replaced": (DATABASE + "def use(path):\n global LINK\n LINK = sqlite3.connect(path)", "lab.use('other')"),
    "rows in memory": (DATABASE.replace('"db"', '":memory:"'), "lab.add(1)"),
    "first rows": (DATABASE.replace('t(n)")', 't(n)"); LINK.executescript("INSERT INTO t VALUES (1)")'),),
    "opened with the argument": (IN_PLACE.replace('"db"', "str(n)"),),
    "changed": (PARSER, "lab.parser().add_argument('--m')"),
    "connection without its setup": (DATABASE, "pass", "lab.peek"),
    "pragma without its setup": (CONFIGURED, "pass", "lab.peek"),
    "registry without its setup": (REGISTRY, "pass", "lab.peek"),
    "file": ("LOG = None\ndef ask(n):\n global LOG\n if not LOG:\n  LOG = open('log', 'w')\n return LOG.write('a')",),
}


@pytest.mark.parametrize("name", RIGHT)
def test_a_worker_runs_the_setup_on_its_own_first_use(tmp_path, name):
    run(tmp_path, *RIGHT[name])


@pytest.mark.parametrize("name", DIFFERENT)
def test_it_is_an_error_if_the_worker_would_not_get_the_scripts_state(tmp_path, name):
    with refused("initializer"):
        run(tmp_path, *DIFFERENT[name])
