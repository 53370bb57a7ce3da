"""A one-time setup that the script has run has its effects in a worker exactly once, wherever its flag is."""

import pytest
from tests.cluster.running import script

# Each form has the module's lines, in which EFFECT is the work of `setup`.
FORMS = {
    "module": "import state\ndef setup():\n if not state.NAME: EFFECT; state.NAME = True",
    "late_import": "def setup():\n import state\n if not state.NAME: EFFECT; state.NAME = True",
    "shared_set": "from state import SET_NAME\ndef setup():\n if 1 not in SET_NAME: EFFECT; SET_NAME.add(1)",
    "instance": "S = types.SimpleNamespace(done=False)\ndef setup():\n if S.done: return\n EFFECT\n S.done = True",
    "cls": "class S:\n done = False\n @classmethod\n def setup(cls):\n  if not cls.done: EFFECT; cls.done = True\n"
    "def setup(): S.setup()",
    "type_of_self": "class S:\n done = False\n def __init__(self):\n  if not self.done: EFFECT; "
    "type(self).done = True\ndef setup(): S()",
    "key": "S = {'done': False}\ndef setup():\n if not S['done']: EFFECT; S['done'] = True",
    "new_key": "S = {'other': 1}\ndef setup():\n if not S.get('done'): EFFECT; S['done'] = True",
    "member": "S = set()\ndef setup():\n if 'done' not in S: EFFECT; S.add('done')",
    "function": "def setup():\n if not hasattr(setup, 'done'): EFFECT; setup.done = True",
    "helper": "class S: done = False\ndef work(): EFFECT; S.done = True\ndef setup():\n if not S.done: work()",
}  # fmt: skip
# Each effect comes with an expression that counts how often it has happened.
EFFECTS = {
    "registry": ("mimetypes.add_type('a/b', '.NAME')", "int('.NAME' in mimetypes.types_map)"),
    "database": ("rows = link.cursor(); rows.execute('create table t(a)')", "len([*link.iterdump()]) - 2"),
    "library": ("registry.add(look)", "registry.count(look)"),
    "data": ("ROWS.append(1)", "len(ROWS)"),
    "file": ("os.system('echo >> NAME.txt')", "os.path.getsize('NAME.txt')"),
    "file_of_a_library": ("registry.run('echo >> NAME.txt')", "os.path.getsize('NAME.txt')"),
}
LIBRARY = """
import os, threading
def add(function): setattr(threading.main_thread(), function.__module__, count(function) + 1)
def count(function): return getattr(threading.main_thread(), function.__module__, 0)
def run(command): os.system(command)
"""
START = "import mimetypes, os, registry, sqlite3, types\nROWS, link = [], sqlite3.connect(':memory:')\n"
SCRIPT = """
import sys, tasksprint
modules = [__import__(name) for name in sys.argv[1:]]
first = [each.look() for each in modules]
with tasksprint.Executor(1) as ex:
    print(set(first), {each.__name__: ex.submit(each.look).result() for each in modules})
"""


def run(folder, forms, effect, count):
    (folder / "site-packages").mkdir()
    (folder / "site-packages" / "registry.py").write_text(LIBRARY)
    (folder / "state.py").write_text("".join(f"of_{name}, SET_of_{name} = False, set()\n" for name in forms))
    for name, text in forms.items():
        text = f"{START}{text.replace('EFFECT', effect)}\ndef look():\n setup()\n return {count}"
        (folder / f"of_{name}.py").write_text(text.replace("NAME", f"of_{name}"))
    return script(folder, SCRIPT, *(f"of_{name}" for name in forms), PYTHONPATH=str(folder / "site-packages"))


@pytest.mark.parametrize("effect", EFFECTS)
def test_the_effect_of_a_setup_is_there_once(tmp_path, effect):
    done = run(tmp_path, FORMS, *EFFECTS[effect])
    assert (done.stdout, done.stderr) == (f"{{1}} { {f'of_{name}': 1 for name in FORMS} }\n", "")


@pytest.mark.warns
@pytest.mark.parametrize(
    ("other_work", "reader"), [("; ROWS.append(1)", ""), ("", "\ndef check():\n assert S['done']")]
)
def test_a_setup_that_can_be_neither_copied_nor_repeated_causes_a_warning(tmp_path, other_work, reader):
    done = run(tmp_path, {"key": FORMS["key"] + reader}, EFFECTS["registry"][0] + other_work, "S['done']")
    assert done.stdout == "{True} {'of_key': True}\n"
    assert done.stderr.count("has run the one-time setup in of_key.setup") == 1
