"""A worker finds a container's connections by position, so it warns if the script has moved or replaced one."""

import pytest
from tests.cluster.running import script

LAB = """
import enum, os, sqlite3
class Key(enum.Enum): A, B, C = range(3)
def link(name): return sqlite3.connect(name)
LIST, NAMED, KEYED = [link("a"), link("b")], {"a": link("a"), "b": link("b")}, {Key.A: link("a"), Key.B: link("b")}
SPARE = link('s')
def put(key, value): KEYED[key] = value
def names():
    links = [each for each in (*LIST, *NAMED.values(), *KEYED.values()) if each]
    return [os.path.basename(each.execute("pragma database_list").fetchone()[2]) for each in links]
"""
SCRIPT = """
import lab, tasksprint
from lab import Key
{}
with tasksprint.Executor(1) as ex:
    ex.submit(lab.names).result()
    {}
    print(ex.submit(lab.names).result() == lab.names())
"""


def run(folder, early="", late=""):
    (folder / "lab.py").write_text(LAB)
    return script(folder, SCRIPT.format(early, late))


@pytest.mark.warns
@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("lab.LIST.pop(0)", "LIST[0]"),
        ("lab.LIST.reverse()", "LIST[0]"),
        ("lab.LIST[-1] = lab.link('c')", "LIST[1]"),
        ("del lab.KEYED[Key.A]", "KEYED[1]"),
        ("lab.put(Key.B, lab.link('c'))", "KEYED[3]"),
        ("key = 'a'; lab.NAMED[key] = lab.link('c')", "NAMED['a']"),
    ],
)
def test_a_warning_names_a_connection_that_the_script_has_moved_or_replaced(tmp_path, line, name):
    assert run(tmp_path, line).stderr.count(f"lab.{name} is not the same in the workers") == 1


def test_adding_other_items_causes_no_warning(tmp_path):
    done = run(tmp_path, "lab.LIST.append(0); lab.put(Key.C, 0); key = 'c'; lab.NAMED[key] = 0; del lab.NAMED['b']")
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_a_connection_that_the_script_stores_under_a_further_key_arrives(tmp_path):
    done = run(tmp_path, "key = 'c'; lab.NAMED[key] = lab.SPARE")
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_connections_that_are_moved_after_the_first_call_move_in_the_worker(tmp_path):
    (tmp_path / "edit.py").write_text("import lab\ndef move(): lab.LIST.reverse(); del lab.KEYED[lab.Key.A]")
    done = run(tmp_path, "import edit", "edit.move()")
    assert (done.stdout, done.stderr) == ("True\n", "")
