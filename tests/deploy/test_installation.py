"""The archive that installs TaskSprint elsewhere, and `Cluster.ssh` with a script in place of `ssh`."""

import io
import os
import shlex
import subprocess
import sys
import tarfile
import zipfile

import pytest
from click.testing import CliRunner

from tasksprint import Cluster, ClusterError, Executor
from tasksprint.cli.map.command import map_command
from tasksprint.deploy import installation
from tasksprint.deploy.installation import UNPACK, Installation, Machine
from tasksprint.submitter.login import write_login

PLATFORM = f"{os.uname().sysname}-{os.uname().machine}"
# It stands in for uv, and fails at the step that the variable FAILING names.
UV = b"""#!/bin/sh
test "$1" != "$FAILING" || { echo "uv's own words" >&2; exit 2; }
mkdir -p "$(dirname "$0")/bin" && cp "$0" "$(dirname "$0")/bin/python"
"""


@pytest.fixture
def home(tmp_path, monkeypatch):
    (tmp_path / "uv").write_bytes(UV)
    monkeypatch.setattr(installation, "_own_uv", lambda: tmp_path / "uv")
    monkeypatch.setattr(installation, "_uv_for", lambda platform: UV)
    monkeypatch.delenv("XDG_DATA_HOME", raising=False)
    for name in ("HOME", "TASKSPRINT_HOME"):
        monkeypatch.setenv(name, str(tmp_path / "a home"))
    return tmp_path / "a home"


def sh(code, sent=b"", **variables):
    return subprocess.run(["sh", "-c", code], input=sent, capture_output=True, env=os.environ | variables, check=False)


@pytest.mark.slow
@pytest.mark.parametrize(("failing", "problem"), [("venv", "has no Python 3."), ("pip", "from a package index")])
def test_a_failed_installation_is_explained_and_leaves_nothing(home, failing, problem):
    made = Installation()
    done = sh(UNPACK, made.archive(PLATFORM), FAILING=failing)
    message = installation.explain("a", done.returncode, done.stderr.decode(), "pass its path")
    assert problem in message and "uv's own words" in message and "uv.toml" in message
    assert not list(home.glob(".local/share/tasksprint/*"))
    assert not Machine.of(sh(made.probe).stdout.decode()).is_installed
    assert [sh(UNPACK, made.archive(PLATFORM)).returncode for _ in range(2)] == [0, 0]
    machine = Machine.of(f"Welcome{sh(made.probe).stdout.decode()}")
    assert machine.is_installed and machine.program.startswith(str(home))
    assert len(list(home.glob(".local/share/tasksprint/*"))) == 2, "one installation and its link"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ann tmp", "a*", "[a]nn", "ann's tmp", "ann\\tmp"])
def test_an_installation_deletes_only_its_own_temporary_directory(home, tmp_path, name):
    (temporary := tmp_path / name).mkdir()
    (other := tmp_path / "ann").mkdir()
    made, variables = Installation(), {"TMPDIR": str(temporary), "XDG_DATA_HOME": str(home / name)}
    assert sh(UNPACK, made.archive(PLATFORM), **variables).returncode == 0
    assert other.exists() and not list(temporary.iterdir())
    machine = Machine.of(sh(made.probe, **variables).stdout.decode())
    assert machine.is_installed and machine.place.startswith(str(home / name))


@pytest.mark.integration
def test_only_the_same_platform_gets_the_compiled_modules(home):
    def names(platform):
        with tarfile.open(fileobj=io.BytesIO(made.archive(platform))) as tar:
            wheel = tar.extractfile(next(name for name in tar.getnames() if name.endswith(".whl")))
            return set(zipfile.ZipFile(wheel).namelist())

    made = Installation()
    same, other = names(PLATFORM), names("Other-machine")
    assert "tasksprint/dashboard/__init__.py" in other
    assert same - other == {name for name in same if name.endswith(".so")} != set()


def stand_in(code):
    return shlex.join(["sh", "-c", f'while [ $# -gt 2 ]; do shift; done; {code}; exec sh -c "$2"', "ssh"])


@pytest.mark.slow
def test_a_cluster_starts_without_a_machine_that_refuses_and_is_deleted(home, caplog):
    ssh = stand_in("test $1 = a || { echo 'b: Permission denied (publickey).' >&2; exit 255; }")
    with Cluster.ssh(["b", "a"], slots=1, ssh=ssh, tasksprint=f"{sys.executable} -m tasksprint") as cluster:
        with Executor(cluster, requirements=[]) as ex:
            assert ex.submit(os.getppid).result() != os.getpid()
        assert list(home.glob("hosts/*/a/keepalive"))
    assert caplog.messages == [
        "the cluster starts without a machine: b refuses the login: check the user name, or install your key with "
        "`ssh-copy-id b` "
        "(b: Permission denied (publickey).)"
    ]
    assert not [*home.glob("hosts/*/*"), *home.glob("clusters/*"), *home.glob("secrets/*"), *home.glob("login.json")]


@pytest.mark.slow
def test_a_cluster_with_a_name_outlives_its_script_until_down(home):
    def cluster():
        return Cluster.ssh(["a"], name="lab", slots=1, ssh=stand_in(":"), tasksprint=f"{sys.executable} -m tasksprint")

    try:
        with cluster() as first, Executor(first, name="scan", requirements=[]) as ex:
            worker, client = ex.submit(os.getpid).result(), first.clients()[0].id
        with cluster() as second, Executor(second, name="scan", requirements=[]) as ex:
            assert [each.id for each in second.clients()] == [client]
            assert [each.result() for each in ex.futures()] == [worker]
            assert ex.submit(abs, -1).result() == 1
        assert not list(home.glob("hosts/*/a/keepalive"))
    finally:
        subprocess.run([sys.executable, "-m", "tasksprint", "down", "lab", "--forget"], check=True, capture_output=True)
    assert not [*home.glob("hosts/*/*"), *home.glob("clusters/*.json"), *home.glob("secrets/*")]


@pytest.mark.integration
def test_a_name_does_not_replace_the_secret_of_another_cluster(home):
    write_login("lab", ["127.0.0.1:1"], b"another secret")
    with pytest.raises(ClusterError, match="another cluster that is called 'lab'"):
        Cluster.ssh(["a"], name="lab", ssh=stand_in("exit 255"))
    assert (home / "secrets" / "lab").read_bytes() == b"another secret\n"


@pytest.mark.parametrize("name", ["", "../lab", "a b"])
def test_wrong_names_are_refused(name):
    with pytest.raises(ValueError, match="use at most 40 letters"):
        Cluster.ssh(["a"], name=name, ssh=stand_in("exit 255"))


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        (["--ssh", "ssh -p 2222"], "PARALLEL_SSH"), (["-S", "4/a"], "with -j"), (["-S", "a,:"], "name this machine"),
        (["-S", ","], "names no machine"), (["-S", "a", "-j", "50%"], "on each machine"),
        (["-S", "a", "--local"], "excludes"),
    ],
)  # fmt: skip
def test_map_refuses_what_ssh_cannot_do(home, words, advice):
    ran = CliRunner().invoke(map_command, [*words, "echo", ":::", "1"], env={"PARALLEL_SSH": stand_in("exit 255")})
    assert ran.exit_code == 2 and advice in ran.output


@pytest.mark.integration
@pytest.mark.parametrize("name", [None, "lab"])
def test_the_error_names_each_machine_if_none_starts(home, name):
    ssh = stand_in("echo 'ssh: Could not resolve hostname' >&2; exit 255")
    in_any_order = r"no machine could be started: ([ab]) cannot be resolved.*; (?!\1)[ab] cannot be resolved"
    with pytest.raises(ClusterError, match=in_any_order):
        Cluster.ssh(["a", "b"], name=name, ssh=ssh)
    assert not list(home.glob("clusters/*.json"))


@pytest.mark.parametrize(("hosts", "error"), [("a", TypeError), ([], ValueError), (["-oProxyCommand=x"], ValueError)])
def test_wrong_hosts_are_refused(hosts, error):
    with pytest.raises(error):
        Cluster.ssh(hosts)
