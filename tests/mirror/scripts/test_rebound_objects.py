"""If the script replaces an object of a module, the other holders of the old object keep it as it was."""

from itertools import product

import pytest
from tests.cluster.running import script

from tasksprint.pickling.layout import CONTAINER_ITEMS

VALUES = {
    "dict": "{'rate': n}",
    "nested": "types.SimpleNamespace(rows=[([n],)])",
    "array": "numpy.full(2, n)",
    "set": "{n}",
}
# How a module gets its global `ACTIVE`, and how it reads the same object through another holder.
HOLDERS = {
    "a cache": ("load = functools.cache(make)\nACTIVE = load(1)", "load(1)"),
    "a default": ("ACTIVE = make(1)\nclass Job:\n def __call__(self, it=ACTIVE): return it", "Job()()"),
    "an enumeration": ("ACTIVE = make(1)\nclass Mode(enum.Enum): FAST = ACTIVE", "Mode.FAST.value"),
    "a queue": ("QUEUE = collections.deque([make(1)])\nACTIVE = QUEUE[0]", "QUEUE"),
}
MODULE = """
import collections, dataclasses, enum, functools, numpy, types
def make(n): return {value}
{start}
def choose(n):
    global ACTIVE
    ACTIVE = make(n)
def look(): return repr([ACTIVE, {other}])
"""


def compare(folder, cases):
    """Each case has a value, a holder and a change, and gets a module of its own."""
    text = "import tasksprint\n"
    for at, (value, (start, other), change) in enumerate(cases):
        (folder / f"lab{at}.py").write_text(MODULE.format(value=value, start=start, other=other))
        text += f"import lab\n{change}\n".replace("lab", f"lab{at}")
    text += f"def look(): return [{', '.join(f'lab{at}.look()' for at in range(len(cases)))}]\n"
    done = script(folder, text + "with tasksprint.Executor(1) as ex: print(ex.submit(look).result())\nprint(look())")
    of_call, of_script = map(eval, done.stdout.splitlines())
    assert of_call == of_script
    assert done.stderr == ""


@pytest.mark.parametrize("change", ["lab.ACTIVE = lab.make(2)", "lab.choose(2)"])
def test_another_holder_keeps_the_old_object(tmp_path, change):
    compare(tmp_path, list(product(VALUES.values(), HOLDERS.values(), [change])))


def test_a_cached_result_is_another_object_only_under_another_key(tmp_path):
    holders = [
        (f"@functools.{it}\ndef load(n): return make(n)\nACTIVE = load(1)", "load(1)") for it in ("cache", "lru_cache")
    ]
    changes = ["lab.ACTIVE = lab.load(2)", "lab.ACTIVE = lab.load(1)\nlab.load(1).clear()"]
    compare(tmp_path, list(product([VALUES["dict"], VALUES["set"]], holders, changes)))


def test_the_base_of_a_view_changes_only_if_the_script_writes_into_it(tmp_path):
    holder = "@functools.cache\ndef load(n): return make(n)\nACTIVE = load(1)[:2]", "load(1)"
    changes = [
        "lab.ACTIVE *= 2",
        "if not lab: lab.ACTIVE = 0\nlab.ACTIVE[0] = 9",
        "kept = lab.ACTIVE = lab.ACTIVE * 2",
        "vars(lab).update(ACTIVE=lab.load(1)[2:])",
        "lab.ACTIVE = lab.load(2)[:2]",
    ]
    compare(tmp_path, list(product(["numpy.arange(4) + n"], [holder], changes)))


def test_another_holder_sees_a_change_in_place_despite_an_assignment(tmp_path):
    changes = [
        "lab.ACTIVE |= {2}",
        "lab.ACTIVE = lab.ACTIVE.__ior__({2})",
        "if not lab: lab.ACTIVE = 0\nlab.ACTIVE.add(2)",
    ]
    compare(tmp_path, list(product(["{n}"], HOLDERS.values(), changes)))


def test_a_key_that_takes_the_place_of_another_is_found(tmp_path):
    start = "@dataclasses.dataclass(frozen=True)\nclass Key: n: int\nKEYS = [Key(1), Key(2)]\nACTIVE = make(0)"
    change = "lab.KEYS[:] = lab.Key(3), lab.Key(4)\nlab.choose(0)"
    holder = start, "Key(3) in ACTIVE, Key(4) in ACTIVE"
    compare(tmp_path, [(f"{kind}(KEYS)", holder, change) for kind in ("set", "frozenset", "dict.fromkeys")])


DICTS = ["dict", "collections.OrderedDict", "functools.partial(collections.defaultdict, int)", "Table"]


def test_a_key_whose_hash_has_changed_is_found(tmp_path):
    start = """
class Table(dict): pass
@dataclasses.dataclass(unsafe_hash=True)
class Key: n: int
KEY = Key(1)
ACTIVE = make(0)"""
    values = [f"{kind}(dict.fromkeys([*range({size}), KEY]))" for kind in DICTS for size in (1, CONTAINER_ITEMS)]
    change = "del lab.ACTIVE[lab.KEY]\nlab.KEY.n = 2\nlab.ACTIVE[lab.KEY] = 1"
    compare(tmp_path, list(product(values, [(start, "Key(2) in ACTIVE")], [change])))


def test_a_long_dict_in_another_order_keeps_its_values(tmp_path):
    start = "class Table(dict): pass\nclass Row: pass\nALL = make(1)\nSOME, ACTIVE = {ALL['5']}, 0"
    values = [f"{kind}((key, Row()) for key in set(map(str, range({CONTAINER_ITEMS + 1}))))" for kind in DICTS]
    compare(tmp_path, list(product(values, [(start, "ALL['5'] in SOME, [*ALL][:9]")], [""])))


def test_a_global_arrives_although_its_name_is_not_an_identifier(tmp_path):
    holder = "ACTIVE = globals()['batch-size'] = 1", "[*map(globals().get, ['batch-size', '2d'])]"
    compare(tmp_path, [("0", holder, "vars(lab).update({'batch-size': 2, '2d': [3], 404: 0})")])
