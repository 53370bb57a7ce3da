"""Generates programs of several modules, which import, assign and share objects in many ways.

Each statement is executed while it is generated, on stand-ins for the modules, so that later ones can choose among the
objects that really exist. The calls return a description of some objects, which includes what they share.
"""

import builtins
import collections
import random
import re
from dataclasses import dataclass
from types import ModuleType

LIBRARY = "installed_tools"
LIBRARY_TEXT = """
class Options:
    def __init__(self):
        self.rate, self.names = 1, ["a"]
class Defaults:
    depth = 3
options, HANDLERS, LEVEL = Options(), {}, 1
def set_level(level):
    global LEVEL
    LEVEL = level
def current():
    return [options, HANDLERS, LEVEL, Defaults.depth]
"""
THINGS_TEXT = """
import collections, dataclasses, enum, types
class Thing:
    def __init__(self, a=0):
        self.a = a
class Slotted:
    __slots__ = ("a", "b")
    def __init__(self, a):
        self.a = a
@dataclasses.dataclass(eq=False)
class Settings:
    a: object = 1
class Colour(enum.Enum):
    RED = 1
def constant(value):
    return lambda: value
def describe(value, seen=None):
    seen = {} if seen is None else seen
    if isinstance(value, int | float | str | enum.Enum | type | None):
        return repr(value).replace("__mp_main__", "__main__")
    if isinstance(value, tuple):
        return ["tuple", *(describe(each, seen) for each in value)]
    if id(value) in seen:
        return f"same as {seen[id(value)][0]}"
    seen[id(value)] = (len(seen), value)
    if isinstance(value, dict):
        parts = [each for pair in value.items() for each in pair]
    elif isinstance(value, list | collections.deque):
        parts = list(value)
    elif isinstance(value, set):
        parts = sorted(value)
    elif isinstance(value, types.FunctionType):
        parts = [value()]
    elif hasattr(value, "tolist"):
        parts = value.tolist()
    else:
        parts = [getattr(value, name, None) for name in ("a", "b", "rate", "names")]
    return [type(value).__name__, *(describe(each, seen) for each in parts)]
"""
PRELUDE = "import collections, types\nfrom things import Colour, Settings, Slotted, Thing, constant, describe\n"
ATOMS = ["{}", "{} / 10", "24 * {}", "'text{}'", "None", "({}, 'a')", "True", "1.0", "Colour.RED", "max(1, {})"]
HOLDERS = [
    "[{}, {}]", "{{'a': {}, 'b': {}}}", "dict(a={})", "Thing({})", "Slotted({})", "Settings({})", "({}, [])",
    "types.SimpleNamespace(a={})", "collections.OrderedDict(b={}, a={})", "collections.defaultdict(list, a={})",
    "{{Thing(): {}}}", "constant({})",
]  # fmt: skip
LEAVES = ["{{1, {}}}", "collections.deque([{}])", "list(range({}, 700))", "[]", "{{}}"]
# Words that mean something in the standard library or in common libraries. As the user's names, they must mean nothing.
LOADED_WORDS = ["now", "today", "exists", "home", "cwd", "uname", "getpid", "register", "set_up", "add_one", "cached"]
LOADED_WORDS += ["environ", "_memo", "lazy", "time_ns", "is_available", "load", "getenv", "default_rng", "info"]
RENAMED = ["constant", "Thing", "Slotted", "Settings", "Own", "CONFIG0", "MODEL0", "G0", "table", "prepare", "call0"]
RENAMED += ["START", "PID", "DB", "CONFIG1", "MODEL1", "G1", "describe"]
ENDING = """
if __name__ == "__main__":
    import sys
    with sys.modules["tests.differential.module_runs"].make_pool({}) as pool:
        OUTCOMES = [pool.submit(each).result() for each in ({},)]
"""


@dataclass(frozen=True)
class ModuleProgram:
    files: dict[str, str]
    uses_library: bool

    def renamed(self, seed):
        """Return the same program with other names for its functions, classes, variables and attributes."""
        words = dict(zip(RENAMED, random.Random(seed).sample(LOADED_WORDS, len(RENAMED)), strict=True))
        pattern = re.compile(rf"\b({'|'.join(RENAMED)})\b")
        files = {name: pattern.sub(lambda found: words[found[0]], text) for name, text in self.files.items()}
        return ModuleProgram(files, self.uses_library)

    def write(self, folder):
        """Write the files, and return the script's path."""
        for name, text in self.files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
        return folder / "script.py"


class _Writer:
    """Writes and executes the statements of one module."""

    def __init__(self, rng, modules, name):
        self.rng, self.modules, self.lines = rng, modules, []
        self.namespace = vars(modules.setdefault(name, ModuleType(name)))
        self.namespace["__builtins__"] = {**vars(builtins), "__import__": self._import}
        self.variables = []  # Expressions that can be assigned to.
        self.views = []  # Calls that return the objects of another module.
        self.has_numpy = False

    def _import(self, name, namespace=None, _=None, taken=(), level=0):
        name = f"lab.{name}".rstrip(".") if level else name
        if name not in self.modules:
            return __import__(name)
        return self.modules[name if taken else name.partition(".")[0]]

    def run(self, text):
        exec(text, self.namespace)
        self.lines.append(text)

    def add_import(self, name, variables):
        """Import a module in one of the ways that Python has."""
        rng, short = self.rng, name.rpartition(".")[2]
        forms = {f"import {name}": f"{name}.", f"import {name} as {short}_": f"{short}_."}
        if "." in name:
            is_inside = self.namespace["__name__"].startswith("lab.")
            forms[f"from {'.' if is_inside else 'lab'} import {short}"] = f"{short}."
        form = rng.choice(list(forms))
        self.run(form)
        self.variables += [forms[form] + each for each in variables]
        if variables:
            self.views.append(f"{forms[form]}current()")
        for each in rng.sample(variables, min(len(variables), rng.randint(0, 2))):
            if "." not in each:
                new = rng.choice([each, f"{each}_of_{short}"])
                self.run(f"from {name} import {each} as {new}")
                self.variables.append(new)

    def objects(self):
        """Return an expression and the value for each mutable object that this module can reach."""
        found = [(each, eval(each, self.namespace)) for each in self.variables]
        for text, value in found:
            if len(found) > 60:
                break
            if isinstance(value, dict):
                found += [(f"{text}[{key!r}]", each) for key, each in value.items() if isinstance(key, str)]
                found += [(f"next(iter({text}))", key) for key in list(value)[:1] if not isinstance(key, str)]
            elif isinstance(value, list | tuple):
                found += [(f"{text}[{place}]", each) for place, each in enumerate(value[:2])]
            elif not isinstance(value, type):
                found += [(f"{text}.{name}", getattr(value, name)) for name in ("a", "names") if hasattr(value, name)]
        is_fixed = (int, float, str, tuple, type(None), type, self.namespace["Colour"])
        return [(text, value) for text, value in found if not isinstance(value, is_fixed)]

    def value(self, depth=2):
        rng, chance = self.rng, self.rng.random()
        if chance < 0.25 and (objects := self.objects()):
            return rng.choice(objects)[0]
        if chance < 0.35:
            return rng.choice(LEAVES + ["numpy.arange({} + 2)"] * 3 * self.has_numpy).format(rng.randint(2, 99))
        if chance < 0.6 or not depth:
            return rng.choice(ATOMS).format(rng.randint(2, 99))
        holders = HOLDERS + ["Own({})"] * 2 * ("Own" in self.namespace)
        return rng.choice(holders).format(self.value(depth - 1), self.value(depth - 1))

    def define(self, prefix, count):
        for number in range(count):
            self.run(f"{prefix}{number} = {self.value()}")
            self.variables.append(f"{prefix}{number}")
        self.run(f"class {prefix}Class:\n    table = {self.value()}")
        self.variables.append(f"{prefix}Class.table")

    def change(self):
        """Return a statement that changes something."""
        rng, objects, number = self.rng, self.objects(), self.rng.randint(100, 999)
        if rng.random() < 0.35 or not objects:
            return f"{rng.choice(self.variables)} = {self.value()}"
        text, value = rng.choice(objects)
        if isinstance(value, dict):
            forms = ["{}['a'] = {}", "{}['c'] = {}", "{}.update(b={})", "{}.pop('a', None)"]
        elif isinstance(value, list):
            forms = ["{}.append({})", "{}.reverse()", "{}[:1] = [{}]", "del {}[:1]"]
        elif isinstance(value, set | collections.deque):
            forms = [f"{{}}.{'add' if isinstance(value, set) else 'append'}({number})"]
        elif hasattr(value, "tolist"):
            forms = [f"{{}}[0] = {number}"]
        else:
            forms = ["pass"] if callable(value) else ["{}.a = {}", "setattr({}, 'b', {})"]
        return rng.choice(forms).format(text, self.value())

    def function(self, name, changes):
        """Define a function that changes some objects and describes others. Later code sees its changes."""
        body = []
        for _ in range(changes):
            body.append(self.change())
            exec(body[-1], self.namespace)
        shown = self.rng.sample(self.variables + self.views, self.rng.randint(1, 4))
        names = ", ".join({each: None for each in self.variables if "." not in each and each in " ".join(body)})
        lines = [f"global {names}"] * bool(names) + [*body, f"return describe([{', '.join(shown)}])"]
        self.lines.append(f"def {name}():\n" + "".join(f"    {line}\n" for line in lines))


def generate(seed):
    rng, modules, files = random.Random(seed), {}, {"things.py": THINGS_TEXT, "lab/__init__.py": ""}
    for name, text in {"things": THINGS_TEXT, LIBRARY: LIBRARY_TEXT, "lab": ""}.items():
        modules[name] = ModuleType("builtins")  # `dataclass` needs the name of a module that is really imported.
        exec(text, vars(modules[name]))
    has_numpy, uses_library = rng.random() < 0.15, rng.random() < 0.25
    offered = {}  # The variables of each finished module.

    def begin(name):
        writer = _Writer(rng, modules, name)
        writer.run(PRELUDE + "import numpy\n" * has_numpy)
        writer.has_numpy = has_numpy
        for other in rng.sample(list(offered), rng.randint(min(len(offered), 1), len(offered))):
            writer.add_import(other, offered[other])
        return writer

    for name in ["config", "lab.model", "lab.steps"][: rng.randint(1, 3)]:
        writer = begin(name)
        known = len(writer.variables)
        writer.define(name.rpartition(".")[2].upper(), rng.randint(2, 4))
        offered[name] = writer.variables[known:]
        for _ in range(rng.randint(0, 2)):
            writer.run(writer.change())
        if rng.random() < 0.3:  # These differ between processes, or cannot be pickled, and no call looks at them.
            writer.run(
                "import os, sqlite3, time\nDB = sqlite3.connect(':memory:')\nSTART, PID = time.time(), os.getpid()"
            )
        writer.run(f"def current():\n    return [{', '.join(writer.variables)}]")
        files[name.replace(".", "/") + ".py"] = "\n".join(writer.lines)
        setattr(modules["lab"], name.rpartition(".")[2], modules[name])

    script = begin("__main__")
    script.run("class Own:\n    def __init__(self, a):\n        self.a = a")
    if uses_library:
        script.add_import(LIBRARY, ["options", "HANDLERS", "LEVEL", "Defaults.depth"])
    script.define("G", rng.randint(2, 4))
    for _ in range(rng.randint(1, 6)):
        script.run(script.change())
    if rng.random() < 0.4:  # A module that is imported only for its effect, after other changes.
        plugin = begin("plugin")
        for _ in range(2):
            plugin.run(plugin.change())
        files["plugin.py"] = "\n".join(plugin.lines)
        script.lines.append("import plugin")
    has_initializer = rng.random() < 0.5
    if has_initializer:
        script.function("prepare", rng.randint(1, 3))
    calls = [f"call{number}" for number in range(rng.randint(3, 6))]
    for name in calls:
        script.function(name, rng.choice([0, 0, 1, 2]))
    # One call makes its worker import the script. There, the lines before `import plugin` would see its effects.
    if rng.random() < 0.6 and "plugin.py" not in files:
        script.lines.append("import sqlite3\nLINK = sqlite3.connect(':memory:')")
        script.lines.append("def connect():\n    return LINK.execute('select 1').fetchall()")
        calls.insert(rng.randrange(len(calls)), "connect")
    if rng.random() < 0.5:  # A module that only a call imports. Its statements are valid only after the other calls.
        extra, place = begin("extra"), rng.choice([0, rng.randrange(len(calls)), len(calls)])
        for _ in range(2 if place == len(calls) else 0):
            extra.run(extra.change())
        shown = ", ".join(extra.variables + extra.views)
        files["extra.py"] = "\n".join([*extra.lines, f"SEEN = describe([{shown}])\ndef look(): return [{shown}]"])
        script.lines.append("def use_extra():\n    import extra\n    return extra.SEEN, describe(extra.look())")
        calls.insert(place, "use_extra")
    files["script.py"] = "\n".join(script.lines) + ENDING.format("prepare" * has_initializer, ", ".join(calls))
    return ModuleProgram(files, uses_library)
