"""Which calls `resume=` takes for the same. Each version of a script runs in its own process."""

import random

import numpy
import pytest
from tests.cluster.running import script

from tasksprint.executor.resume import seeded

HELPERS = """
RATE = 2
OTHER = 1
def scaled(x):
    return x * RATE
"""
SCRIPT = """
import dataclasses, enum, functools, logging, random, re, threading
import numpy
import helpers
from tasksprint.executor.caller_code.sameness import Walk, describe

WORDS, UNUSED, TABLE = {"a", "b", "c", "d"}, 1, numpy.arange(100_000)
log, lock, PATTERN = logging.getLogger("scan"), threading.Lock(), re.compile("a+")

class Kind(enum.Enum):
    FAST = 1

@dataclasses.dataclass
class Model:
    size: int = 3
    def area(self):
        return self.size ** 2

@functools.lru_cache
def slow(x):
    return x + 10 if x < 5 else slow(x - 1)

def timed(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args) + 20
    return wrapper

@timed
def work(x, extra=30):
    from lazy import LIMIT
    with lock:
        log.info("%s", PATTERN)
    return helpers.scaled(x), len(WORDS), TABLE[x], Model().area(), slow(x), Kind.FAST, x in {"p", "q"}, random.random()

print(describe((work, Model(4), frozenset("xyz")), Walk(None)).digest.hex())
"""
FILES = {"script.py": SCRIPT, "helpers.py": HELPERS, "lazy.py": "LIMIT = 40\n"}


def digest(folder, old="", new="", hash_seed="1"):
    assert not old or sum(text.count(old) for text in FILES.values()) == 1
    folder.mkdir(exist_ok=True)
    for name, text in FILES.items():
        (folder / name).write_text(text.replace(old, new) if old else text)
    done = script(folder, (folder / "script.py").read_text(), PYTHONHASHSEED=hash_seed, PYTHONDONTWRITEBYTECODE="1")
    assert done.stderr == ""
    return done.stdout


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return digest(tmp_path_factory.mktemp("original"))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("", ""),
        ("    with lock:", "\n\n    # A comment.\n    with (\n        lock\n    ):"),
        ('"d"}, 1,', '"d"}, 2,'),
        ("OTHER = 1", "OTHER = 2\ndef unused(): pass"),
        ("LIMIT = 40", "# A comment.\nLIMIT = (40)"),
        ("print(", "slow(9)\nprint("),
    ],
)
def test_what_a_call_cannot_notice_does_not_count(tmp_path, original, old, new):
    assert digest(tmp_path, old, new, hash_seed="2") == original


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("RATE = 2", "RATE = 3"), ("x * RATE", "x + RATE"), ('"d"', '"e"'), ("100_000)", "100_000) * 2"),
        ("** 2", "** 3"), ("int = 3", "int = 5"), ("+ 10", "+ 11"), ("+ 20", "+ 21"), ("=30", "=31"), ("40", "41"),
        ("FAST = 1", "FAST = 2"), ('"a+"', '"a*"'), ('"q"', '"r"'), ("Model(4)", "Model(4.0)"), ("xyz", "xy"),
    ],
)  # fmt: skip
def test_all_that_a_call_can_reach_counts(tmp_path, original, old, new):
    assert digest(tmp_path, old, new) != original


@pytest.fixture
def generators():
    state, generator = random.getstate(), numpy.random.get_bit_generator()
    random.seed()
    numpy.random.set_bit_generator(numpy.random.MT19937())
    yield
    random.setstate(state)
    numpy.random.set_bit_generator(generator)


@pytest.mark.usefixtures("generators")
@pytest.mark.parametrize("draws", [0, 1, 312, 5_000])
@pytest.mark.parametrize("seed", [None, 0, 42, -7, 1.5, "text", 2**200])
def test_a_seed_of_random_is_recognized_after_draws(seed, draws):
    random.seed(seed)
    for _ in range(draws):
        random.random()
    assert list(seeded.seeded_states()) == ["random"] * (seed is not None)


@pytest.mark.usefixtures("generators")
def test_a_seed_of_numpy_is_recognized():
    numpy.random.random(1_000)
    before = list(seeded.seeded_states())
    numpy.random.seed(3)
    assert (before, list(seeded.seeded_states())) == ([], ["numpy.random"])
