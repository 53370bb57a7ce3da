"""A client recognizes the script's directory after a reboot or a restore, and takes no other directory for it."""

import shutil

import pytest

from tasksprint.trees import sharing
from tasksprint.trees.recognition import Recognition, supply


@pytest.fixture
def project(tmp_path):
    for name in ("project", "job", "other job"):
        (tmp_path / name).mkdir()
    (tmp_path / "project/main.py").touch()
    return tmp_path / "project"


def client(project, job="job", supplied="", **options):
    return Recognition(str(project.with_name(job)), supplied, is_durable=False, **options)


def restore(project):
    shutil.copytree(project.rename(project.with_name("backup")), project)


@pytest.mark.parametrize("event", ["reboot", "restore"])
def test_only_a_client_that_has_proved_the_mark_knows_it_later(project, event, monkeypatch):
    marks = sharing.marks_of([str(project)])
    if event == "reboot":
        marks = [(path, identity, (0, True), *rest) for path, identity, _, *rest in marks]  # It has changed since.
    assert client(project).sees(marks)
    if event == "reboot":
        monkeypatch.setattr(sharing, "running_kernel", lambda: "another")
    else:
        restore(project)
    assert client(project).sees(marks)
    assert not client(project, "other job").sees(marks)
    (project / "main.py").unlink()  # This is how a mount point looks before its disk is back.
    assert not client(project).sees(marks)
    assert not client(project, "other job", is_trusted=True).sees(marks)


def test_a_supplied_mark_counts_only_for_its_own_path(project):
    marks = sharing.marks_of([str(project)])
    restore(project)
    assert not client(project, supplied=supply(sharing.marks_of([str(project.with_name("backup"))]))).sees(marks)
    assert client(project, supplied=supply(sharing.marks_of([str(project)]))).sees(marks)
