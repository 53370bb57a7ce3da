"""What the initializer stores in an object follows that object, wherever the script moves it within its global.

The oracle is a second copy of the data in the script, on which the initializer and the calls run directly.
"""

import pytest
from tests.cluster.running import script
from tests.sampling import sampled

SCRIPT = """
import enum, numpy, random, tasksprint, types

class Plain: pass
class Slotted: __slots__ = "number", "mark"
class Store: pass
Key = enum.Enum("Key", "A B C D")

def make(chance, number):
    # A list or an array under a key counts as the value of that key, so moving it replaces the initializer's value.
    kind = chance.choice([Plain, Slotted, types.SimpleNamespace, dict] + [list, numpy.array] * (number < 10))
    if kind in (dict, list, numpy.array):
        return {{0: number, 1: 0}} if kind is dict else kind([number, 0])
    made = kind()
    made.number, made.mark = number, 0
    return made

def build(seed):
    chance = random.Random(seed)
    items = [make(chance, number) for number in range(1, 13)]
    return {{"list": items[:4], "pairs": [("name", each) for each in items[4:6]], "keyed": dict(zip(Key, items[6:9])),
            "named": dict(zip("abc", items[9:]))}}

def mark(data):
    seen = []
    for each in [*data["list"], *(it for _, it in data["pairs"]), *data["keyed"].values(), *data["named"].values()]:
        if hasattr(each, "mark"):
            each.mark += each.number
            seen.append((each.number, each.mark))
        else:
            each[1] += each[0]
            seen.append((each[0], each[1]))
    data["list"].reverse()
    return sorted(seen)

def change(data, spare, seed):
    chance, items, named = random.Random(seed), data["list"], data["named"]
    data["step"] = seed
    match chance.randrange(8):
        case 0: chance.shuffle(items)
        case 1 if items: spare.append(items.pop(0))
        case 2 if spare: items.append(spare.pop())
        case 3: data["list"] = items[::-1]
        case 4: named["a"], named["b"] = named["b"], named["a"]
        case 5 if items: items[0], named["c"] = named["c"], items[0]
        case 6: data["keyed"] = dict(reversed(data["keyed"].items()))
        case 7: data["pairs"] = [(seed, each) for _, each in reversed(data["pairs"])]

def mark_in_order(data):
    return mark(data | {{"list": data["list"].copy()}})

for seed in range({first}, {first} + 4):
    {name}, twin, spares = build(seed), build(seed), ([], [])
    mark_in_order(twin)
    with tasksprint.Executor(1, initializer=lambda: mark_in_order({name})) as ex:
        for step in range(30):
            for data, spare in zip(({name}, twin), spares):
                change(data, spare, 100 * seed + step)
            seen, expected = ex.submit(lambda: mark({name})).result(), mark_in_order(twin)
            print(seen == expected or (seed, step, seen, expected))
"""


@pytest.mark.parametrize("name", ["DATA", "Store.data"])
@pytest.mark.parametrize("first", sampled(range(0, 40, 4), 1))
def test_the_initializers_stores_move_with_their_objects(tmp_path, first, name):
    done = script(tmp_path, SCRIPT.format(first=first, name=name))
    assert (done.stdout.splitlines(), done.stderr) == (["True"] * 120, "")
