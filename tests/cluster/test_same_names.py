"""What code does to one variable or attribute says nothing about another that has the same name."""

import pytest
from tests.cluster.running import script

LAB = """
import os, random, sqlite3, time, uuid
pid, source, links = os.getpid(), random.Random(), {}
ids = [uuid.uuid4().hex]; table = {uuid.uuid4().hex: ids}
def shard(text): return hash(text) % 4
shards = [[], [], [], []]
for text in map(str, range(50)): shards[shard(text)].append(text)
class Clock:
    def __init__(self): self.start = time.time_ns()
    def restart(self): self.start = time.time_ns()
clock = Clock()
def reset():
    global pid
    pid = 0
def link(name):
    if name not in links: links[name] = sqlite3.connect(":memory:")
    return links[name]
def look():
    assert link("a") and all(text in shards[shard(text)] for text in map(str, range(50)))
    return pid, clock.start, ids[0], source.random()
"""
NAMES = ["pid", "source", "links", "ids", "table", "shards", "start", "restart", "reset"]
METHODS = "class Of_NAME:\n def fill(self):\n  self.NAME = []\n  self.NAME.append(1)\n"
# Each case has lines for the module and for the script. They are repeated for each name.
UNRELATED = {
    "attribute in the module": (METHODS + "def use_NAME(): Of_NAME().fill()", "lab.use_NAME()"),
    "attribute in the script": ("", METHODS + "Of_NAME().fill()"),
    "method": ("", "class Of_NAME:\n def NAME(self): pass\nOf_NAME().NAME()"),
    "attribute of a library's object": ("", "of_NAME = argparse.Namespace()\nof_NAME.NAME = 1"),
    "global of the script": ("", "NAME = []\nNAME.append(1)"),
    "key": ("def use_NAME():\n row = {}\n row['NAME'] = 1\ndef call_NAME(): use_NAME()", ""),
    "global of another module": ("", "other.NAME = [2]\nother.NAME.append(3)"),
}  # fmt: skip
ENDING = """
with tasksprint.Executor(1) as ex:
    found = ex.submit(lab.look).result()
"""


@pytest.mark.parametrize("case", UNRELATED)
def test_a_worker_keeps_its_own_values_although_other_code_uses_their_names(tmp_path, case):
    module, lines = ("\n".join(text.replace("NAME", name) for name in NAMES) for text in UNRELATED[case])
    (tmp_path / "lab.py").write_text(LAB + module)
    (tmp_path / "other.py").write_text("\n".join(f"{name} = [1]" for name in NAMES))
    check = "print([one == other for one, other in zip(found, lab.look())])"
    done = script(tmp_path, f"import argparse, lab, other, tasksprint\nlab.link('a')\n{lines}{ENDING}{check}")
    assert (done.stdout, done.stderr) == (f"{[False] * 4}\n", "")


# In each case, the script replaces `lab.start` or `lab.clock.start` by a value that looks alike.
RELATED = {
    "loop over modules": "for name in 'lab', 'other':\n each = __import__(name)\n each.start = 1e9 + 0.123456",
    "rebound variable": "each = lab.clock\neach.start = 1e9 + 0.123456\neach = argparse.Namespace()",
    "conditional module": "(other if not first else lab).start = 1e9 + 0.123456",
    "variable in a module's function": "lab.choose(False)",
    "argument": "def put(each): each.start = 1e9 + 0.123456\nput(lab)",
    "static method": "class Mine:\n @staticmethod\n def put(self): self.start = 1e9 + 0.123456\nMine.put(lab)",
    "proxy": "other.proxy.start = 1e9 + 0.123456",
    "copied attributes": "mine = argparse.Namespace()\nmine.start = 1e9 + 0.123456\nother.copy(mine, lab.clock)",
    "function that another module offers": "other.restart()",
    "function of a module that no call needs": "other.put(1e9 + 0.123456)",
    "method of another base": "lab.clock.prepare()",
}
STARTS = """
import time
start = time.time()
def restart():
    global start
    start = time.time()
class Base:
    def reset(self): self.start = time.time()
class Mixin:
    def prepare(self): self.reset()
class Clock(Mixin, Base):
    def __init__(self): self.start = time.time()
clock = Clock()
def choose(is_other):
    each = Mixin if is_other else clock
    each.start = 1e9 + 0.123456
def look(): return start, clock.start
"""
OTHER = """
import lab
from lab import restart
start = 0
class Proxy:
    def __setattr__(self, name, value): vars(lab)[name] = value
proxy = Proxy()
def put(value): lab.start = value
def copy(one, other): vars(other).update(vars(one))
"""


@pytest.mark.parametrize("case", RELATED)
def test_an_assignment_arrives_although_the_code_does_not_name_its_object(tmp_path, case):
    (tmp_path / "lab.py").write_text(STARTS)
    (tmp_path / "other.py").write_text(OTHER)
    start = "import argparse, lab, other, tasksprint\nfirst = lab.look()\n"
    check = "print([one == now for one, old, now in zip(found, first, lab.look()) if now != old])"
    assert script(tmp_path, f"{start}{RELATED[case]}{ENDING}{check}").stdout == "[True]\n"
