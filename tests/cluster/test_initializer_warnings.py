"""A warning that recommends an initializer ends when the user follows that advice."""

import pytest
from tests.cluster.running import script

MODULE = """
import sqlite3
class Box: link = None
class Lossy:
    size = None
    def __getstate__(self): return {}
link, box, table = None, Box(), {"link": None}
def new_link(): return sqlite3.connect(":memory:")
def new_box():
    made = Box()
    made.link = new_link()
    return made
def new_lossy():
    made = Lossy()
    made.size = 1
    return made
"""
SCRIPT = """
import sys, lab, tasksprint
def set_up():
    global GLOBAL
    {change}
def other(): lab.unrelated = 1
def look(): return {value} is not None
if __name__ == "__main__":
    {in_script}
    with tasksprint.Executor(1, initializer=globals()[sys.argv[1]]) as ex:
        print(ex.submit(look).result())
"""
CASES = {
    "global of a module": ("lab.link = lab.new_link()", "", "lab.link"),
    "attribute": ("lab.box.link = lab.new_link()", "", "lab.box.link"),
    "class attribute": ("lab.Box.link = lab.new_link()", "", "lab.Box.link"),
    "item": ("lab.table['link'] = lab.new_link()", "", "lab.table['link']"),
    "holder": ("lab.box = lab.new_box()", "lab.box.link = lab.new_link()", "lab.box.link"),
    "lossy pickle": ("GLOBAL = lab.new_lossy()", "", "GLOBAL.size"),
}


@pytest.mark.warns
@pytest.mark.parametrize(("change", "in_script", "value"), CASES.values(), ids=list(CASES))
def test_there_is_no_warning_about_what_the_initializer_sets(tmp_path, change, in_script, value):
    (tmp_path / "lab.py").write_text(MODULE)
    text = SCRIPT.format(change=change, in_script=in_script or "set_up()", value=value)
    followed, ignored = (script(tmp_path, text, initializer) for initializer in ("set_up", "other"))
    assert (followed.stdout, followed.stderr) == ("True\n", "")
    assert (ignored.stdout, ignored.stderr.count("is not the same in the workers")) == ("False\n", 1)


@pytest.mark.warns
def test_the_warning_stays_if_the_initializer_may_keep_the_copy(tmp_path):
    (tmp_path / "lab.py").write_text(MODULE)
    change = "if GLOBAL is None: GLOBAL = lab.new_lossy()"
    text = SCRIPT.format(change=change, in_script="GLOBAL = lab.new_lossy()", value="GLOBAL.size")
    assert "GLOBAL.size is not the same in the workers" in script(tmp_path, text, "set_up").stderr
