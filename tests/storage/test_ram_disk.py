"""A journal on a RAM disk is written without a thread, and keeps the journal's other guarantees."""

import os
import tempfile
from pathlib import Path

import pytest
from tests.storage.harness import JournalHarness, Power, recovered

from tasksprint.limits import RAM_DISK
from tasksprint.storage.ram_disk import RamDisk, is_on_ram_disk

pytestmark = pytest.mark.usefixtures("_small_segments")


def test_writes_are_reported_from_the_event_loop_and_recovered(tmp_path):
    harness = JournalHarness(tmp_path, disk=RamDisk())
    records = [b"record %d" % number * 20 for number in range(300)]
    for number, record in enumerate(records):
        reported = list(harness.durable)
        harness.append(record, quiet=number % 3 == 0)
        assert harness.durable == reported, "the callback must not run inside append"
        if number % 5 == 0:
            harness.journal.request_notification()
            harness.settle()
    harness.settle()
    harness.die()
    assert recovered(tmp_path) == (records, None)


def test_a_failed_write_is_reported_even_if_it_is_quiet(tmp_path, monkeypatch):
    harness = JournalHarness(tmp_path, disk=RamDisk())
    with monkeypatch.context() as patch:
        Power(patch).cut_after(0)
        harness.append(b"quiet", quiet=True)
        harness.until(lambda: bool(harness.failures))
    assert harness.durable == []
    harness.journal.close()


@pytest.mark.skipif(not os.path.ismount(RAM_DISK), reason="needs a RAM disk")
def test_only_directories_on_the_ram_disk_count():
    with tempfile.TemporaryDirectory(dir=RAM_DISK) as folder:
        assert is_on_ram_disk(Path(folder))
        assert not is_on_ram_disk(Path(folder, "missing"))
    assert not is_on_ram_disk(Path("/"))
