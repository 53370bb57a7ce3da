"""Tests that a client avoids a coordinator whose members are behind those that it has seen."""

from tasksprint.client.connection.members_seen import NAME, why_outdated


def test_a_coordinator_that_is_behind_is_refused_until_the_file_is_deleted(tmp_path):
    assert [why_outdated(tmp_path, "lab", progress) for progress in (2, 6, 6)] == ["", "", ""]
    assert str(tmp_path / NAME) in why_outdated(tmp_path, "lab", 2)
    (tmp_path / NAME).unlink()
    assert not why_outdated(tmp_path, "lab", 2)


def test_an_earlier_release_another_cluster_and_a_damaged_file_refuse_nobody(tmp_path):
    assert not why_outdated(tmp_path, "lab", 6)
    assert not why_outdated(tmp_path, "", 0)
    assert not why_outdated(tmp_path, "lab~restored", 2)
    (tmp_path / NAME).write_bytes(b"\xff")
    assert not why_outdated(tmp_path, "lab~restored", 1)
