"""A local Executor works in the bare processes of daemons and containers, and leaves nothing behind."""

import errno
import os
import pwd
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cluster.running import TIMEOUT_S, script

from tasksprint.basics.home import home
from tasksprint.local.cluster import load_settings
from tasksprint.local.errors import LocalError


@pytest.mark.slow
@pytest.mark.parametrize("closing", ["<&- >&- 2>&-", ">&-"])
def test_the_standard_streams_may_be_closed(tmp_path, closing):
    early = "data = open('data', 'a')" if closing == ">&-" else ""  # This file gets the descriptor of the output.
    (tmp_path / "script.py").write_text(
        f"import tasksprint\n{early}\nwith tasksprint.Executor(1) as ex: ex.submit(print, 'noise').result()\n"
        "with open('data', 'a') as file: file.write('done')"
    )
    subprocess.run(
        ["sh", "-c", f'"$0" script.py {closing}', sys.executable], cwd=tmp_path, check=True, timeout=TIMEOUT_S
    )
    assert (tmp_path / "data").read_text() == "done"


def test_a_temporary_cluster_leaves_no_link_in_the_home_directory(tmp_path):
    text = """
        import os, tasksprint
        with tasksprint.Executor(1) as ex: print(len(ex.submit(os.listdir, "home/private").result()))
    """
    assert script(tmp_path, text, TASKSPRINT_HOME=str(tmp_path / "home")).stdout == "3\n"
    assert not os.listdir(tmp_path / "home" / "private")


def test_a_user_needs_neither_a_home_directory_nor_an_account(monkeypatch):
    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.delenv("TASKSPRINT_HOME", raising=False)
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    assert home() == Path("/.tasksprint")


def test_a_missing_loopback_interface_is_not_blamed_on_the_directory(tmp_path):
    def unreachable(count):
        raise OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))

    with pytest.raises(LocalError, match=r"cannot use a port on 127\.0\.0\.1.*unreachable"):
        load_settings(tmp_path, 1, unreachable)
