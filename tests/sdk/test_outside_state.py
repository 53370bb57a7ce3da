"""A scheduler is saved only while it has no state outside its attributes."""

import json
import subprocess
import sys
import textwrap

import pytest

pytestmark = pytest.mark.integration

HEAD = """
import abc, decimal, enum, functools, itertools, logging, random, re, struct, threading, typing
from dataclasses import dataclass, field
from tasksprint import Node, Scheduler
"""
CLASS = """
class Job(Scheduler):
    results = []

    def init(self, args):
        self.count = 0
{}
"""


def answer_to_save(folder, top, body):
    """Run a scheduler whose `init` has these statements, and return its answer to a save."""
    (folder / "state.py").write_text("SEEN = []\nLIMIT = 3")
    source = HEAD + textwrap.dedent(top) + CLASS.format(textwrap.indent(body, " " * 8))
    (folder / "job.py").write_text(source)
    init = {"events": [{"seq": 1, "event": "init", "args": {}, "now": 0}]}
    lines = [{"type": "hello", "seed": "1"}, init, {"save": True}]
    command = [sys.executable, "-B", "-m", "tasksprint.sdk", "job.py", "scheduler"]
    text = "".join(json.dumps(each) + "\n" for each in lines)
    done = subprocess.run(command, cwd=folder, input=text, capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout.splitlines()[-1])


CHANGES = [
    ("", "self.results.append(1)", "the class attribute job.Job.results"),
    ("", "Job.total = 1", "the class attribute job.Job.total"),
    ("", "global BEST\nBEST = args", "the global job.BEST"),
    ("SEEN = set()\ndef note(): SEEN.add(1)", "note()", "the global job.SEEN"),
    ("SEEN = []", "globals()['SE' + 'EN'].append(1)", "the global job.SEEN"),
    ("@dataclass\nclass Box: items: list\nBOX = Box([])", "BOX.items.append(1)", "the global job.BOX"),
    ("class Item:\n  made = 0\n  def __init__(self): Item.made += 1", "Item()", "the class attribute job.Item.made"),
    ("def note(seen=[]): seen.append(1)", "note()", "the global job.note"),
    ("def make(seen): return lambda: seen.append(1)\nnote = make([])", "note()", "the global job.note"),
    ("import state", "state.SEEN.append(1)", "the global state.SEEN"),
    ("", "import state\nstate.SEEN.append(1)", "the global state.SEEN"),
    ("", "self.results.append(1)\nimport state", "the class attribute job.Job.results"),
    ("@functools.cache\ndef table(): return {}", "table()[1] = 2", "a result of the cached function table"),
    ("@functools.cache\nclass Once:\n  def __init__(self): self.n = 0", "Once().n += 1", "cached function Once"),
    ("random.seed(1)", "random.random()", "the generator of the module random"),
    ("", "decimal.getcontext().prec = 50", "the context of decimal"),
    ("IDS = itertools.count()", "next(IDS)", "the global job.IDS, whose changes cannot be seen"),
]


@pytest.mark.parametrize(("top", "body", "place"), CHANGES)
def test_state_outside_the_attributes_prevents_a_save(tmp_path, top, body, place):
    answer = answer_to_save(tmp_path, top, body)
    assert answer["saved"] is None and place in answer["error"]


CONSTANTS = """
    TABLE, WORD, PACKER = {"a": [1]}, re.compile("a"), struct.Struct("i")
    LOCK, LOG = threading.Lock(), logging.getLogger("job")
    OF_NODE = itertools.count()

    @dataclass
    class Point:
        tags: list = field(default_factory=list)

    class Color(enum.Enum):
        RED = 1

    class Pair[Item](typing.NamedTuple):
        first: Item

    class Shape(abc.ABC):
        __slots__ = ("size",)

        @property
        @abc.abstractmethod
        def area(self) -> int: ...

    @functools.singledispatch
    def describe(value):
        return repr(value)

    @functools.lru_cache(2)
    def divisors(number):
        return [each for each in range(1, number) if not number % each]

    class Work(Node):
        def work(self):
            return next(OF_NODE)
"""
READING = """
import copy, state
describe(Pair(Color(1))), isinstance(1, Shape)
with LOCK:
    LOG.debug("%s", WORD.match("a"))
self.count = TABLE["a"][0] + state.LIMIT + PACKER.size + len(copy.copy(Point()).tags) + len(self.results)
self.count += sum(len(divisors(each)) for each in (4, 6, 8, 4))
self.count += int(decimal.Decimal(1) / 3) + int(self.random.random())
"""


def test_constants_memoized_functions_and_the_state_of_the_node_do_not(tmp_path):
    answer = answer_to_save(tmp_path, CONSTANTS, READING)
    assert "error" not in answer and answer["saved"]["attributes"] == {"count": 18}
