"""Objects that a worker must rebuild behave as in the script, even where a plain pickle of them would not."""

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

from tasksprint.mirror.copies.hashed_cycles import PARTS_MAX
from tasksprint.mirror.modules.module_state import DEPTH_MAX
from tasksprint.pickling.layout import CONTAINER_ITEMS

SCRIPT = """
import lab, tasksprint
{before}
def look(): return repr(({call}))
with tasksprint.Executor(1) as ex:
    print(ex.submit(look).result())
print(look())
"""
GRAPH = """
class Node:
    def __init__(self, name, edges): self.edges, self.name = edges, name
    def __hash__(self): return hash(self.name)
    def __eq__(self, other): return self.name == other.name
NODES, RANKS = [], {}
def ring(size, kind):
    NODES.extend(Node(name, kind()) for name in range(size))
    for node, after in zip(NODES, NODES[1:] + NODES[:1]): node.edges.update({after: 1})
def rank(name):
    import late
    return RANKS.setdefault(Node(name, None), len(RANKS))
"""
VALUES = """
import collections
class Row(tuple):
    def __new__(cls, *items): return super().__new__(cls, items)
class Span(collections.namedtuple('Span', 'start end')):
    def __new__(cls, start, length): return super().__new__(cls, start, start + length)
class Percent(float):
    def __new__(cls, number): return super().__new__(cls, number / 100)
class Word(str):
    def __new__(cls, text, line):
        made = super().__new__(cls, text)
        made.line = line
        return made
class Symbol(str):
    def __new__(cls, text): return SYMBOLS.setdefault(text, super().__new__(cls, text))
class Group(set):
    def __init__(self, name): self.add(name)
class Options(dict):
    def __init__(self, **items):
        super().__init__(items)
        self.__dict__ = self
SYMBOLS, VALUE = {}, None
"""


def check(folder, module, before, call):
    (folder / "lab.py").write_text(module)
    done = script(folder, SCRIPT.format(before=before, call=call))
    of_call, of_script = done.stdout.splitlines()
    assert (of_call, done.stderr) == (of_script, "")


@pytest.mark.parametrize(("kind", "size"), [("dict", 3), ("set", 3), ("set", 3 * DEPTH_MAX)])
def test_the_keys_in_a_cycle_have_their_hashes(tmp_path, kind, size):
    call = "[node in lab.NODES[at - 1].edges for at, node in enumerate(lab.NODES)], [*vars(lab.NODES[-1])]"
    check(tmp_path, GRAPH, f"lab.ring({size}, {kind})", call)


@pytest.mark.parametrize(
    "name", ["1", "2**50", "(uuid.uuid4(), pathlib.Path(), frozenset('ab'), lab.Node(3, []))", f"(0,) * {PARTS_MAX}"]
)
@pytest.mark.parametrize("slots", ["", "__slots__ = 'edges', 'name'"])
def test_a_global_may_be_a_key_in_its_own_part(tmp_path, name, slots):
    before = f"""
import pathlib, uuid
index = {{}}
root, other = lab.Node({name}, index), lab.Node(2, set())
index[root] = other.edges.add((other, root))
"""
    call = "root in index, root.edges is index, (other, root) in other.edges, [*getattr(root, '__dict__', ())]"
    check(tmp_path, GRAPH.replace("class Node:", f"class Node:\n    {slots}"), before, call)


def test_two_globals_share_a_key_with_slots(tmp_path):
    module = GRAPH.replace("class Node:", "class Node:\n    __slots__ = 'edges', 'name'")
    check(tmp_path, module, "nodes = [lab.Node(1, set())]; ranks = {nodes[0]: 1}", "[*ranks][0] is nodes[0]")


def test_a_constant_key_with_slots_does_not_tie_two_globals_together(tmp_path):
    (tmp_path / "lab.py").write_text(GRAPH.replace("class Node:", "class Node:\n    __slots__ = 'edges', 'name'"))
    text = """
        import lab, tasksprint
        nodes = [lab.Node(1, None)]
        visits = {nodes[0]: []}
        def visit(): return visits[nodes[0]].append(1) or visits[nodes[0]]
        with tasksprint.Executor(1) as ex:
            ex.submit(visit).result()
            nodes.append(None)
            print(ex.submit(visit).result())
    """
    assert script(tmp_path, text).stdout == "[1, 1]\n"


@pytest.mark.parametrize(
    ("result", "method", "setup"),
    [
        ("hash((self.name, *self.tags))", "pass", f"root.tags = [2] * {PARTS_MAX + 1}"),
        ("self.stored", "pass", "root.name, root.stored = 1, hash('name')"),
        ("hash(self.stored)", "pass", "root.name, root.stored = 1, hash('name')"),
        ("self.stored ^ 1", "pass", "root.stored = hash(root.name)"),
        ("self.stored ^ 1", "self.stored = hash((self.name, 1))", "root.prepare()"),
    ],
)
def test_a_key_fails_to_load_instead_of_getting_a_wrong_hash(tmp_path, result, method, setup):
    text = f"""
        import tasksprint
        class Node:
            tags = ()
            def __hash__(self): return {result}
            def prepare(self): {method}
        root = Node()
        root.name = "name"
        {setup}
        root.edges = {{root}}
        print(tasksprint.Executor(1).submit(lambda: root in root.edges).exception())
    """
    assert "the global 'root' of the script fails" in script(tmp_path, text).stdout


def test_loading_a_global_may_use_those_that_are_defined_later(tmp_path):
    before = """
MODEL = SCALE = None
class Model:
    def __getstate__(self): return 2
    def __setstate__(self, size): self.size = scaled(size)
class Scale(Model):
    def __setstate__(self, size): self.size = SIZES[size]
def scaled(size): return size * SCALE.size
SIZES, MODEL, SCALE = {2: 5}, Model(), Scale()
MODEL.size, SCALE.size = 10, 5
"""
    check(tmp_path, "", before, "MODEL.size")


def test_loading_a_global_may_use_one_with_which_it_shares_a_part(tmp_path):
    before = """
class Model:
    def __setstate__(self, state): vars(self).update(state, size=size())
def size(): return OPTIONS['size']
MODEL = Model()
MODEL.size, MODEL.layers = 2, []
OPTIONS = {'size': 2, 'layers': MODEL.layers}
"""
    check(tmp_path, "", before, "MODEL.size, MODEL.layers is OPTIONS['layers']")


def test_a_class_may_have_its_own_instances_as_keys(tmp_path):
    before = """
import collections, dataclasses
@dataclasses.dataclass(frozen=True)
class Unit: name: str
KNOWN = Unit.known = {Unit('m'): 1}
Unit.fixed, Unit.others = frozenset(KNOWN), tuple(it(KNOWN) for it in (set, frozenset, collections.OrderedDict))
"""
    check(tmp_path, "", before, "[Unit('m') in it for it in (KNOWN, Unit.fixed, *Unit.others)], KNOWN is Unit.known")


def test_a_class_may_have_its_own_instances_whose_loading_needs_its_methods(tmp_path):
    before = """
import typing
class Tag(typing.NamedTuple): text: str
class Price:
    def __getstate__(self): return {'amount': self.amount * CENTS}
    def __setstate__(self, state): self.amount = state['amount'] // CENTS
CENTS, Tag.none, Price.least = 100, Tag('none'), Price()
Price.least.amount = 2
"""
    check(tmp_path, "", before, "[*Tag.none], Price.least.amount")


def test_a_classs_instance_whose_state_cannot_be_set_is_an_error(tmp_path):
    text = """
        import tasksprint
        class Price:
            def __getstate__(self): return {"amount": 2}
            def __setstate__(self, state): raise OSError
        Price.least = Price()
        print(tasksprint.Executor(1).submit(lambda: Price.least.amount).result())
    """
    with refused("Price.__setstate__ fails with OSError()"):
        script(tmp_path, text)


def test_a_new_key_survives_an_import_in_a_call(tmp_path):
    (tmp_path / "late.py").touch()
    check(tmp_path, GRAPH, "lab.rank('a'), lab.rank('b')", "lab.rank('b')")


@pytest.mark.parametrize("name", ["VALUE", "lab.VALUE"])
def test_a_value_does_not_go_through_its_constructor_twice(tmp_path, name):
    before = (
        f"{name} = [lab.Row(1, 2), lab.Percent(50), lab.Word('a', 3), lab.Symbol('b'), lab.Span(1, 2), lab.Group(1)]"
    )
    check(tmp_path, VALUES, before, f"{name}, {name}[2].line, {name}[3] is lab.Symbol('b')")


@pytest.mark.parametrize("name", ["VALUE", "lab.VALUE"])
def test_a_dict_whose_items_are_its_attributes_stays_so(tmp_path, name):
    check(tmp_path, VALUES, f"{name} = lab.Options(rate=1)", f"{name}.rate, {name}.update(rate=2), {name}.rate")


@pytest.mark.parametrize("base", ["set", "collections.deque", "bytearray"])
def test_a_container_that_is_changed_in_place_gets_its_attributes_too(tmp_path, base):
    module = f"import collections\nclass Tags({base}): pass\nTAGS = Tags([1])"
    check(tmp_path, module, "lab.TAGS.limit = 0", "lab.TAGS, vars(lab.TAGS)")


@pytest.mark.parametrize("size", [3, CONTAINER_ITEMS, CONTAINER_ITEMS + 1, 10 * CONTAINER_ITEMS])
@pytest.mark.parametrize("kind", ["list", "set"])
def test_containers_that_a_function_has_filled_share_their_items(tmp_path, kind, size):
    module = f"""
class Row: pass
ROWS, CHOSEN = None, set()
def load():
    global ROWS
    ROWS = {kind}(Row() for _ in range({size}))
    CHOSEN.update(list(ROWS)[:2])
"""
    check(tmp_path, module, "lab.load()", "len(lab.CHOSEN.intersection(lab.ROWS))")


def test_a_set_gets_its_slots(tmp_path):
    check(tmp_path, "class Tags(set): __slots__ = 'limit'\nTAGS = Tags()", "lab.TAGS.limit = 2", "lab.TAGS.limit")


def test_a_long_dict_in_another_order_keeps_its_values(tmp_path):
    module = f"class Row: pass\nROWS = {{it: Row() for it in set(map(str, range({CONTAINER_ITEMS + 1})))}}\n"
    check(tmp_path, module + "CHOSEN = {ROWS['5']}", "", "lab.ROWS['5'] in lab.CHOSEN, [*lab.ROWS][:9]")


def test_a_key_may_change_only_its_type(tmp_path):
    check(tmp_path, "RATES = {1: 'a'}", "lab.RATES = {1.0: 'a'}", "lab.RATES")


def test_a_class_need_not_have_a_module(tmp_path):
    check(tmp_path, "class Made: __module__ = None\nVALUE = Made()", "lab.VALUE.rate = 2", "lab.VALUE.rate")


def test_each_of_many_globals_may_contain_all_earlier_ones(tmp_path):
    before = "rule0 = []\n" + "\n".join(f"rule{at + 1} = [rule{at}]" for at in range(50))
    check(tmp_path, "", before, ", ".join(f"rule{at + 1}[0] is rule{at}" for at in range(50)))


def test_a_warning_filter_keeps_all_of_its_categories(tmp_path):
    before = "import warnings; warnings.simplefilter('ignore', (FutureWarning, UserWarning))"
    check(tmp_path, "", before, "warnings.warn('unwanted')")


def test_a_constructor_with_an_effect_does_not_run_again_in_the_script(tmp_path):
    (tmp_path / "lab.py").write_text("""
MADE = []
def note(text): MADE.append(text)
class Name(str):
    def __new__(cls, text): return note(text) or super().__new__(cls, text)
class Alias(Name):
    def __new__(cls, text): return super().__new__(cls, text)
NAMES = Name("a"), Alias("b")
""")
    assert script(tmp_path, SCRIPT.format(before="", call="lab.MADE")).stdout == "['a', 'b']\n" * 2


def test_a_weak_proxy_leads_back_to_the_object_of_a_library_that_holds_it(tmp_path):
    """The JSON provider of a Flask application has such a proxy."""
    text = """
        import argparse, socket, weakref, tasksprint
        app, other = argparse.Namespace(), argparse.Namespace(level=3)
        app.parts, app.level = [weakref.proxy(app), weakref.proxy(other)], 1
        app.link = socket.socket()
        app.unused = weakref.proxy(app.link)
        def levels():
            app.level += 1
            return [each.level for each in app.parts]
        with tasksprint.Executor(1) as ex:
            print(ex.submit(levels).result())
        app.link.close()
    """
    assert script(tmp_path, text).stdout == "[2, 3]\n"
