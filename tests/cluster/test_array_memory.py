"""A module's arrays have the script's values in a call, whichever of them share memory there or in the script."""

import random

import pytest
from tests.cluster.running import script

PLACES = ["A", "B", "C", "TABLE['k']", "ROWS[0]", "ROWS[1]", "box.x"]
FORMS = ["{}", "{}[:]", "{}[:2]", "{}[-2:]", "{}[::-1]", "{}[::2]", "{}[:, :2]", "{}.T", "{}.copy()", "{} + 100"]
SCRIPT = """
import tasksprint
{early}
def look(): return [[each.tolist() for each in arrays] for arrays in [{arrays}]]
ex = tasksprint.Executor(1)
print([ex.submit(look).result(), look()])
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
