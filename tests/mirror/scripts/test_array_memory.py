"""Arrays have the script's values in a call, and share memory as they do in the script."""

import random
from contextlib import nullcontext

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

LEAF_BYTES = 3 << 20  # A leaf of this size is uploaded.
PLACES = ["A", "B", "C", "TABLE['k']", "ROWS[0]", "ROWS[1]", "box.x"]
FORMS = ["{}", "{}[:]", "{}[:2]", "{}[-2:]", "{}[::-1]", "{}[::2]", "{}[:, :2]", "{}.T", "{}.copy()", "{} + 100"]
SCRIPT = """
import numpy, tasksprint
{early}
def look(): return [[each.tolist() for each in arrays] for arrays in [{arrays}]]
def shared(): return [[numpy.shares_memory(a, b) for a in arrays for b in arrays] for arrays in [{arrays}]], look()
ex = tasksprint.Executor(1)
print([ex.submit(shared).result(), shared()])
{late}
print([ex.submit(look).result(), look()])
ex.shutdown()
"""


def derived(chance, places):
    return chance.choice(FORMS).format(chance.choice(places))


def module(chance):
    lines = ["import numpy, types", "TABLE, ROWS, box = {}, [0, 0], types.SimpleNamespace()"]
    lines.append("A = numpy.arange(16).reshape(4, 4)" + chance.choice(["", " + 0"]))
    lines += [f"{place} = {derived(chance, PLACES[:at])}" for at, place in enumerate(PLACES) if at]
    return "\n".join([*lines, f"FIXED = {derived(chance, PLACES)},", f"def all(): return {', '.join(PLACES)}, *FIXED"])


def change(chance, name):
    one, other = chance.sample(places := [f"{name}.{each}" for each in PLACES], 2)
    new = derived(chance, places)
    assignments = [f"{one} = {new}", f"kept_{name} = {one} = {new}", f"{one}, {other} = {other}, {one}"]
    return chance.choice([*assignments, f"{one}[0] += 1000", f"{name}.ROWS.reverse()", f"{name}.TABLE.update(k={new})"])


def check(folder, **parts):
    done = script(folder, SCRIPT.format(**parts))
    first, second = map(eval, done.stdout.splitlines())
    assert first[0] == first[1]
    assert second[0] == second[1]
    assert done.stderr == ""


@pytest.mark.parametrize("seed", range(3))
def test_generated_changes_to_overlapping_arrays_arrive(tmp_path, seed):
    chance, names = random.Random(seed), [f"lab{at}" for at in range(8)]
    for name in names:
        (tmp_path / f"{name}.py").write_text(module(chance))
    early, late = ("\n".join(change(chance, name) for name in names * 4) for _ in range(2))
    check(tmp_path, early=f"import {', '.join(names)}\n{early}", late=late, arrays=".all(), ".join([*names, ""]))


def test_a_view_in_the_script_follows_an_array_that_has_got_another_order(tmp_path):
    (tmp_path / "lab.py").write_text("import numpy\nA = numpy.array([[1, 2], [3, 4]])")
    check(tmp_path, early="import lab\nlab.A = lab.A.copy('F')\nrow = lab.A[0]", late="", arrays="[lab.A, row]")


MODULES = {
    "cached in a file": (
        "if os.path.exists('a.npy'): A = numpy.load('a.npy')\nelse: numpy.save('a.npy', A := numpy.eye(4)[:, 1:])\n"
        "B = A[:2]",
        "",
    ),
    "random": ("A = numpy.random.rand(200, 2)\nB = A[A.sum(1).argmin()]", ""),
    "made later": ("A = B = None", f"lab.A = numpy.arange({LEAF_BYTES // 4})\nlab.B = lab.A[1:]"),
    "large": (
        f"A = numpy.arange({LEAF_BYTES // 4})\ndef cut(at):\n global B\n B = A[at:]\ncut(1)",
        "lab.cut(2)",
    ),
    "created by the first import": (
        "A = numpy.memmap('a', mode='r+' if os.path.exists('a') else 'w+', shape=4)\nB = A[1:]",
        "lab.A[1] = 7",
    ),
    "mapped": (
        "if not os.path.exists('a'): numpy.arange(4).tofile('a')\nA = numpy.memmap('a', mode='r+')\nB = A[1:]",
        "lab.A[1] = 7",
    ),
}


@pytest.mark.parametrize("case", MODULES)
def test_a_view_stays_a_part_of_its_array(tmp_path, case):
    start, early = MODULES[case]
    (tmp_path / "lab.py").write_text(f"import numpy, os\n{start}\ndef all(): return A[:200], B[:200]")
    check(tmp_path, early=f"import lab\n{early}", late="", arrays="lab.all()")


def test_a_view_in_the_script_shares_its_memory_whatever_its_name_is(tmp_path):
    early = "net = {'weights': numpy.arange(4)}\nbias, top = net['weights'][:2], net['weights'][2:]"
    check(tmp_path, early=early, late="", arrays="[net['weights'], bias, top]")


def test_a_view_of_a_reshaped_array_in_one_global_shares_its_memory(tmp_path):
    early = "grid = [numpy.arange(9).reshape(3, 3)]\ngrid.append(grid[0][1:, 1:])"
    check(tmp_path, early=early, late="", arrays="grid")


def test_a_read_only_view_cannot_change_its_array(tmp_path):
    (tmp_path / "lab.py").write_text("import numpy\nA = numpy.arange(4)")
    early = "import lab\nlab.B = numpy.broadcast_to(lab.A, (2, 4))"
    check(tmp_path, early=early, late="", arrays="[lab.A, lab.B, numpy.require(lab.B, requirements='W')]")


@pytest.mark.parametrize("change", ["pass", "parts.B = lab.A[2:]"])
def test_a_view_in_a_later_module_does_not_undo_a_write(tmp_path, change):
    (tmp_path / "lab.py").write_text("import numpy\nA = numpy.arange(4)")
    (tmp_path / "parts.py").write_text("import lab\nB = lab.A[:2]")
    text = f"""
        import lab, parts, tasksprint
        {change}
        def write(): lab.A[:] = 7
        def look(): return [*parts.B.tolist(), *lab.A.tolist()]
        with tasksprint.Executor(1) as ex:
            ex.submit(write).result()
            print(*ex.submit(look).result())
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("7 7 7 7 7 7\n", "")


def test_a_changed_view_in_a_later_module_arrives_although_its_array_is_large(tmp_path):
    (tmp_path / "lab.py").write_text(f"import numpy\nA = numpy.zeros({LEAF_BYTES // 4})\ndef size(): return len(A)")
    (tmp_path / "parts.py").write_text("import lab\nB = lab.A[:2]")
    text = """
        import lab, parts, tasksprint
        parts.B[:] = 7
        with tasksprint.Executor(1) as ex:
            ex.submit(lab.size).result()
            print(ex.submit(lambda: parts.B.sum()).result())
    """
    assert script(tmp_path, text).stdout == "14.0\n"


def test_a_large_random_array_is_the_scripts(tmp_path):
    (tmp_path / "lab.py").write_text(f"import numpy\nA = numpy.random.permutation({LEAF_BYTES // 4})")
    check(tmp_path, early="import lab\nlab.B = lab.A[:100]", late="lab.A[1] = -1", arrays="[lab.A[:200], lab.B]")


@pytest.mark.parametrize(
    "start",
    [
        "numpy.arange(4).tofile(path := str(os.getpid())); A = numpy.memmap(path)",
        "numpy.arange(4).tofile('a'); A = numpy.memmap('a')",
        "A = numpy.memmap('a', mode='w+', shape=4)",
        "A = numpy.memmap('a'); A.fill(0)",
    ],
)
def test_a_write_into_a_mapped_file_that_a_worker_lacks_is_an_error(tmp_path, start):
    (tmp_path / "a").write_bytes(bytes(4))
    (tmp_path / "lab.py").write_text(f"import numpy, os\n{start}\ndef first(): return A[0]")
    with refused("would empty 'a'" if "w+" in start or "tofile('a')" in start else "lab.A is not the same"):
        script(tmp_path, "import lab, tasksprint\nlab.A[0] = 7\ntasksprint.Executor(1).submit(lab.first).result()")


@pytest.mark.parametrize("change", ["def start(): lab.A[0] = 7", "lab.A[0] = 7"])
def test_an_attribute_that_the_copy_of_a_changed_array_loses_is_an_error(tmp_path, change):
    start = "import numpy\nclass Length(numpy.ndarray): unit = None\n"
    (tmp_path / "lab.py").write_text(start + "A = numpy.zeros(2).view(Length)\nA.unit = 'm'")
    with refused("its pickle leaves out .unit") if change.startswith("lab") else nullcontext():
        script(tmp_path, f"import lab, tasksprint\n{change}\ntasksprint.Executor(1).submit(lambda: lab.A).result()")


SUBCLASS = """
import numpy, tasksprint
class Scaled(numpy.ndarray):
    def __array_finalize__(self, source): self.scale = getattr(source, "scale", 1)
SIGNAL = numpy.arange(4).view(Scaled)
SIGNAL.scale = 1000
ALL = {{"signal": SIGNAL[1:]}}
def measure(): return int(SIGNAL[3]) * SIGNAL.scale, ALL["signal"].scale
if __name__ == "__main__":
    {line}
    with tasksprint.Executor(1) as ex:
        print(ex.submit(measure).result())
"""


@pytest.mark.parametrize(("line", "expected"), [("pass", 3000), ("SIGNAL.scale = 5", 15)])
def test_an_array_of_a_subclass_gets_its_attributes_from_an_import(tmp_path, line, expected):
    done = script(tmp_path, SUBCLASS.format(line=line))
    assert (done.stdout, done.stderr) == (f"({expected}, 1000)\n", "")


@pytest.mark.parametrize("line", ["numpy.add(SIGNAL, 1, out=SIGNAL)", "(lambda it: setattr(it, 'scale', 5))(SIGNAL)"])
def test_a_change_to_it_that_the_import_lacks_is_an_error(tmp_path, line):
    with refused("SIGNAL", "is different in a worker's import"):
        script(tmp_path, SUBCLASS.format(line=line))
