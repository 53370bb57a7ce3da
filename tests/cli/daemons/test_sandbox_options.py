"""Tests for the defaults that keep users' programs away from a daemon's keys."""

import subprocess
import sys
from pathlib import Path

import pytest

from tasksprint.cli.commands import Failure
from tasksprint.cli.daemons.sandbox_options import confine, default_user, log_if_root
from tasksprint.programs.private import MEETING_PLACE, remember
from tasksprint.programs.sandbox import NoSandbox, Sandbox, hidden_paths


@pytest.mark.parametrize("exists", [True, False])
def test_a_root_client_switches_user_or_logs_how_to(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, exists: bool
) -> None:
    caplog.set_level("INFO")
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr("tasksprint.programs.other_user.exists", lambda name: exists)
    assert default_user(owned=False) == ("tasksprint" if exists else None)
    log_if_root(is_chosen=exists)
    assert ("nodes run as root" in caplog.text) is not exists


def test_keys_are_hidden_by_default_or_else_the_daemon_is_labelled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / "home"))
    where = (None, tmp_path / "client", tmp_path / "home" / "secret")
    around, applied = confine(None, *where)
    assert applied == ["sandbox:none" if around is None else "sandbox:keys"]
    if around is not None:
        words = around.around(["node"], tmp_path / "client" / "jobs" / "one" / "work", {})
        assert words[words.index(str(tmp_path / "home" / "secrets")) - 1] == "--tmpfs"
    monkeypatch.setenv("PATH", str(tmp_path))
    assert confine(None, *where) == (None, ["sandbox:none"])
    assert "WARNING" not in caplog.text, "a cluster that only its owner uses is healthy without a sandbox"
    assert confine("none", *where) == (None, [])
    with pytest.raises(Failure, match="install bubblewrap"):
        confine("keys", *where)


@pytest.mark.integration
@pytest.mark.parametrize("name", ["scratch", ".tasksprint"])
@pytest.mark.parametrize("is_linked", [False, True])
def test_only_our_own_files_are_hidden_and_no_write_vanishes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, is_linked: bool
) -> None:
    home = tmp_path / "real" / name
    for folder in ("client/jobs/one/work", "coordinator-2", "secrets", "data"):
        (home / folder).mkdir(parents=True)
    keys = ["client/member.json", "coordinator-2/member.json", "secrets/lab", "link-key.pem", "secret"]
    for path in keys:
        (home / path).write_text("a key\n")
    (home / "data" / "input").write_text("the user's data\n")
    if is_linked:
        (tmp_path / "link").symlink_to(home.parent)
        home = tmp_path / "link" / name
    monkeypatch.setenv("TASKSPRINT_HOME", str(home))
    remember(home / "private", [home])  # As release 0.3 did.
    try:
        Sandbox(tmp_path / "real" / name / "client", list, "keys")
    except NoSandbox as error:
        pytest.skip(str(error))
    sandbox, _ = confine("keys", None, home / "client", home / "secret")
    written = ["output", "data/output", "client/jobs/one/made", "client/new", "secrets/new", "link-key.pem"]
    script = f"cd {home}; cat {' '.join(keys)} data/input; for f in {' '.join(written)}; do echo > $f && echo $f; done"
    command = sandbox.around(["/bin/sh", "-c", script], home / "client/jobs/one/work", {})
    lines = subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines()
    assert lines == ["the user's data", *written[:3]]
    assert all((home / path).exists() for path in written[:3])


@pytest.mark.integration
def test_daemons_with_different_homes_hide_each_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sandboxes = []
    for name, kind in (("a", None), ("b", None), ("c", "none")):
        for path in (f"{name}/client/jobs/one/data", f"{name}/own/secrets/data"):
            (tmp_path / path).parent.mkdir(parents=True)
            (tmp_path / path).write_text(path + "\n")
        monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / name / "own"))
        sandboxes.append(confine(kind, None, tmp_path / name / "client", tmp_path / "secret")[0])
    if sandboxes[0] is None:
        pytest.skip("bubblewrap does not work here")
    (tmp_path / "a/client/jobs/one/work").mkdir()
    command = sandboxes[0].around(["grep", "-rh", "data", str(tmp_path)], tmp_path / "a/client/jobs/one/work", {})
    assert subprocess.check_output(command, text=True) == "a/client/jobs/one/data\n"


ANNOUNCE = """
import sys
from pathlib import Path
from tasksprint.programs.private import announce

for home in map(Path, sys.argv[1:]):
    (home / "client").mkdir(parents=True)
    (home / "secret").write_text("a key")
    announce(home, [home / "client", home / "secret"], create=True)
print(flush=True)
input()
"""


@pytest.mark.integration
def test_the_homes_of_stopped_daemons_cost_the_owners_programs_nothing(tmp_path, monkeypatch) -> None:
    def daemons(*names):
        command = [sys.executable, "-c", ANNOUNCE, *(tmp_path / "homes" / name for name in names)]
        started = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        started.stdout.readline()
        return started

    def hidden_homes(sandbox, **environment):
        paths = map(Path, hidden_paths(sandbox.around(["true"], tmp_path / "client/jobs/one/work", environment)))
        return {path.relative_to(tmp_path / "homes").parts[0] for path in paths if tmp_path / "homes" in path.parents}

    (tmp_path / "client/jobs/one/work").mkdir(parents=True)
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / "own"))
    monkeypatch.setenv(MEETING_PLACE, str(tmp_path))
    if (usual := confine(None, None, tmp_path / "client", tmp_path / "secret")[0]) is None:
        pytest.skip("bubblewrap does not work here")
    strict = confine("bwrap", None, tmp_path / "client", tmp_path / "secret")[0]
    stopped = [f"stopped{number}" for number in range(20)]
    daemons(*stopped).communicate(b"\n")
    with daemons("running") as running:
        assert hidden_homes(usual) == {"running"}
        assert hidden_homes(strict) == {"running", *stopped}
        running.communicate(b"\n")
    assert hidden_homes(usual) == set()
    assert {tmp_path / "homes" / name for name in stopped} <= set(usual._hidden_from_guests())
    strict.close()
