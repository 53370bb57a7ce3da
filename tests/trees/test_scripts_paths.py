"""Without namespaces, the paths that a call makes absolute and writes to binary files."""

import gzip
import os
import pickle
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from tests.trees.two_sides import Worker, in_child

from tasksprint.trees.delivery import Refused

CONNECTIONS = []


def to_pickle(path):
    with open("out", "ab") as file:
        pickle.dump([Path(path)], file)


def to_array(path):
    Path("out").write_bytes(pickle.dumps(path.encode("utf-32-le")))


def to_gzip(path):
    with gzip.open("out", "at") as file:
        file.write("." * ((1 << 20) - 9) + path)


def to_database(path):
    with closing(sqlite3.connect("out")) as database, database:
        database.execute("create table if not exists t (path)").execute("insert into t values (?)", [path])


def to_log_of_database(path):
    if not CONNECTIONS:
        CONNECTIONS.append(sqlite3.connect("out", autocommit=True))
        CONNECTIONS[0].executescript("pragma journal_mode=wal; create table t (path)")
    CONNECTIONS[0].execute("insert into t values (?)", [path])


@pytest.mark.parametrize("store", [to_pickle, to_array, to_gzip, to_database, to_log_of_database])
@in_child
def test_the_copys_path_in_a_binary_file_is_an_error(new_script, store):
    worker = Worker(script := new_script())
    worker.call(lambda: store("input"))
    before = (script.here / "out").read_bytes()
    with pytest.raises(Refused, match=r"'out.*' has an absolute path into the copy.*store relative paths"):
        worker.call(lambda: store(os.path.abspath("input")))
    assert (script.here / "out").read_bytes() == before


@pytest.mark.parametrize("start", [b"\x7fELF\0", b"\x1f\x8b\x08\0"], ids=["debug information", "damaged gzip"])
@in_child
def test_other_binary_files_arrive_as_they_are(new_script, start):
    worker = Worker(script := new_script())
    size = worker.call(lambda: Path("out").write_bytes(start + os.getcwdb()))
    assert (script.here / "out").stat().st_size == size
