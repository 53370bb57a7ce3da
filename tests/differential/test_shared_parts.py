"""Generated scripts whose globals share parts, and change between calls.

The script is the oracle for what a call sees. Most calls also mark the objects that they reach, and as in a process
pool, those marks must stay in every global that the script has not changed, unless the call raises. Its error must
name a global that has marks to lose, or that would gain those of a part which it shares.
"""

import pytest
from tests.cluster.running import script
from tests.sampling import sampled

SCRIPT = """
import collections, io, itertools, random, tasksprint, threading, types

class Plain: pass
class Slotted: __slots__ = "fields"

def fields(part):
    return part if isinstance(part, dict) else part[0] if isinstance(part, list | tuple) else part.fields

def make(inner):
    own = dict(number=next(numbers), inner=inner, marks=0)
    own["extra"] = chance.choice([int, int, io.StringIO, threading.Lock])()
    kind = chance.choice([dict, collections.OrderedDict, list, tuple, Plain, Slotted, types.SimpleNamespace])
    if issubclass(kind, dict | list | tuple):
        return kind(own if issubclass(kind, dict) else [own])
    made = kind()
    made.fields = own
    return made

def reach(*roots):
    found = {{}}
    for each in (waiting := list(map(fields, roots))):
        if id(each) not in found:
            found[id(each)] = each
            waiting += map(fields, each["inner"])
    return list(found.values())

def shape(*roots):  # A part that has been copied twice is listed twice.
    return [(each["number"], [fields(it)["number"] for it in each["inner"]]) for each in reach(*roots)]

def marks_of(names):  # This looks only at the globals that the worker already has.
    loaded = marks_of.__globals__  # With `globals()`, the script would send them all.
    return {{it: [each["marks"] for each in reach(loaded[it])] for it in names if it in loaded}}

def visit(names, mark, *roots):
    before = marks_of(names)
    for each in reach(*roots):
        each["marks"] += mark
    return shape(*roots), before, marks_of(names)

def run(names, pool):
    marks, unchanged = {{}}, set()
    for _ in range(8):
        pool.append(make(chance.sample(pool, min(len(pool), chance.randrange(3)))))
    space.update((name, make(chance.sample(pool, 2)) if chance.random() < 0.7 else pool.pop()) for name in names)
    if chance.random() < 0.5:  # Globals that a function names are sent ahead of those which contain them.
        exec(f"def uses(): return {{', '.join(names)}}", space)
    for step in range(25):
        before = {{name: shape(space[name]) for name in names}}
        name, action = chance.choice(names), chance.random()
        if action < 0.1:
            space[name] = make(chance.sample(pool, 2))
        elif action < 0.2:
            fields(space[name])["inner"][:1] = [chance.choice([*pool, *map(space.get, names)])]
        elif action < 0.45:
            fields(space[name] if action < 0.4 else chance.choice(pool))["number"] = next(numbers)
        else:
            used = chance.sample(names, chance.randint(1, len(names)))
            call = eval(f"lambda: visit({{names}}, {{step % 3}}, {{', '.join(used)}})", space)
            if error := (future := ex.submit(call)).exception():
                parts = {{it: {{number for number, _ in before[it]}} for it in names}}
                touched = set().union(*(parts[it] for it in names if {workers} > 1 or any(marks.get(it, ()))))
                marked = [it for it in names if parts[it] & touched]
                return "" if any(f"{{it!r}} is lost" in str(error) for it in marked) else repr(error)
            seen, found, left = future.result()
            if seen != shape(*map(space.get, used)):
                return f"step {{step}}: {{used}} differ from the script's"
            if {workers} == 1 and (lost := {{it for it in marks if found.get(it) != marks[it]}} & unchanged):
                return f"step {{step}}: {{lost}} have lost marks without an error"
            marks, unchanged = left, unchanged.union(used)
        unchanged = {{name for name in unchanged if shape(space[name]) == before[name]}}

space, numbers = globals(), itertools.count()
with tasksprint.Executor({workers}) as ex:
    for seed in range({first}, {first} + 40):
        chance = random.Random(seed)
        print(run([f"g{{seed}}_{{at}}" for at in range(chance.randint(2, 5))], []) or "right")
"""


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.parametrize("first", sampled(range(0, 400, 40), 1))
def test_an_unchanged_global_keeps_what_calls_have_stored(tmp_path, first, workers):
    done = script(tmp_path, SCRIPT.format(first=first, workers=workers))
    assert (done.stdout.splitlines(), done.stderr) == (["right"] * 40, "")
