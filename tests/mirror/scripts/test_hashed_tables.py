"""A table that the script has built with the `hash` of texts comes from an import, or searching it raises."""

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

LAB = """
SHARED = {}
def register(word): SHARED[hash(word)] = word
def has(word): return hash(word) in SHARED
class Filter:
    def __init__(self, words=()):
        self.bits = bytearray(99_999)
        for word in words:
            self.add(word)
    def add(self, word): self.bits[hash(word) % 99_999] = 1
    def __setitem__(self, word, _): self.add(word)
    def __contains__(self, word): return self.bits[hash(word) % 99_999]
"""
TEXT = """
import collections, lab, os, random, tasksprint, zlib
WORDS, CACHE = ["ash", "birch", "cedar"], {{}}
def bucket(word): return hash(word) % 99_999
def fill(table, words):
    for word in words:
        key = bucket(word)
        table[key] = word
def cached(word):
    if (key := hash(word)) not in CACHE:
        CACHE[key] = word.upper()
    return CACHE[key]
{top}
def has(word): return bool({search})
if __name__ == "__main__":
    {guarded}
    with tasksprint.Executor(1, initializer=globals().get("start")) as ex:
        print(sum(ex.map(has, WORDS)))
"""
IN_TABLE = "hash(word) in TABLE"
TABLES = {
    "dict": ("TABLE = {\n hash(it): it\n for it in WORDS\n}", IN_TABLE),
    "generator": ("TABLE = set(hash(it) for it in WORDS)", IN_TABLE),
    "map": ("TABLE = frozenset(map(bucket, WORDS))", "bucket(word) in TABLE"),
    "loop": (
        "TABLE = collections.defaultdict(list)\nfor it in WORDS:\n at = hash((it, 1))\n TABLE[at].append(it)",
        "TABLE[hash((word, 1))]",
    ),
    "shared items": (
        "ITEMS = [[it] for it in WORDS]\nTABLE = {hash(it[0]): it for it in ITEMS}",
        "any(TABLE[hash(word)] is it for it in ITEMS)",
    ),
    "function": ("TABLE = {}\nfill(TABLE, WORDS)", "bucket(word) in TABLE"),
    "constructor": ("TABLE = lab.Filter(WORDS)", "word in TABLE"),
    "method": ("TABLE = lab.Filter()\nfor it in WORDS:\n TABLE.add(it)", "word in TABLE"),
    "item": ("TABLE = lab.Filter()\nfor it in WORDS:\n TABLE[it] = 1", "word in TABLE"),
}
# These do not depend on the worker's hash of a text, wherever they are built.
RIGHT = {
    "numbers": (
        "TABLE = {hash((len(it), 1)): random.random() for it in WORDS}\nSUM = sum(TABLE.values())",
        "hash((len(word), 1)) in TABLE and SUM == sum(TABLE.values())",
    ),
    "only read": ("TABLE = {hash(it): it for it in WORDS}", "word in TABLE.values()"),
    "cache": ("cached('ash')", "cached(word)"),
    "other table": ("TABLE = {it: 1 for it in WORDS}\nKEY = hash('a')", "TABLE[word] and hash(word) == hash(word)"),
    "key's own hash": (
        "class Key(str):\n def __hash__(self): return hash(str(self))\nTABLE = {*map(Key, WORDS)}",
        "Key(word) in TABLE and bucket(word) >= 0",
    ),
    "initializer": ("lab.register('ash')\ndef start(): [lab.register(it) for it in WORDS]", "lab.has(word)"),
    "checksum": ("hash = zlib.crc32\nTABLE = {hash(it.encode()) for it in WORDS}", "hash(word.encode()) in TABLE"),
}


def run(folder, lines, search, *, is_guarded=False, **variables):
    (folder / "lab.py").write_text(LAB)
    top, guarded = ("", lines.replace("\n", "\n    ")) if is_guarded else (lines, "pass")
    done = script(folder, TEXT.format(top=top, guarded=guarded, search=search), **variables)
    assert (done.stdout, done.stderr) == ("3\n", "")


@pytest.mark.parametrize("name", TABLES)
def test_a_table_comes_from_the_top_level_and_is_an_error_under_the_guard(tmp_path, name):
    run(tmp_path, *TABLES[name])
    with refused("has computed TABLE with `hash`", 'state="spawn"'):
        run(tmp_path, *TABLES[name], is_guarded=True)


@pytest.mark.parametrize("name", RIGHT)
@pytest.mark.parametrize("is_guarded", [False, True])
def test_other_uses_of_hash_are_not_refused(tmp_path, name, is_guarded):
    run(tmp_path, *RIGHT[name], is_guarded=is_guarded)


@pytest.mark.parametrize(
    "line",
    ["for it in WORDS: lab.register(it)", "from lab import SHARED; fill(SHARED, WORDS)", "fill(lab.SHARED, WORDS)"],
)
def test_a_modules_table_that_the_script_has_filled_is_an_error(tmp_path, line):
    with refused("has computed lab.SHARED with `hash`"):
        run(tmp_path, line, "lab.has(word)")


def test_a_table_of_random_texts_is_an_error(tmp_path):
    with refused("has computed TABLE with `hash`"):
        run(tmp_path, "WORDS = [os.urandom(8).hex() for _ in WORDS]\n" + TABLES["dict"][0], IN_TABLE)


def test_a_call_cannot_hide_the_error(tmp_path):
    lines = "TABLE = {*map(hash, WORDS)}\ndef get(it):\n try: return hash(it) in TABLE\n except Exception: return 0"
    with refused("has computed TABLE with `hash`"):
        run(tmp_path, lines, "get(word)", is_guarded=True)


def test_only_a_seed_from_the_start_of_the_script_makes_the_hashes_agree(tmp_path):
    lines, search = TABLES["dict"]
    run(tmp_path, lines, search, is_guarded=True, PYTHONHASHSEED="7")
    run(tmp_path, f"os.environ['PYTHONHASHSEED'] = '7'\n{lines}", search)


def test_a_lambda_and_a_call_without_hash_can_share_a_worker(tmp_path):
    text = """
        import sqlite3, tasksprint
        TABLE, LINK = {hash("ash"): "ash"}, sqlite3.connect(":memory:")
        if __name__ == "__main__":
            with tasksprint.Executor(1) as ex:
                calls = (lambda: bool(LINK) and len(TABLE)), (lambda: TABLE[hash("ash")]), (lambda: hash("a") * 0)
                print([ex.submit(each).result() for each in calls])
    """
    assert script(tmp_path, text).stdout == "[1, 'ash', 0]\n"


def test_a_script_without_a_guard_gets_the_error_only_for_calls_that_reach_the_table(tmp_path):
    text = """
        import tasksprint
        TABLE = {hash("ash")}
        with tasksprint.Executor(1) as ex:
            print(type(ex.submit(lambda: hash("ash") in TABLE).exception()), ex.submit(lambda: hash("a") * 0).result())
    """
    assert script(tmp_path, text).stdout == "<class 'RuntimeError'> 0\n"


PASSING = """
import tasksprint
WORDS = ["ash", "birch", "cedar"]
def has(table, word): return hash(word) in table
if __name__ == "__main__":
    with tasksprint.Executor(1) as ex:
        print(sum(ex.map(has, [set(map(hash, WORDS))] * 3, WORDS)))
"""
SHARDED = """
import tasksprint
def distinct(lines): return len({hash(line) for line in lines})
if __name__ == "__main__":
    shards = [[], []]
    for line in "a b c a b d".split():
        shards[hash(line) % 2].append(line)
    with tasksprint.Executor(1) as ex:
        print(sum(ex.map(distinct, shards)))
"""


def test_a_call_may_hash_arguments_that_the_script_has_arranged_by_hash(tmp_path):
    assert script(tmp_path, SHARDED).stdout == "4\n"


def test_a_table_among_the_arguments_works_with_a_shared_seed(tmp_path):
    assert script(tmp_path, PASSING, PYTHONHASHSEED="7").stdout == "3\n"
