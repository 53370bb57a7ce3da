"""Replacing a local output, with a failure, Ctrl-C or a kill at each file operation."""

import errno
import io
import itertools
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tasksprint.data.inputs.listing import InputError, listed
from tasksprint.storage import StorageError
from tasksprint.storage.publish import MARKER, publish

pytestmark = pytest.mark.warns

OLD = {"a": b"old", "sub/b": b"old"}
NEW = {"a": b"new", "c": b"new"}
OPERATIONS = [(io, "open"), *((os, name) for name in ("open", "mkdir", "rename", "unlink", "rmdir", "fsync"))]


@pytest.fixture(autouse=True)
def no_waiting_for_the_disk(monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)


def content(folder):
    files = (path for path in folder.rglob("*") if path.is_file() and path.name != MARKER)
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


def publish_with_fault(target, broken, fault, *, lasts=False):
    """Publish NEW, and call `fault` before the operation with the number `broken`. Return whether it was reached."""
    operations = itertools.count()

    def faulty(original):
        def operation(*args, **options):
            if (now := next(operations)) == broken or (lasts and now > broken):
                fault()
            return original(*args, **options)

        return operation

    with pytest.MonkeyPatch.context() as patch:
        for module, name in OPERATIONS:
            patch.setattr(module, name, faulty(getattr(module, name)))
        publish(target, NEW)
    return next(operations) > broken


def check_what_is_left(target):
    """Check that a whole result can be found, that a failed job keeps it, and that the next job replaces it."""
    place = target
    try:
        list(listed(str(target)))
    except InputError as error:
        place = Path(str(error).rpartition(" result is in ")[2])
    whole = content(place)
    assert whole in (OLD, NEW)
    aside = target.with_name(".out.old")
    assert not aside.exists() or content(aside) == OLD
    target.mkdir(exist_ok=True)  # Scripts often begin with `mkdir -p`.
    with pytest.raises(StorageError):
        publish(target, {"a": target.parent / "missing"})
    assert content(target) == whole
    publish(target, OLD)
    assert content(target) == OLD and list(target.parent.iterdir()) == [target]


@pytest.mark.integration
@pytest.mark.parametrize("lasts", [False, True], ids=["once", "from then on"])
@pytest.mark.parametrize("error", [OSError(errno.EIO, "I/O error"), KeyboardInterrupt()], ids=["failure", "Ctrl-C"])
def test_an_error_at_any_operation_leaves_a_whole_result_and_says_where(tmp_path, error, lasts):
    def fault():
        raise error.with_traceback(None)

    target = tmp_path / "out"
    publish(target, OLD)
    for broken in itertools.count():
        try:
            if not publish_with_fault(target, broken, fault, lasts=lasts):
                break
        except StorageError as failure:
            what, is_named, place = str(failure).rpartition(" result is in ")
            assert content(Path(place) if is_named else target) == (NEW if what.endswith("new") else OLD)
        except KeyboardInterrupt:
            pass
        assert lasts or target.exists()
        check_what_is_left(target)
    assert broken > 25


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_kill_at_any_operation_leaves_a_whole_result(tmp_path):
    target = tmp_path / "out"
    publish(target, OLD)
    for broken in itertools.count():
        code = subprocess.run([sys.executable, __file__, target, str(broken)]).returncode
        assert code in (0, -signal.SIGKILL)
        check_what_is_left(target)
        if not code:
            break
    assert broken > 25


if __name__ == "__main__":
    publish_with_fault(Path(sys.argv[1]), int(sys.argv[2]), lambda: os.kill(os.getpid(), signal.SIGKILL))
