"""Runs small programs under many names. No name may change a result or cause a warning, and `fork` is the oracle.

A name can matter only through its underscores, or because TaskSprint's source spells it. `--all` tries every such word.
"""

import argparse
import ast
import keyword
import os
import re
import sys
import tempfile
import textwrap
from pathlib import Path

from tests.cluster.isolated import isolated_cluster
from tests.differential import module_runs

import tasksprint

SHAPES = ["plain", "_private", "trailing_", "_sunder_", "__hidden", "__special__", "__", "UPPER"]
WORDS = ["query", "eval", "load", "modules", "ndarray", "memmap", "Generator", "Random", "CField", "Pool", "partial"]
WORDS += ["instancemethod", "_ih", "_abc_impl"]
# Each copy of a case has its own version of these names, so that one is no evidence about another.
NUMBERED = ["lab", "held", "Box", "box", "start", "rate", "fill", "size", "table"]
BATCH = 40  # Only the first 50 modules of a script are read for their imports.

# Each case has the text of the module `lab`, the script's statements, and the expression that a call evaluates. NAME is
# the name under test. So is FIELD, but in the form to which Python mangles it in a class.
CASES = {
    "assigned number": ("NAME = 1", "lab.NAME = 2", "lab.NAME"),
    "assigned object": ("NAME = range(1)", "lab.NAME = range(2)", "lab.NAME"),
    "changed object": ("class Box: size = 1\nNAME = Box()", "lab.NAME.size = 2", "lab.NAME.size"),
    "replaced function": ("def NAME(): return 1\ndef other(): return 2", "lab.NAME = lab.other", "lab.NAME()"),
    "added global": ("", "lab.NAME = [2]", "lab.NAME"),
    "deleted global": ("NAME = 1", "del lab.NAME", "hasattr(lab, 'NAME')"),
    "setter": ("rate = 1\ndef NAME(new):\n    global rate\n    rate = new", "lab.NAME(2)", "lab.rate"),
    "setter of a time": (
        "import time\nstart = time.time()\ndef NAME(new):\n    global start\n    start = new",
        "lab.NAME(2.0)",
        "lab.start",
    ),
    "set by a function": ("NAME = None\ndef fill():\n    global NAME\n    NAME = range(3)", "lab.fill()", "lab.NAME"),
    "unchanged time": ("import time\nNAME = time.time()", "", "lab.NAME > 0"),
    "unchanged resource": ("import sqlite3\nNAME = sqlite3.connect(':memory:')", "", "lab.NAME.total_changes"),
    "attribute": ("class Box: pass\nbox = Box()\nbox.NAME = 1", "lab.box.NAME = 2", "lab.box.NAME"),
    "key": ("table = {'NAME': 1}", "lab.table['NAME'] = 2", "lab.table"),
    "object in a module's class": (
        "class NAME: pass\nheld = NAME()\nclass Box: held = held\nbox = Box()",
        "lab.Box.held.size = lab.box.size = 2",
        "lab.Box.held.size, lab.box.size",
    ),
    "class attribute": ("class Box: FIELD = 1", "lab.Box.FIELD = 2", "lab.Box.FIELD"),
    "class's container": ("class Box: FIELD = {'a': [1]}", "lab.Box.FIELD['a'].append(2)", "lab.Box.FIELD"),
    "class's object": ("class Box: FIELD = None", "lab.Box.FIELD = range(3)", "lab.Box.FIELD"),
    "class's registry": (
        "class Box:\n    FIELD = []\n    @classmethod\n    def put(cls, item): cls.FIELD.append(item)",
        "lab.Box.put([2])",
        "lab.Box.FIELD",
    ),
    "attribute from a metaclass": (
        "class Meta(type):\n    def __prepare__(name, bases): return {'NAME': []}\nclass Box(metaclass=Meta): pass",
        "lab.Box.NAME.append(2)",
        "lab.Box.NAME",
    ),
    "attribute from a keyword": (
        "class Box: pass\ndef fill(**table):\n    for each in table.items(): setattr(Box, *each)",
        "lab.fill(NAME=2)",
        "lab.Box.NAME",
    ),
    "attribute of a member": ("import enum\nclass Box(enum.Enum): one = 1", "lab.Box.one.NAME = 2", "lab.Box.one.NAME"),
    "thread's attribute": ("import threading\nbox = threading.local()", "lab.box.NAME = 2", "lab.box.NAME"),
    "deleted class attribute": ("class Box: FIELD = 1", "del lab.Box.FIELD", "hasattr(lab.Box, 'FIELD')"),
    "replaced method": (
        "class Box:\n    def FIELD(self): return 1\ndef other(self): return 2",
        "lab.Box.FIELD = lab.other",
        "lab.Box().FIELD()",
    ),
    "replaced property": (
        "class Box: FIELD = property(lambda self: 1)\ndef other(self): return 2",
        "lab.Box.FIELD = property(lab.other)",
        "lab.Box().FIELD",
    ),
    "class": ("class NAME: size = 1\nbox = NAME()", "lab.box.size = lab.NAME.rate = 2", "lab.box.size, lab.box.rate"),
    "subclass of set": ("class NAME(set): pass\nbox = NAME()", "lab.box.add(2)", "sorted(lab.box)"),
    "class with own pickling": (
        "class NAME:\n    def __getstate__(self): return vars(self)\nbox = NAME()",
        "lab.box.size = 2",
        "lab.box.size",
    ),
    "global": ("", "NAME = [2]", "NAME"),
    "global found by its text": ("", "NAME = [2]", "globals()['NAME']"),
    "sentinel": ("", "NAME = object()\nheld = [NAME]", "held[0] is NAME"),
    "function": ("", "def NAME(text): return len(text)", "NAME('lossy')"),
    "method": ("", "class Box:\n    def FIELD(self, text): return len(text)", "Box().FIELD('lossy')"),
    "function of a module": ("def NAME(text): return len(text)", "", "lab.NAME('lossy')"),
    "object in a class": ("", "class NAME: pass\nbox = NAME()\nclass Box: _fields_, held = [], box", "Box.held is box"),
    "class of the script": ("", "class NAME: size = 1\nheld = NAME()\nheld.size = 2", "held.size, type(held) is NAME"),
    "shared attribute": ("", "held = [2]\nclass Box: FIELD = held", "Box.FIELD is held"),
    "attribute of two classes": (
        "",
        "class Box: FIELD = [2]\nclass held: pass\nheld.NAME = Box.FIELD",
        "Box.FIELD is held.NAME",
    ),
    # With `__subclasses__`, the call gets a copy of each class that the import of the script has created.
    "class's data during an import": (
        "",
        "import sqlite3\nclass Box: FIELD = []\nBox.FIELD.append(1)\nheld = sqlite3.connect(':memory:')",
        "Box.__subclasses__(), held.total_changes, Box.FIELD",
    ),
    "decorator's data during an import": (
        "def fill(kind):\n    kind.NAME = []\n    return kind",
        "import sqlite3\n@lab.fill\nclass Box: pass\nBox.NAME.append(1)\nheld = sqlite3.connect(':memory:')",
        "Box.__subclasses__(), held.total_changes, Box.NAME",
    ),
}  # fmt: skip
# Some calls have this global's name in a string. Sending it would cause a warning.
PRELUDE = """
class Lossy:
    def __getstate__(self): return {}
lossy = Lossy()
lossy.size = 1
"""
ENDING = """
if __name__ == "__main__":
    with __import__("sys").modules["tests.differential.module_runs"].make_pool() as the_pool:
        OUTCOMES = [ascii(the_call.exception() or the_call.result()) for the_call in map(the_pool.submit, [{}])]
"""


def spelled_words():
    """Return the names that the code which sends and runs calls has as strings, except Python's special names."""
    root = Path(tasksprint.__file__).parent
    parts = "executor", "pickling", "worker"
    trees = (ast.parse(path.read_text()) for part in parts for path in (root / part).rglob("*.py"))
    texts = {node.value for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Constant)}
    words = (each for each in texts if isinstance(each, str) and each.isidentifier() and not keyword.iskeyword(each))
    return sorted(each for each in words if not each.endswith("__"))


def write(folder, case, names):
    """Write a script that has the case once for each name."""
    folder.mkdir()
    lines = [PRELUDE] if "lossy" in case[2] else []
    for number, name in enumerate(names):
        field = f"_Box{name}" if name.startswith("__") and not name.endswith("__") else name
        words = {"NAME": name, "FIELD": field, **{each: f"{each}{number}" for each in NUMBERED}}
        module, statements, call = (re.sub(r"\w+", lambda it: words.get(it[0], it[0]), text) for text in case)  # noqa: B023
        (folder / f"lab{number}.py").write_text(module)
        lines += [f"import lab{number}", statements, f"def call{number}(): return {call}"]
    lines.append(ENDING.format(", ".join(f"call{number}" for number in range(len(names)))))
    (folder / "script.py").write_text("\n".join(lines))
    return folder / "script.py"


def differences(folder, case, names, places):
    """Yield the outcomes and warnings that the standard pool does not have."""
    used = re.findall(r"\w+", " ".join([*case, PRELUDE, ENDING]))
    names = [name for name in names if name not in used]
    script = write(folder, case, names)
    expected = module_runs.outcomes(script, folder, where="fork")
    if len(expected) != len(names):
        yield f"the program is wrong: {expected}"
    for where in places:
        ours = module_runs.outcomes(script, folder, where=where, environment={}, client="client-1")
        for name, one, other in zip(names, ours, expected, strict=False):
            yield from [f"{where}: {name} gives {one}, not {other}"] * (one != other)
        yield from (f"{where}: warning: {text}" for text in ours[len(names) :])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--all", action="store_true")
    parser.add_argument("cases", nargs="*", default=list(CASES))
    arguments = parser.parse_args()
    names = list(dict.fromkeys(SHAPES + WORDS + (spelled_words() if arguments.all else [])))
    failures = 0
    with tempfile.TemporaryDirectory(prefix="tasksprint-renaming-") as root, isolated_cluster(Path(root)) as cluster:
        os.environ.update(cluster.variables)
        for number, title in enumerate(arguments.cases):
            for start in range(0, len(names), BATCH):
                places = [cluster.address, *["local"] * (start == 0)]
                folder = Path(root, f"case-{number}-{start}")
                for text in differences(folder, CASES[title], names[start : start + BATCH], places):
                    print(f"{title}, {textwrap.shorten(text, 300)}", flush=True)
                    failures += 1
    print(f"{len(arguments.cases)} cases under {len(names)} names, {failures} differences")
    return bool(failures)


if __name__ == "__main__":
    sys.exit(main())
