"""A large table that a module's function loads reaches the workers, unless they load it themselves."""

import pytest
from tests.cluster.running import script

from tasksprint.executor.caller_code.module_snapshots import LEAF_BYTES, MENTIONED_BYTES

MODULE = """
import json, os
def parse(file): return json.load(file)
ROWS = []
def read(): return [f"{{at:1000}}" for at in range({count})] + [os.getpid()]
def load():
    global ROWS
    {line}
def look(): return len(ROWS), ROWS[-1:] == [os.getpid()]
"""


def run(folder, line, size, initializer=None, call="lab.look"):
    (folder / "lab.py").write_text(MODULE.format(line=line, count=size // 1000))
    text = f"""
        import lab, tasksprint
        lab.load()
        with tasksprint.Executor(1, initializer={initializer}) as ex: print(*ex.submit({call}).result())
    """
    return script(folder, text)


@pytest.mark.parametrize("line", ["ROWS = read(); return len(ROWS)", "ROWS.extend(read())", "ROWS[:] = read()"])
def test_it_arrives(tmp_path, line):
    done = run(tmp_path, line, 2 * LEAF_BYTES)
    assert (done.stdout, done.stderr) == (f"{2 * LEAF_BYTES // 1000 + 1} False\n", "")


@pytest.mark.warns
@pytest.mark.parametrize("options", [{"initializer": "lab.load"}, {"call": "lambda: lab.load() or lab.look()"}])
def test_a_worker_that_loads_it_does_not_add_to_the_scripts_rows(tmp_path, options):
    done = run(tmp_path, "ROWS.extend(read())", 2 * LEAF_BYTES, **options)
    assert done.stdout == f"{2 * LEAF_BYTES // 1000 + 1} True\n"


@pytest.mark.warns
def test_one_beyond_the_limit_causes_a_warning(tmp_path):
    assert "too large" in run(tmp_path, "ROWS = read()", MENTIONED_BYTES).stderr
