"""Stored digests are the same on every version of Python, and in every later release.

If a value here changes, stored results are computed again. That needs a migration, and not a new value.
"""

import json
import sys

import pytest
from tests.cluster.running import script

SCRIPT = """
import collections, contextlib, dataclasses, enum, functools, json, pathlib, typing
from tasksprint import Executor
from tasksprint.executor.caller_code import code_digest
from tasksprint.executor.caller_code.sameness import Walk, describe

RATE = 2
Pair = collections.namedtuple("Pair", "left right", defaults=[0])

class Row(typing.NamedTuple):
    size: int = 1

class Kind(enum.Flag):
    FAST = 1

@functools.total_ordering
@dataclasses.dataclass
class Model:
    size: int | None = 3
    tags: list[str] = dataclasses.field(default_factory=list)

    def __lt__(self, other):
        match other:
            case Model(size=None) | None:
                return f"{self.size!r:>{RATE}}"[1:]

@contextlib.contextmanager
def opened():
    import os.path
    yield any(each for each in {**{}, -1: ...})

def adder(amount):
    def add(*_):
        with opened():
            return [amount + RATE, Model, Row, Kind.FAST, Pair]
    return add

values = adder(1), Model(), Pair(1), Row(), Kind.FAST, pathlib.PurePosixPath("a/b"), lambda: RATE
"""
OF_RECORD = "print(json.dumps([describe(values, Walk(None)).digest.hex(), code_digest.of_callable(Model)]))"
OF_CACHE = """
with Executor(1) as ex:
    print(ex.options(cache="v1").submit(values[0], *values[1:]).identity)
"""


def test_the_digests_of_resume_and_of_code_stay_the_same(tmp_path):
    found = json.loads(script(tmp_path, SCRIPT + OF_RECORD).stdout)
    assert found == ["8c0508083066bf9799ec795bca9497e5", "9de918efaa91a738188e1e08dec33a92"]


def test_a_cache_key_stays_the_same(tmp_path):
    found = script(tmp_path, SCRIPT + OF_CACHE).stdout
    assert found == "a23c2f0ec7301f7cffc6109792b5f7a4e3b109c1433679b2d93fbf90e0b8f368\n"


OF_REACHED = """
def local():
    @dataclasses.dataclass
    class Local:
        size: int = 1
    return Local(), collections.namedtuple("Near", "a")(1)

with Executor(1) as ex:
    print(*(key.code for key in ex.options(cache="v1").submit(values[0], *values[1:], local()).cache_keys.values()))
"""


def test_the_digest_of_what_a_cached_call_reaches_stays_the_same(tmp_path):
    assert script(tmp_path, SCRIPT + OF_REACHED).stdout == "2f052e960b0f3a9c6a0e8dc607ea71e7\n"


MODELS = """
import dataclasses, json, typing
import attrs, msgspec, pydantic
from tasksprint import Executor
from tasksprint.executor.caller_code.sameness import Walk, describe

LIMIT, T = 1, typing.TypeVar("T")
type Sizes = list[int]

def checked(value):
    return value

class Inner(pydantic.BaseModel):
    size: typing.Annotated[int, pydantic.AfterValidator(checked)] = LIMIT
    below: list["Inner"] = pydantic.Field(default_factory=lambda: [])

class Outer[S](pydantic.BaseModel):
    inner: Inner | None = None
    item: S | None = None
    sizes: Sizes = []

class Row(msgspec.Struct):
    size: int = LIMIT
    tags: list = []

@attrs.define
class Slotted:
    size: int = LIMIT

@dataclasses.dataclass
class Box(typing.Generic[T]):
    size: int = LIMIT

def work(_):
    pass

values = Outer(), Slotted(), Box()
with Executor(1) as ex:
    calls = [ex.options(cache="v1").submit(work, each) for each in values]
    calls[0].exception()  # Only its key matters here. A worker cannot load the script's `type` alias.
keys = [each.identity for each in calls]
print(json.dumps(keys + [describe(each, Walk(None)).digest.hex() for each in (*values, Row())]))
"""


@pytest.mark.integration
def test_the_digests_of_models_change_only_with_their_fields(tmp_path):
    pytest.importorskip("attrs"), pytest.importorskip("pydantic")
    edits = ("", ""), ("", ""), ("T = 1,", "T = 2,"), ("[int, pyd", "[float, pyd"), ("size: int", "size: float")
    first, again, default, nested, kind = (json.loads(script(tmp_path, MODELS.replace(*it)).stdout) for it in edits)
    assert first == again
    assert not set(first) & set(default)
    assert not set(first) & set(nested) & set(kind)


TODAYS = """
lazy import statistics
lazy from helpers import RATE
from tasksprint.executor.caller_code.sameness import Walk, describe
MISSING, TABLE = sentinel("MISSING"), frozendict(a={"x", "y", "z"})

def work(default=MISSING):
    return statistics.median([RATE]), TABLE

print(describe(work, Walk(None)).digest.hex(), "statistics" in __import__("sys").modules)
"""


@pytest.mark.skipif(sys.version_info < (3, 15), reason="needs Python 3.15")
def test_resume_compares_lazy_imports_sentinels_and_frozendicts(tmp_path):
    def digest(text=TODAYS, rate=1, seed="1"):
        (tmp_path / "helpers.py").write_text(f"RATE = {rate}")
        return script(tmp_path, text, PYTHONHASHSEED=seed).stdout

    assert digest() == digest(seed="2") and digest().endswith("False\n")
    assert len({digest(), digest(rate=2), digest(TODAYS.replace('"z"', '"w"'))}) == 3
