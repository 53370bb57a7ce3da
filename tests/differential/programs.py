"""Hypothesis strategies for small programs, with sizes and counts on both sides of the Executor's thresholds."""

from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from hypothesis import strategies as st

from tasksprint import limits
from tasksprint.executor.caller_code import context
from tasksprint.executor.map import items, map_iterator
from tasksprint.executor.pickling import pickles
from tasksprint.executor.runtime import call_runner
from tasksprint.pickling import blobs, file_memory

SIZES = [
    blobs.BUFFER_BYTES, blobs.SMALL_BYTES, pickles.LARGE_ARRAY_BYTES, limits.SMALL_PIECE_BYTES,
    limits.INLINE_HASH_BYTES, limits.CHUNK_BYTES, file_memory.MAP_BYTES,
]  # fmt: skip
LARGE_SIZES = [limits.FRAME_BYTES, limits.BLOCK_BYTES]
PACKAGE_SIZES = [context.INLINE_ARCHIVE_BYTES, context.LOGGED_PART_BYTES, context.LOGGED_BYTES]
COUNTS = [call_runner.FETCHES, pickles.ARRAYS_KEPT]
RANGE_ITEMS = 30
LARGE_COUNTS = [map_iterator.AHEAD, 3_000]
DTYPES = [
    "?",
    "u1",
    ">i4",
    "f2",
    "f8",
    "c16",
    "M8[ns]",
    "m8[D]",
    "S3",
    "U2",
    "O",
    "V8",
    [("x", "f8"), ("when", "M8[s]")],
]
LAYOUTS = ["plain", "fortran", "transposed", "strided", "reversed", "read-only", "masked", "field"]
LIBRARIES = {"pandas": "frame", "pyarrow": "arrow", "scipy": "sparse"}
HOLDERS = [
    "{}", "{}", "{}", "[{}, None]", "{{'key': {}}}", "Point({})", "Frozen({})", "Pair({})", "Square({})",
    "Square.Corner({})", "lab.tools.Sample({})", "collections.deque([{}])",
]  # fmt: skip
FUNCTIONS = [
    "echo", "inspect", "decorated", "with_cache", "dispatched", "with_default", "with_global", "with_registry",
    "with_prepared", "with_pickle", "Point", "lab.tools.Sample", "lab.tools.with_data", "lab.tools.with_plugin",
]  # fmt: skip
ERRORS = ["plain", "formats", "module", "os", "unicode", "json", "group", "exit"]
TOOLS = """
import hashlib, importlib, importlib.resources

PREPARED = False

class Sample:
    def __init__(self, x):
        self.x = x

class LabError(Exception):
    pass

def with_data(value):
    return hashlib.sha256(importlib.resources.files("lab").joinpath("data/table.bin").read_bytes()).digest(), value

def with_plugin(value):
    return importlib.import_module("lab." + "plugin").NAME, value
"""


@dataclass(frozen=True)
class Program:
    cases: tuple[str, ...]  # The source code of each case: (how to call, function, argument factory, count).
    table: str  # The source code of the value of the global variable TABLE.
    initargs: str
    package_bytes: int

    def write(self, folder):
        """Write the script and its package, and return the script's path."""
        import numpy

        (folder / "lab" / "data").mkdir(parents=True)
        for name, text in {"__init__.py": "", "tools.py": TOOLS, "plugin.py": "NAME = 'plugin'\n"}.items():
            (folder / "lab" / name).write_text(text)
        (folder / "lab" / "data" / "table.bin").write_bytes(numpy.random.default_rng(0).bytes(self.package_bytes))
        cases = "".join(f"    {case},\n" for case in self.cases)
        ending = f"n = 0\nTABLE = {self.table}\nCASES = [\n{cases}]\nmain(CASES, {self.initargs})\n"
        (folder / "script.py").write_text(Path(__file__).with_name("prelude.py").read_text() + ending)
        return folder / "script.py"


def around(thresholds, distances):
    return st.builds(lambda at, by: max(at + by, 0), st.sampled_from(thresholds), st.sampled_from(distances))


def sizes(thresholds):
    """Return a strategy for sizes near the thresholds, allowing for a few hundred bytes of pickle overhead."""
    return st.one_of(st.integers(0, 100), around(thresholds, [-1_000, -200, -40, -16, -1, 0, 1, 16, 1_000]))


@st.composite
def values(draw, size):
    """Draw the source code of a value, in which `n` is the number of the call."""
    libraries = [f"{make}({size}, n)" for library, make in LIBRARIES.items() if find_spec(library)]
    arrays = st.builds(
        "array({!r}, {!r}, {}, n)".format, st.sampled_from(DTYPES), st.sampled_from(LAYOUTS), st.just(size)
    )
    others = [f"noise({size}, n)", f"bytearray(noise({size}, n))", f"'é\\udc80' * ({size} // 5) + str(n)"]
    others += [f"list(range(n, n + {min(size, 1 << 18)} // 3))", *libraries]
    small = ["n", "None", "2**70 + n", "float('nan')", "Planet.MARS", "decimal.Decimal(n)", "fractions.Fraction(n, 3)"]
    value = draw(st.one_of(arrays, st.sampled_from(others), st.sampled_from(small)))
    return draw(st.sampled_from(HOLDERS)).format(value)


@st.composite
def cases(draw, is_large, in_ranges=False):
    size = draw(sizes(SIZES + LARGE_SIZES * is_large))
    count = draw(st.one_of(st.integers(1, 4), st.integers(1, 4), around(COUNTS + LARGE_COUNTS * is_large, [-1, 0, 1])))
    count = max(min(count, (64 if is_large else 4) * limits.MIB // (size + 1)), 1)
    how = draw(st.sampled_from(["submit", "map", "same", "generator", "chunks", "put", "future"]))
    if in_ranges:
        how, size, count = "ranges", draw(sizes([pickles.SPOOLED_BYTES, items.ITEM_BYTES])), RANGE_ITEMS
    load = draw(values(draw(sizes(SIZES if count < 10 else SIZES[:2]))))
    functions = [
        # With "put" and "chunks", calls share their arguments, so they must not mutate them.
        st.sampled_from(FUNCTIONS + ["changes"] * (how not in ("put", "chunks"))),
        st.sampled_from([f"Walker({load})", f"Walker({load}).walk", f"functools.partial(Pair, {load})"]),
        st.sampled_from(ERRORS).map("functools.partial(fails, {!r})".format),
        st.sampled_from(ERRORS).map("functools.partial(sometimes_fails, {!r})".format),
    ]
    function = draw(st.one_of(functions[0], *functions))
    return f"({how!r}, {function}, lambda n: {draw(values(size))}, {count})"


def programs(case_count, *, is_large):
    anything = sizes(SIZES).flatmap(values)
    many = st.tuples(*(cases(is_large, in_ranges=number % 3 == 2) for number in range(case_count)))
    return st.builds(Program, many, anything, anything, sizes(PACKAGE_SIZES))
