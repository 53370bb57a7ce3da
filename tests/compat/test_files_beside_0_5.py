"""`files=` works between releases 0.5 and 0.6, and has the same cache keys in both."""

import random

import pytest
from tests.compat.releases import LONG_TIMEOUT, Installation, checkout

SCRIPT = """
import os, sys, zlib
from tasksprint import Executor

def read(path):
    return zlib.crc32(open(path, "rb").read()), os.urandom(8).hex()

if __name__ == "__main__":
    with Executor(sys.argv[1], files=["data"]) as ex:
        assert ex.submit(read, "data").result()[0] == read("data")[0]
        print(ex.options(cache="1").submit(read, "data").result())
"""


@pytest.mark.slow
@pytest.mark.parametrize("earlier", [["coordinator", "client"], ["client"], []], ids=str)
def test_files_arrive_and_cached_results_are_found(earlier, tmp_path):
    release = checkout("0.5", tmp_path / "release")
    variables = {"TASKSPRINT_NO_FALLBACK_WARNING": "1", "TASKSPRINT_LOCAL": "tcp"}
    (work := tmp_path / "work").mkdir()
    (work / "study.py").write_text(SCRIPT)
    (work / "data").write_text(random.Random(0).randbytes(10 << 20).hex())
    variables["TASKSPRINT_HOME"] = str(tmp_path / "home")
    with Installation(work, release, **variables) as old, Installation(work, None, **variables) as new:
        first = old if "coordinator" in earlier else new
        first.start_coordinator(*LONG_TIMEOUT)
        address = first.environment["TASKSPRINT_COORDINATORS"]
        (old if earlier else new).start("client", "client", "--slots", 1, "--coordinators", address)
        assert old.python("study.py", address).stdout == new.python("study.py", address).stdout
