"""How `resume=` compares a recorded file with the present one after another machine's write, or a power failure."""

import os

import pytest

from tasksprint.basics import attribute_cache
from tasksprint.executor.resume import file_states
from tasksprint.observer.events import stamp_of
from tasksprint.worker.uses.facts import digest_of, state_of

SIZE = 2 * file_states.READ_BYTES


@pytest.fixture
def recorded(tmp_path):
    (path := tmp_path / "file").write_bytes(b"1" * SIZE)
    return path, state_of(stamp_of(bytes(path)), digest_of(bytes(path), 0, SIZE))


def test_a_write_that_only_the_server_knows_of_is_a_change(recorded, monkeypatch):
    path, state = recorded
    assert not file_states.difference(bytes(path), state)
    monkeypatch.setattr(attribute_cache, "refresh", lambda it: it == bytes(path) and path.write_text("other"))
    assert file_states.difference(bytes(path), state) == file_states.CHANGED


def test_so_is_a_new_entry(tmp_path, monkeypatch):
    monkeypatch.setattr(attribute_cache, "refresh", lambda it: it == bytes(tmp_path) and (tmp_path / "new").touch())
    assert file_states.difference(bytes(tmp_path / "new"), None) == file_states.APPEARED


def test_an_output_whose_data_has_not_reached_the_disk_has_changed(recorded):
    path, state = recorded
    os.truncate(path, 0)
    assert file_states.difference(bytes(path), state) == file_states.CHANGED
