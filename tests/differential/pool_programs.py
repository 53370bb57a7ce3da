"""Generate programs that use the interface of `multiprocessing.Pool` and print their outcomes as JSON.

The programs avoid what depends on timing in the standard pool, such as which of two failures a `map` reports.
"""

import random
from pathlib import Path

FAILING_ITEMS = ("'refuse'", "'missing'", "'pickle'", "'lock'", "CannotPickle()", "threading.Lock()")
METHODS = ("apply", "apply_async", "map", "map_async", "starmap", "starmap_async", "imap", "imap_unordered")


def generate(seed, case_count):
    """Return the source of a program, and the list of its cases."""
    rng = random.Random(seed)
    # Replacing a worker is slow, so a program that does so uses a high limit.
    arguments = f"{rng.randint(1, 3)}, set_offset, [{rng.randint(1, 9)}], {rng.choice([None, None, 400])}"
    cases = [_case(rng, METHODS[number % len(METHODS)]) for number in range(case_count)]
    rng.shuffle(cases)
    lines = [Path(__file__).with_name("pool_prelude.py").read_text(), f"pool = make_pool({arguments})", "found = []"]
    # Each case gives a function that describes its outcome. It is called at once, or only after `join`.
    for case in cases:
        lines.append(f"outcome = {case}")
        lines.append(rng.choice(["found.append(outcome)", "found.append(lambda done=outcome(): done)"]))
    late = [f"attempt(pool.{method}, compute, [1])" for method in METHODS]
    lines += [
        "early = attempt(pool.join)",
        "pool.close()",
        "pool.join()",
        "import json",
        f"print(json.dumps([*(each() for each in found), early, {', '.join(late)}]))",
    ]
    return "\n".join(lines), [*cases, "join before close", *late]


def _case(rng, method):
    function = f"FUNCTIONS[{rng.choice(['plain', 'plain', 'partial', 'method'])!r}]"
    if method.startswith("apply"):
        item = rng.choice([rng.randrange(3000), rng.choice(FAILING_ITEMS)])
        rest = rng.choice([f"({item},), {{}}", f"[{item}], {{'extra': 1}}", f"(), {{'item': {item}}}"])
    else:
        chunksize = rng.choice([1, 1, 2, 7, 1000] + [None] * 3 * (not method.startswith("imap")))
        rest = f"{_iterable(rng, method, chunksize)}, {chunksize}"
    call = f"pool.{method}, {function}, {rest}"
    if method.startswith("imap"):
        order = "list" if method == "imap" else "sorted"
        return f"lambda results=pool.{method}({function}, {rest}): {order}(drain(results))"
    if method.endswith("_async"):
        return f"begin({call})"
    return f"lambda done=attempt({call}): done"


def _iterable(rng, method, chunksize):
    items = [str(rng.randrange(200)) for _ in range(rng.choice([0, 1, 5, 30, 120]))]
    wrappers = ["list", "tuple", "iter"]
    if method.startswith("imap") and chunksize == 1:
        failures = rng.randrange(4)
        wrappers += ["raising", "SizedRaising"]
    elif method == "imap_unordered":  # It ends at a failed chunk, and the results before that depend on timing.
        failures = 0
    else:
        failures = rng.randrange(2)
        if not failures and method in ("imap", "map", "starmap"):
            wrappers.append("raising")
    for _ in range(failures):
        items.insert(rng.randint(0, len(items)), rng.choice(FAILING_ITEMS))
    if method.startswith("starmap"):
        items = [rng.choice([f"({item},)", f"[{item}, 2]"]) for item in items]
    return f"{rng.choice(wrappers)}([{', '.join(items)}])"
