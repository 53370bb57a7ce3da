"""A class that a module's function makes has no importable name, so its copies exist beside the worker's own."""

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

from tasksprint.pickling.layout import CONTAINER_ITEMS

LAB = """
LISTED, NAMED = [], {{}}
def register(kind):
    LISTED.append(kind)
    assert NAMED.setdefault(kind.__name__, kind) is kind
{base}
def make(name, rate=1, factor=1):
    return type(Base)(name, (Base,), {{"rate": rate, "factor": lambda: factor}})
ALL = [make(f"Kind{{at}}") for at in range({count})]
Model = make("Made")
def look(): return len(LISTED), NAMED.get("Made") is Model
"""
HOOK = "def __init_subclass__(kind): register(kind)"
BASES = {
    "hook": f"class Base:\n {HOOK}",
    "abstract": f"import abc\nclass Base(abc.ABC):\n {HOOK}",
    "metaclass": "class Meta(type):\n def __init__(kind, *_): register(kind)\nclass Base(metaclass=Meta): pass",
}


def run(folder, base, lines, *, count=2, change=""):
    (folder / "lab.py").write_text(LAB.format(base=base, count=count))
    return script(folder, f"import lab, tasksprint\n{change}\nwith tasksprint.Executor(1) as ex:\n {lines}")


@pytest.mark.parametrize(("base", "count"), [*((each, 2) for each in BASES), ("hook", CONTAINER_ITEMS + 1)])
def test_a_registry_has_each_class_once(tmp_path, base, count):
    lines = "print({lab.look(), ex.submit(lab.look).result()})"
    done = run(tmp_path, BASES[base], lines, count=count)
    assert (done.stdout, done.stderr) == (f"{{({count + 1 + (base == 'metaclass')}, True)}}\n", "")


def test_the_class_of_an_argument_is_in_a_table_that_its_hook_fills(tmp_path):
    base = "RATES = {}\nclass Base:\n def __init_subclass__(kind): RATES[kind] = 2"
    done = run(tmp_path, base, "print(ex.submit(lambda it: lab.RATES[type(it)], lab.Model()).result())")
    assert (done.stdout, done.stderr) == ("2\n", "")


def test_a_class_that_the_script_adds_to_a_long_list_arrives(tmp_path):
    lines, change = "print(ex.submit(lambda: lab.ALL[-1].rate).result())", "lab.ALL.append(lab.make('Kind0', rate=2))"
    done = run(tmp_path, "class Base: pass", lines, count=CONTAINER_ITEMS + 1, change=change)
    assert (done.stdout, done.stderr) == ("2\n", "")


@pytest.mark.parametrize("name", ["lab.Model.rate", "lab.ALL[1].extra"])
def test_a_change_that_the_workers_class_lacks_is_an_error(tmp_path, name):
    with refused(f"{name} is not the same in the workers"):
        run(tmp_path, "class Base: pass", "ex.submit(lab.look).result()", change=f"{name} = 2")


@pytest.mark.parametrize("keyword", ["rate", "factor"])
def test_so_is_a_class_that_the_script_makes_again(tmp_path, keyword):
    change = f"lab.Model = lab.make('Made', {keyword}=2)"
    with refused(f"lab.Model.{keyword} is not the same in the workers"):
        run(tmp_path, "class Base: pass", "ex.submit(lab.look).result()", change=change)


@pytest.mark.parametrize("change", ["lab.Model.rate = 1", "if not lab.ALL: lab.Model.rate = 2"])
def test_an_assignment_without_an_effect_is_not_reported(tmp_path, change):
    assert run(tmp_path, "class Base: pass", "ex.submit(lab.look).result()", change=change).stderr == ""


@pytest.mark.parametrize("value", ["{}", "types.SimpleNamespace(a={})", "lambda: {}"])
@pytest.mark.parametrize("held", ["staticmethod(value_)", "property(lambda self: value_)"])
def test_the_script_can_override_a_registered_class_by_one_of_the_same_name(tmp_path, value, held):
    base = f"""
import types
KINDS, VALUES = {{}}, lambda: [{value.format(1)}, {value.format(9)}]
class Base:
    def __init_subclass__(kind): KINDS[kind.__name__] = kind
def define(value_):
    class Reader(Base): value = {held}
define(VALUES()[0])
def read(): return it() if callable(it := KINDS["Reader"]().value) else getattr(it, "a", it)
"""
    done = run(tmp_path, base, "print(ex.submit(lab.read).result())", change="lab.define(lab.VALUES()[1])")
    assert (done.stdout, done.stderr) == ("9\n", "")


@pytest.mark.parametrize("qualified", ["f'Table{at}.Error'", "'Error'"])
def test_different_classes_of_one_name_in_one_value_are_not_registered_again(tmp_path, qualified):
    (tmp_path / "lab.py").write_text(f"""
LISTED = []
class Base:
    def __init_subclass__(kind): LISTED.append(1)
ALL = [type("Error", (Base,), dict(rate=at, __qualname__={qualified})) for at in range({CONTAINER_ITEMS + 1})]
def look(): return len(LISTED), len({{*ALL}}), len(Base.__subclasses__())
""")
    line = "print(ex.submit(lab.look).result() == lab.look())"
    done = script(tmp_path, f"import lab, tasksprint\nwith tasksprint.Executor(1) as ex: {line}")
    assert (done.stdout, done.stderr) == ("True\n", "")
