"""A worker opens its own connection where the script's code opens one on first use."""

import textwrap

import pytest
from tests.cluster.running import script

ENDING = """
import tasksprint
print(ask())
with tasksprint.Executor(1) as ex:
    print(ex.submit(ask).exception() or ex.submit(ask).result())
"""
LAZY = {
    "global": """
        LINK = None
        def link():
            global LINK
            if LINK is None:
                LINK = sqlite3.connect(":memory:")
            return LINK
        def ask(): return link().execute("select 1").fetchone()
    """,
    "attribute": """
        class Store:
            def __init__(self): self.link, self.number = None, 0
            def open(self):
                if not self.link:
                    self.link = sqlite3.connect(":memory:")
            def close(self):
                self.link.close()
                self.link = None
            def ask(self):
                self.open()
                return self.link.execute("select ?", [self.number]).fetchone()
        STORE = Store()
        STORE.number = 1
        def ask(): return STORE.ask()
    """,
    "class attribute": """
        class Store:
            link = None
            @classmethod
            def get(cls):
                if cls.link is None:
                    cls.link = sqlite3.connect(":memory:")
                return cls.link
        def ask(): return Store.get().execute("select 1").fetchone()
    """,
}
ASK = "def ask(): return link().execute('select 1').fetchone()"
NOT_LAZY = {
    "used without the function": "link()\ndef ask(): return LINK and LINK.execute('select 1').fetchone()",
    "filled by the script": "link().execute('create table rows(n)')\ndef ask(): return link().execute('select 1')",
    "assigned by the script": "LINK = sqlite3.connect('other')\ndef ask(): return link().execute('select 1')",
    "opened with an argument": """
def link(path='default'):
    global LINK
    if LINK is None:
        LINK = sqlite3.connect(path)
    return LINK
link('other')
def ask(): return link().execute('select 1')
""",
    "opened with keywords": """
def link(**options):
    global LINK
    if LINK is None:
        LINK = sqlite3.connect(options.get('path', 'default'))
    return LINK
link(path='other')
def ask(): return link().execute('select 1').fetchone()
""",
    "assigned by a function": "def use():\n global LINK\n LINK = sqlite3.connect('other')\nuse()\n" + ASK,
    "opened by another function": "def use():\n global LINK\n if not LINK: LINK = sqlite3.connect('b')\nuse()\n" + ASK,
    "assigned through the namespace": "globals().update(LINK=sqlite3.connect('other'))\n" + ASK,
    "assigned through the module": "import sys\nme = sys.modules[__name__]\nme.LINK = sqlite3.connect('other')\n" + ASK,
    "configured by the script": "link().isolation_level = 'IMMEDIATE'\n" + ASK,
    "with a temporary table": """
def link():
    global LINK
    if LINK is None:
        LINK = sqlite3.connect('default')
    return LINK
link().execute('create temp table rows(n)')
"""
    + ASK,
    "under another name": "OTHER = link()\ndef ask(): return link() and OTHER and OTHER.execute('select 1').fetchone()",
}


@pytest.mark.parametrize("kind", LAZY)
def test_the_script_may_have_used_it_first(tmp_path, kind):
    done = script(tmp_path, "import sqlite3" + textwrap.dedent(LAZY[kind]) + ENDING)
    assert (done.stdout, done.stderr) == ("(1,)\n(1,)\n", "")


@pytest.mark.parametrize("kind", NOT_LAZY)
def test_a_call_that_would_not_open_it_gets_an_error_instead_of_none(tmp_path, kind):
    done = script(tmp_path, "import sqlite3" + textwrap.dedent(LAZY["global"]) + NOT_LAZY[kind] + ENDING)
    assert "of the script, of type Connection, cannot be pickled" in done.stdout
