"""The files of --results are replaced only when the new ones are complete."""

import errno
from types import SimpleNamespace

import pytest

from tasksprint.apps.commands.placeholders import Syntax
from tasksprint.shell_map.errors import MapError
from tasksprint.shell_map.output.printer import ResultFiles


def test_a_failed_write_leaves_the_earlier_files_and_nothing_that_resume_would_skip(tmp_path):
    def broken():
        yield b"half"
        raise OSError(errno.ENOSPC, "No space left on device")

    def outcome(errors):
        job = SimpleNamespace(number=1, records=[["x"]])
        return SimpleNamespace(job=job, request=SimpleNamespace(slot=1), output=lambda stream: errors)

    files = ResultFiles(str(tmp_path), Syntax({}, []), [])
    with pytest.raises(MapError, match="No space left"):
        files.save(outcome([]), broken())
    assert not files.has(outcome([]).job)
    files.save(outcome([b"old"]), [b"old"])
    for errors, stdout in ((broken(), [b"new"]), ([b"new"], broken())):
        with pytest.raises(MapError, match="No space left"):
            files.save(outcome(errors), stdout)
        found = {path.name: path.read_bytes() for path in (tmp_path / "1/x").iterdir()}
        assert found == {"stdout": b"old", "stderr": b"old", "seq": b"1"}
