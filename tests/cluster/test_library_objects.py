"""A library's object in a global of the script behaves in a call as it does with `fork`."""

import textwrap

import pytest
from tests.cluster.running import script

LIBRARY = """
import collections, ctypes
class Null: ...
class Named:
    def __init__(self, name): self.name, self.text = name, None
_UNSET = Named("unset")
_DEFAULT = Named("default")
_backend = Null()
class Optional:  # As in pyparsing.
    __absent, BARE = Null(), object()
    def __init__(self): self.parts = self.__absent, self.BARE, _UNSET
    def are_unset(self): return [a is b for a, b in zip(self.parts, Optional().parts)]
class Other: ...
def switch():
    global _backend
    _backend = Other()
def shared(): return [_DEFAULT, _backend]
"""
SCRIPT = """
import collections, ctypes, sqlite3, sys, shelf
if __name__ != "__main__": print("imported", file=sys.stderr)
{lines}
def look(): return {call}
if __name__ == "__main__":
    import tasksprint
    with tasksprint.Executor(sys.argv[1] if sys.argv[1:] else 1) as ex:
        print(ex.submit(look).result(), look(), sep="\\n")
"""


def write(folder, library):
    (folder := folder / "site-packages").mkdir()
    (folder / "shelf.py").write_text(library)
    return {"PYTHONPATH": str(folder)}


def is_imported_for(folder, lines, call, library=LIBRARY):
    """Assert that a call has the script's own result and no warning. Return whether the worker imports the script."""
    done = script(folder, SCRIPT.format(lines=textwrap.dedent(lines), call=call), **write(folder, library))
    found, expected = done.stdout.splitlines()
    assert (found, done.stderr.removeprefix("imported\n")) == (expected, "")
    return bool(done.stderr)


@pytest.mark.parametrize(
    ("lines", "call"),
    [
        ("RULE = shelf.Optional()", "RULE.are_unset()"),
        ("from shelf import _UNSET as M; RULE = shelf.Optional()", "M is shelf._UNSET, RULE.are_unset()"),
        ("BOTH = shelf.shared(); BOTH[0].text = 'changed'", "BOTH[0].text"),
        ("shelf.switch(); BOTH = shelf.shared()", "type(BOTH[1])"),
    ],
)
def test_a_marker_keeps_its_identity_unless_the_workers_own_would_differ(tmp_path, lines, call):
    assert not is_imported_for(tmp_path, lines, call)


@pytest.mark.warns
def test_a_marker_keeps_its_identity_in_a_restored_actor(tmp_path):
    text = """
        import os, shelf, tasksprint
        class Parser:
            def __init__(self): self.rule = shelf.Optional()
            def look(self): return os.getpid(), self.rule.are_unset()
        with tasksprint.Executor(1) as ex:
            ex.save(actor := ex.actor(Parser)).result()
            os.kill(actor.look().result()[0], 9)
            print(actor.look().result()[1])
    """
    assert script(tmp_path, text, **write(tmp_path, LIBRARY)).stdout == "[True, True, True]\n"
