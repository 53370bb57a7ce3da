"""On a Python whose bytecode nobody has checked, the mirror refuses to start, and `state="spawn"` works."""

import sys

import pytest
from tests.cluster.running import script

import tasksprint
from tasksprint.pickling import bytecode

TEXT = """
import sys, tasksprint
from tasksprint.pickling import bytecode

if __name__ == "__main__":
    bytecode.NEWEST_PYTHON = (3, sys.version_info.minor - {behind})
    with tasksprint.Executor(1, state={state!r}) as ex:
        print(ex.submit(abs, -1).result())
"""


def test_the_mirror_refuses_a_newer_python(monkeypatch):
    monkeypatch.setattr(bytecode, "NEWEST_PYTHON", (3, sys.version_info.minor - 1))
    with pytest.raises(RuntimeError, match=rf'Python 3\.{sys.version_info.minor}.*state="spawn"'):
        tasksprint.Executor(1).shutdown()


@pytest.mark.integration
@pytest.mark.parametrize(("state", "behind"), [("mirror", 0), ("spawn", 1)])
def test_nothing_else_is_refused(tmp_path, state, behind):
    done = script(tmp_path, TEXT.format(state=state, behind=behind))
    assert (done.stdout, done.stderr) == ("1\n", "")
