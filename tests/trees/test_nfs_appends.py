"""Each append on NFS holds a lock. A local directory stands in for NFS, so the tests look at the lock itself."""

import fcntl
import gzip
import io
import logging
import os
import pickle
import signal
from functools import wraps
from pathlib import Path

import pytest
from tests.trees.two_sides import in_child

from tasksprint.trees import nfs_appends, sharing


def mounted(kind):
    """Run a test in a process of its own, whose directory has this type of file system."""

    def decorate(test):
        @wraps(test)
        def run(**named):
            os.chdir(named["tmp_path"])
            sharing.mounts = lambda: {"/": ("ext4", []), os.getcwd(): (kind, [])}
            nfs_appends.lock_appends.cache_clear()  # An Executor of an earlier test may have called it.
            test(**named)

        return in_child(run)

    return decorate


def waits_for_the_lock(append):
    """Return whether a write to `log` pauses while another machine has the lock, and arrives afterwards."""
    pauses, other = [], os.open("log", os.O_WRONLY | os.O_CREAT)
    fcntl.fcntl(other, fcntl.F_OFD_SETLK, nfs_appends._request(fcntl.F_WRLCK))
    nfs_appends.time.sleep = lambda _: pauses.append(os.path.getsize("log")) or os.close(other)
    append()
    assert os.path.getsize("log")
    return pauses == [0]


def with_file(opened, data):
    with opened as file:
        file.write(data)


def with_logging():
    (handler := logging.FileHandler("log")).emit(logging.makeLogRecord({"msg": "line"}))
    handler.close()


APPENDS = {
    "text": lambda: with_file(open("log", "a"), "line"),
    "unbuffered": lambda: with_file(Path("log").open(mode="ab", buffering=0), b"line"),
    "descriptor": lambda: with_file(os.fdopen(os.open("log", os.O_RDWR | os.O_APPEND), "a+"), "line"),
    "gzip": lambda: with_file(gzip.open("log", "at"), "line"),
    "logging": with_logging,
}


@pytest.mark.parametrize("way", APPENDS)
@mounted("nfs4")
def test_an_append_waits_for_that_of_another_machine(tmp_path, way):
    nfs_appends.lock_appends(has_open_files=False)
    assert waits_for_the_lock(APPENDS[way])


@mounted("nfsd")
def test_so_does_one_on_the_server_to_a_file_that_was_open_before(tmp_path):
    with open("log", "a") as log:
        nfs_appends.lock_appends(has_open_files=True)
        assert waits_for_the_lock(lambda: print(file=log, flush=True))
        with open("log", "a") as other:
            fcntl.lockf(other, fcntl.LOCK_EX | fcntl.LOCK_NB)  # Ours has been released.


@mounted("lustre")
def test_nothing_changes_without_nfs(tmp_path):
    real = open
    nfs_appends.lock_appends(has_open_files=True)
    assert open is real is io.open


@mounted("nfs")
def test_a_program_that_locks_the_file_itself_keeps_its_lock(tmp_path):
    nfs_appends.lock_appends(has_open_files=False)
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.alarm(20)
    with open("log", "a") as log, open("log", "a") as other:
        fcntl.lockf(log, fcntl.LOCK_EX)
        print("line", file=log, flush=True)
        with pytest.raises(BlockingIOError):
            fcntl.fcntl(other, fcntl.F_OFD_SETLK, nfs_appends._request(fcntl.F_WRLCK))
    assert Path("log").read_text() == "line\n"


@mounted("nfs")
def test_open_and_its_files_behave_as_before(tmp_path):
    nfs_appends.lock_appends(has_open_files=False)
    holder = type("Holder", (), {"opener": open})()
    assert pickle.loads(pickle.dumps(open)) is open is io.open
    with pytest.warns(ResourceWarning):
        holder.opener("log", "a").write("line")
    assert Path("log").read_text() == "line"
    with open("log", "ab", buffering=0) as file:
        assert type(file) is io.FileIO
    with pytest.raises(ValueError, match="closed file"):
        file.write(b"late")
