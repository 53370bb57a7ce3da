"""Which entries of the temporary directory are TaskSprint's own, and so are never sent."""

import os
import tempfile

import pytest

from tasksprint.programs.temporary_files import account_folder, temporary_folder
from tasksprint.submitter.own_files import own_files
from tasksprint.trees.scope import Scope
from tasksprint.trees.survey import is_sent


@pytest.fixture
def temporary(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return tmp_path


def is_sent_from(here, path):
    return is_sent(Scope(str(here), [str(here)]), own_files(), str(path))


def test_our_temporary_directories_stay_behind(temporary):
    made = [tempfile.mkdtemp(prefix=each) for each in ("tasksprint-", "tasksprint-calls-")]
    for each in *made, temporary_folder(), account_folder(create=True):
        assert not is_sent_from(temporary, os.path.join(each, "key"))


@pytest.mark.parametrize(("name", "mode"), [("tasksprint-demo", 0o700), ("tasksprint-examples", 0o755)])
def test_a_users_directory_with_a_similar_name_is_sent(temporary, name, mode):
    (folder := temporary / name).mkdir()
    folder.chmod(mode)
    assert is_sent_from(temporary, folder / "input") and is_sent_from(folder, folder / "input")


def test_the_directory_of_the_script_is_sent_whatever_its_name(temporary):
    folder = tempfile.mkdtemp(prefix="tasksprint-")
    assert is_sent_from(folder, os.path.join(folder, "input"))
