"""A worker opens a module's connection on first use, as the script has. Otherwise it needs an initializer."""

import textwrap
from contextlib import nullcontext

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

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


@pytest.mark.parametrize("kind", NOT_LAZY)
def test_a_call_that_would_not_open_it_gets_an_error_instead_of_none(tmp_path, kind):
    done = script(tmp_path, "import sqlite3" + textwrap.dedent(LAZY["global"]) + NOT_LAZY[kind] + ENDING)
    assert "of the script, of type Connection, cannot be pickled" in done.stdout


CONNECT = "sqlite3.connect(':memory:')"
OF_CLASS = textwrap.dedent(LAZY["class attribute"])
CACHED = f"""
class Store:
 @functools.cached_property
 def link(self): return {CONNECT}
store = Store()
def ask(): return store.link.execute('select 1').fetchone()
"""
FLAGGED = f"""
class Store:
 ready = False
 @classmethod
 def get(cls):
  if not cls.ready:
   cls.link = {CONNECT}
   cls.ready = True
  return cls.link
def close():
 if Store.ready: Store.link.close(); Store.ready = False
def ask(): return Store.get().execute('select 1').fetchone()
"""
BY_PID = f"""
import os
LINK = PID = None
def link():
 global LINK, PID
 if PID != os.getpid(): LINK, PID = {CONNECT}, os.getpid()
 return LINK
{ASK}
"""
SINGLETON = f"""
class Store:
 only, ready = None, False
 def __new__(cls):
  if cls.only is None: cls.only = super().__new__(cls)
  return cls.only
 def __init__(self):
  if not Store.ready:
   self.link = {CONNECT}
   Store.ready = True
def ask(): return Store().link.execute('select 1').fetchone()
"""
BY_AGE = f"""
import time
class Store:
 def __init__(self): self.link, self.opened = None, 0.0
 def open(self):
  if self.link: self.link.close()
  self.link, self.opened = {CONNECT}, time.time()
 def get(self):
  if time.time() - self.opened > 300: self.open()
  return self.link
store = Store()
def ask(): return store.get().execute('select 1').fetchone()
"""
RENEWED = f"""
import time
class Store:
 def __init__(self): self.link, self.expires = {CONNECT}, 0
 def renew(self): self.link.text_factory = bytes; self.expires = time.time() + 300
 def ask(self):
  if time.time() >= self.expires: self.renew()
  return self.link.execute("select 'a'").fetchone()
store = Store()
def ask(): return store.ask()
"""
IN_MODULES = {
    "singleton": SINGLETON,
    "by_age": BY_AGE,
    "by_own_pid": "import os"
    + BY_AGE.replace("time.time() - self.opened > 300", "self.opened != time.time()")
    .replace("time.time()", "os.getpid()")
    .replace("0.0", "None"),
    "renewed": RENEWED,
    "through_a_method": FLAGGED.replace(f"cls.link = {CONNECT}", "cls.open()").replace(
        " ready = False\n", f" ready = False\n @classmethod\n def open(cls): cls.link = {CONNECT}\n"
    ),
    **{name.replace(" ", "_"): textwrap.dedent(text) for name, text in LAZY.items()},
    "closing": f"{OF_CLASS}def close():\n if Store.link: Store.link.close(); Store.link = None",
    "thread": f"T = threading.local()\ndef link():\n if not hasattr(T, 'c'): T.c = {CONNECT}\n return T.c\n{ASK}",
    "cached": CACHED,
    "flagged": FLAGGED,
    "configured": FLAGGED.replace("cls.ready = True", "cls.link.execute('pragma foreign_keys=1'); cls.ready = True"),
    "by_pid": BY_PID,
    "by_pid_closing": f"{BY_PID}def close():\n if LINK: LINK.close()\ndef again(): close(); link()",
}


SCRIPT = """
import lab, tasksprint
{top}
if __name__ == "__main__":
    first = lab.ask()
    with tasksprint.Executor(1, initializer={initializer}) as ex:
        print(ex.submit(lab.ask).result() == first)
"""


def ask_module(folder, module, *, top="", initializer=None):
    (folder / "lab.py").write_text(f"import functools, sqlite3, threading\n{module}")
    done = script(folder, SCRIPT.format(top=top, initializer=initializer))
    assert (done.stdout, done.stderr) == ("True\n", "")


@pytest.mark.parametrize("kind", LAZY)
def test_a_connection_that_the_script_has_opened_in_a_global_is_an_error(tmp_path, kind):
    done = script(tmp_path, "import sqlite3" + textwrap.dedent(LAZY[kind]) + ENDING)
    assert "cannot be pickled" in done.stdout


NOT_RECOGNIZED = ["singleton", "by_pid", "by_pid_closing"]


@pytest.mark.parametrize("kind", IN_MODULES)
def test_a_worker_opens_a_modules_connection_on_its_own_first_use(tmp_path, kind):
    with refused("lab.", "initializer") if kind in NOT_RECOGNIZED else nullcontext():
        ask_module(tmp_path, IN_MODULES[kind])


@pytest.mark.parametrize("kind", ["global", "attribute", "class_attribute", "cached", "flagged", "by_pid", "thread"])
@pytest.mark.parametrize("remedy", [{"top": "lab.ask()"}, {"initializer": "lab.ask"}], ids=["import", "initializer"])
def test_a_worker_can_open_it_too(tmp_path, kind, remedy):
    ask_module(tmp_path, IN_MODULES[kind], **remedy)


def test_the_initializer_opens_a_connection_under_a_flag_that_the_script_has_set(tmp_path):
    (tmp_path / "lab.py").write_text(
        "import sqlite3" + FLAGGED.replace("(cls)", "(cls, path='')").replace("':memory:'", "path")
    )
    text = """
        import lab, tasksprint
        lab.Store.get("a")
        with tasksprint.Executor(1, initializer=lab.Store.get, initargs=["a"]) as ex:
            print(ex.submit(lab.ask).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("(1,)\n", "")


GUARDED = {
    "global": "LINK, READY = None, False\ndef start(path):\n global LINK, READY\n if READY: return\n {}\n READY = True",
    "own flag": "LINK = None\ndef start(path):\n global LINK\n if LINK is None: {}",
    "class": "class C: ready, link = False, None\ndef start(path):\n if not C.ready: {}; C.ready = True",
}


def initialized(folder, kind, body, answer, initializer="lab.start"):
    module = f"import sqlite3\nOPTIONS = {{'a': 1}}\n{GUARDED[kind].format(body)}\ndef ask(): return {answer}"
    (folder / "lab.py").write_text(module)
    text = f"""
        import functools, lab, tasksprint
        lab.start("a")
        with tasksprint.Executor(1, initializer={initializer}, initargs=["a"]) as ex:
            print(ex.submit(lab.ask).result())
    """
    return script(folder, text)


@pytest.mark.parametrize(
    ("kind", "link", "initializer"),
    [
        ("global", "LINK", "lab.start"),
        ("own flag", "LINK", "lambda path: lab.start(path)"),
        ("class", "C.link", "functools.partial(lab.start)"),
    ],
)
def test_the_initializer_repeats_a_setup_that_only_prepares_a_connection(tmp_path, kind, link, initializer):
    body = f"{link} = sqlite3.connect(path); {link}.execute('create temp table t as select 1')"
    done = initialized(tmp_path, kind, body, f"list({link}.execute('select * from t'))", initializer)
    assert (done.stdout, done.stderr) == ("[(1,)]\n", "")


def test_it_does_not_if_that_would_apply_a_change_twice(tmp_path):
    with refused("lab.LINK is not the same"):
        initialized(tmp_path, "global", "LINK = sqlite3.connect(path); OPTIONS['a'] *= 2", "OPTIONS['a']")
