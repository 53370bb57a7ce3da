"""SQLite databases with a write-ahead log that the script has open."""

import os
import sqlite3
from contextlib import closing
from functools import partial

import pytest
from tests.trees.two_sides import Worker, in_child

from tasksprint.trees.conflicts import Conflict

COUNT = "select count(*) from t"


def run(statement, name="db"):
    with closing(sqlite3.connect(name, uri=True, autocommit=True)) as database:
        return database.execute(statement).fetchall()


def opened(*statements):
    database = sqlite3.connect("db", autocommit=True)
    for each in ("pragma journal_mode=wal", "create table t (n)", "insert into t values (1)", *statements):
        database.execute(each).fetchall()
    return database


@pytest.mark.parametrize(
    "statements",
    [
        [],
        ["pragma wal_checkpoint(truncate)"],
        ["update t set n = zeroblob(3000000)", "pragma wal_checkpoint(restart)", "update t set n = 2", "vacuum"],
        ["pragma cache_size=1", "begin", "insert into t values (zeroblob(1000000))"],
    ],
    ids=["in the log", "empty log", "restarted log", "uncommitted"],
)
@pytest.mark.parametrize(("name", "outputs"), [("db", None), ("file:db?mode=ro", None), ("db", ["out"])])
@in_child
def test_a_call_that_only_reads_changes_nothing(new_script, statements, name, outputs):
    database = opened(*statements)
    worker, count = Worker(new_script(outputs=outputs)), partial(run, COUNT, name)
    assert worker.run(count) == worker.run(count) == ([(1,)], b"")
    database.execute("rollback" if database.in_transaction else "select 1").execute("insert into t values (2)")
    assert worker.run(count) == ([(2,)], b"")


@pytest.mark.parametrize("statement", ["insert into t values (2)", "update t set n = 2", "pragma journal_mode=delete"])
@pytest.mark.parametrize("statements", [[], ["pragma wal_checkpoint(truncate)"]])
@in_child
def test_a_call_that_writes_is_refused(new_script, statements, statement):
    database = opened(*statements)
    with pytest.raises(Conflict, match="which the script has open"):
        Worker(new_script()).call(partial(run, statement))
    assert database.execute("select n from t").fetchall() == [(1,)]


@pytest.mark.parametrize("is_link", [False, True])
@in_child
def test_a_database_that_is_named_or_linked_comes_with_its_log(new_script, is_link):
    if is_link:
        os.symlink("../real", "db")
    opened().close()
    worker, count = Worker(script := new_script(None if is_link else ["db"])), partial(run, COUNT)
    assert worker.run(count)[0] == [(1,)]
    with closing(sqlite3.connect(script.here / "db", autocommit=True)) as database:
        for number in 2, 3:
            database.execute("insert into t values (0)")
            assert worker.run(count) == ([(number,)], b"")
        if is_link:  # The new file must not get the log of the link's target.
            os.chdir(script.here)
            os.unlink("db")
            opened().close()
            assert worker.run(count)[0] == [(1,)]
