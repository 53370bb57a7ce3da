"""The sandbox hides a daemon's keys from users' programs, and a cgroup limits their resources."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from tests.programs.fake_cgroups import FakeCgroups

from tasksprint.basics.names import user_folder_name
from tasksprint.programs.cgroup import Cgroup
from tasksprint.programs.child import StartError
from tasksprint.programs.inherited import clean_environment
from tasksprint.programs.private import remember, remembered
from tasksprint.programs.processes import SystemProcesses
from tasksprint.programs.sandbox import BWRAP, KEYS, NoSandbox, Sandbox
from tasksprint.programs.scheduler_process import SchedulerProcess
from tasksprint.programs.temporary_files import account_folder, temporary_parent
from tasksprint.sdk import inheritance

pytestmark = pytest.mark.integration

NO_PROCESS = 1 << 30


@pytest.mark.parametrize("kind", [KEYS, BWRAP])
def test_a_sandboxed_program_sees_no_keys_and_no_other_process(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With BWRAP, the program also cannot write outside its job's directory."""
    if shutil.which("bwrap") is None:
        pytest.skip("bubblewrap is not installed")
    owner, home, secret = tmp_path / "client", tmp_path / "home", tmp_path / "secret"
    # A path outside the temporary directory, which stays writable.
    elsewhere = Path(f"/var/tmp/tasksprint-written-{kind}-{os.getpid()}")
    folder = owner / "jobs" / "one" / "work"
    for each in (folder, home, owner / "jobs" / "other", owner / "results"):
        each.mkdir(parents=True)
    for path in (owner / "member.json", home / "login.json", secret):
        path.write_text("a key")
    script = f"""
        cat {owner}/member.json {home}/login.json {secret} 2>&1 | grep -c 'a key'
        ls {owner}/jobs
        echo new > ../made; echo no > {owner}/x; echo no > {elsewhere}
        ls -d /proc/[0-9]* | wc -l
    """
    monkeypatch.chdir(tmp_path)  # The daemon's data directory is given as a relative path.
    try:
        around = Sandbox(Path("client"), lambda: [home, secret], kind).around(
            ["/bin/sh", "-c", script], folder.relative_to(tmp_path), {}
        )
    except NoSandbox as error:
        pytest.skip(str(error))
    done = subprocess.run(around, capture_output=True, text=True, check=False)
    keys, jobs, processes = done.stdout.split()
    assert (keys, jobs) == ("0", "one")
    assert int(processes) < 8, "the program must see only its own processes"
    assert (folder.parent / "made").exists()
    assert done.stderr.count("Read-only file system") == (2 if kind == BWRAP else 1)
    assert elsewhere.exists() == (kind == KEYS)
    elsewhere.unlink(missing_ok=True)


@pytest.mark.parametrize("kind", [KEYS, BWRAP])
def test_a_program_sees_only_the_data_of_its_own_user(kind, tmp_path, monkeypatch):
    """That includes the temporary files that another user's script creates after the program has started."""
    for folder in ("client/jobs/one/work", "client/results", "client/files/0abc", "temporary", "memory"):
        (tmp_path / folder).mkdir(parents=True)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "temporary"))
    monkeypatch.setattr("tasksprint.programs.sandbox.RAM_DISK", str(tmp_path / "memory"))
    assert temporary_parent() is None, "without a sandbox on the machine, the usual directory is used"
    try:
        sandbox = Sandbox(tmp_path / "client", list, kind)
    except NoSandbox as error:
        pytest.skip(str(error))
    environment = {inheritance.OWNER: "bob", "TASKSPRINT_HOME": str(tmp_path / "own")}
    script = f"echo started; read go; grep -rh data {tmp_path}"
    command = sandbox.around(["/bin/sh", "-c", script], tmp_path / "client/jobs/one/work", environment)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
        program.stdout.readline()
        for path in ("client/results/one.log", "client/files/0abc/input"):
            (tmp_path / path).write_text("data of anybody\n")
        for user in ("anna", "bob"):
            monkeypatch.setenv(inheritance.OWNER, user)
            folders = [tmp_path / each / user_folder_name(user) for each in ("client/files", "own/requirements")]
            for folder in (*folders, Path(temporary_parent()), Path(temporary_parent(str(tmp_path / "memory")))):
                folder.mkdir(exist_ok=True)
                (folder / "file").write_text(f"data of {user}\n")
        assert program.communicate("go\n")[0].splitlines() == ["data of bob"] * 4


@pytest.mark.parametrize("flaw", ["link", "writable"])
def test_temporary_files_avoid_a_directory_that_another_account_could_control(flaw, tmp_path):
    folder = account_folder(str(tmp_path), create=True)
    if flaw == "link":
        folder.symlink_to(folder.rename(tmp_path / "elsewhere"))
    else:
        folder.chmod(0o777)
    assert temporary_parent(str(tmp_path)) == str(tmp_path)


def test_start_errors_and_signals_are_reported_through_the_sandbox(tmp_path: Path) -> None:
    async def scenario() -> None:
        (tmp_path / "jobs" / "one" / "work").mkdir(parents=True)
        try:
            processes = SystemProcesses(Sandbox(tmp_path, list, KEYS))
        except NoSandbox as error:
            pytest.skip(str(error))
        over: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        where = {"folder": tmp_path / "jobs" / "one" / "work", "on_output": None, "on_stderr": None}
        with pytest.raises(StartError, match="no such program"):
            processes.start(["/no/such"], on_exit=over.set_result, **where)
        child = processes.start(["/bin/sh", "-c", "kill -SEGV $$"], on_exit=over.set_result, **where)
        assert await over == -signal.SIGSEGV, child.tail
        processes.close()

    asyncio.run(scenario())


@pytest.mark.parametrize("is_inside", [False, True])
def test_nodes_of_one_machine_have_different_process_ids_and_no_capability(tmp_path: Path, is_inside: bool) -> None:
    """The first two belong to two daemons and have the same key, and the third starts after they have ended."""
    (folder := tmp_path / "jobs" / "one" / "work").mkdir(parents=True)
    try:
        sandboxes = [Sandbox(tmp_path, list, KEYS) for _ in range(2)]
    except NoSandbox as error:
        pytest.skip(str(error))
    report = ["/bin/sh", "-c", "echo $$ $(grep -E 'CapEff|SigIgn' /proc/$$/status) $LC_CTYPE; read _; kill -SEGV $$"]

    def start(sandbox, key):
        sandbox.sets_pids &= not is_inside
        argv = sandbox.around(report, folder, {}, key)
        return subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env={"LANG": "C"})

    with start(sandboxes[0], 7) as first, start(sandboxes[1], 7) as second:
        lines = [first.stdout.readline(), second.stdout.readline()]
    with start(sandboxes[0], 8) as later, start(sandboxes[0], 0) as plain:
        lines += [later.stdout.readline(), plain.stdout.readline()]
    pids, states = zip(*(line.split(" ", 1) for line in lines), strict=True)
    assert (len(set(pids)), len(set(states))) == (4, 1)
    assert later.returncode == plain.returncode == 128 + signal.SIGSEGV


def test_the_registry_of_private_paths_is_shared_and_drops_missing_paths(tmp_path: Path) -> None:
    places, other, gone = tmp_path / "home" / "private", tmp_path / "coordinator", tmp_path / "gone"
    other.mkdir()
    remember(places, [other, gone])
    remember(places, [other])
    assert remembered(places) == [other]
    assert len(list(places.iterdir())) == 1, "the link to the missing path must be removed"


def test_a_hidden_path_that_is_deleted_during_the_check_does_not_disable_the_sandbox(tmp_path, monkeypatch):
    (private := tmp_path / "private").mkdir()
    (tmp_path / "temporary").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "temporary"))  # Bubblewrap can create nothing elsewhere.
    try:
        Sandbox(tmp_path / "temporary", lambda: [private])
    except NoSandbox as error:
        pytest.skip(str(error))
    run = subprocess.run

    def delete_and_run(*arguments, **options):
        shutil.rmtree(private, ignore_errors=True)
        return run(*arguments, **options)

    monkeypatch.setattr(subprocess, "run", delete_and_run)
    assert str(private) not in Sandbox(tmp_path / "temporary", lambda: [private]).around(["true"], tmp_path, {})


@pytest.mark.parametrize("is_deleted", [True, False])
def test_a_start_that_fails_because_a_hidden_path_has_just_been_deleted_is_repeated(tmp_path, monkeypatch, is_deleted):
    (private := tmp_path / "private").mkdir()
    (work := tmp_path / "temporary" / "jobs" / "one" / "work").mkdir(parents=True)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "temporary"))
    try:
        sandbox = Sandbox(tmp_path / "temporary", lambda: [private])
    except NoSandbox as error:
        pytest.skip(str(error))

    def around_and_delete(*arguments):
        return (Sandbox.around(sandbox, *arguments), is_deleted and private.rmdir())[0]

    async def scenario():
        ended, processes = asyncio.get_running_loop().create_future(), SystemProcesses(sandbox)
        owner = SimpleNamespace(scheduler_failed=lambda _, kind, error: ended.set_result(error))
        owner.scheduler_log = lambda *_: None
        scheduler = SchedulerProcess(["false"], job="j", seed=7, folder=work, owner=owner, processes=processes)
        scheduler.start()
        assert ("bwrap" in await ended, scheduler.was_start_disturbed) == (is_deleted, is_deleted)
        processes.close()

    monkeypatch.setattr(sandbox, "around", around_and_delete)
    asyncio.run(scenario())


def test_missing_bubblewrap_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(NoSandbox, match="install bubblewrap"):
        Sandbox(tmp_path, list)


def test_the_environment_of_a_program_does_not_reveal_the_secret_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TASKSPRINT_SECRET_FILE", "/somewhere/secret")
    assert not any("secret" in value for value in clean_environment().values())


AS_NOBODY = """
import os, subprocess, sys
from pathlib import Path
from types import SimpleNamespace
from tasksprint.programs.cgroup import Cgroup
from tasksprint.programs.other_user import become, found
sys.executable = "/bin/true"  # the tests' own may be where nobody can read it
folder = Path(sys.argv[1])
user, group = found("nobody"), Cgroup({"pids": 50})
group.give(user.pw_uid)
become(user, [folder], "member.json")
with subprocess.Popen(["sleep", "60"]) as program:
    group.add(program.pid)
    assert not group.applied or f"tasksprint-{os.getpid()}" in Path(f"/proc/{program.pid}/cgroup").read_text()
    program.kill()
assert os.getuid() == os.geteuid() != 0
(folder / "results").write_text("may write")
for path in (folder / "member.json", f"/proc/{os.getpid()}/mem", f"/proc/{os.getpid()}/environ"):
    read = subprocess.run(["head", "-c", "1", path], capture_output=True, text=True)  # as a node would
    assert "Permission denied" in read.stderr, (path, read)
print("done")
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change its user")
def test_a_client_started_by_root_hides_its_credentials_from_its_nodes(tmp_path: Path) -> None:
    folder = Path("/var/tmp") / f"tasksprint-{os.getpid()}"  # Only root can access pytest's temporary directory.
    folder.mkdir()
    try:
        (folder / "member.json").touch(0o600)
        done = subprocess.run([sys.executable, "-c", AS_NOBODY, folder], capture_output=True, text=True, check=False)
        assert done.stdout == "done\n", done.stderr
    finally:
        shutil.rmtree(folder)


@pytest.mark.parametrize("is_v2", [False, True])
def test_a_control_group_gets_the_limits_that_can_be_set(cgroups: FakeCgroups, *, is_v2: bool) -> None:
    if is_v2:
        tops = [cgroups.mount("", "/here", {"here/cgroup.subtree_control": "memory pids"}) / "here"] * 2
    else:
        tops = [cgroups.mount("memory", "/here", {"here/tasks": ""}) / "here", cgroups.mount("pids", "/", {})]
    group = Cgroup({"memory": 1_000, "pids": 50, "cpu": 3})
    assert group.applied == (["memory", "pids", "cpu"] if is_v2 else ["memory", "pids"]), (
        "the fake v1 hierarchy has no `cpu` controller"
    )
    group.add(NO_PROCESS)
    memory, pids = (next(top.glob(f"tasksprint-{os.getpid()}-*")) for top in tops)
    assert not is_v2 or (memory / "cpu.max").read_text() == "300000 100000"
    assert (memory / ("memory.max" if is_v2 else "memory.limit_in_bytes")).read_text() == "1000"
    assert (pids / "pids.max").read_text() == "50"
    assert (memory / "cgroup.procs").read_text() == (pids / "cgroup.procs").read_text() == str(NO_PROCESS)


OWNER = """
import sys
from tasksprint.programs.cgroup import Cgroup
group = Cgroup({"pids": 5})
print(*group._folders, flush=True)
sys.stdin.read()  # it leaves its group, as if it were killed then
"""


def test_the_cgroup_of_an_owner_in_a_container_is_kept_while_the_owner_lives() -> None:
    """The owner's pid inside the container means nothing outside it."""
    apart = ["unshare", "--pid", "--fork", "--kill-child", sys.executable, "-c", OWNER]
    with subprocess.Popen(apart, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as owner:
        assert owner.stdout is not None
        folder = owner.stdout.readline().strip()
        if not folder:
            pytest.skip("this system does not allow creating a cgroup or a pid namespace")
        Cgroup({"pids": 5}).close()
        assert Path(folder).exists(), "an empty group with a live owner must not be removed"
    Cgroup({"pids": 5}).close()
    assert not Path(folder).exists()


def test_a_real_control_group_bounds_the_number_of_processes() -> None:
    """This uses the machine's cgroup version. The program already has a child when it is added to the group."""
    group = Cgroup({"pids": 5})
    if "pids" not in group.applied:
        pytest.skip("this system does not allow creating a cgroup")
    script = "echo begun; read go; for each in 1 2 3 4 5 6 7 8; do sleep 60 & done; echo all run >&2; wait"
    with subprocess.Popen(
        ["/bin/sh", "-c", f"/bin/sh -c '{script}'; true"], text=True, start_new_session=True,
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    ) as program:  # fmt: skip
        assert program.stdin is not None
        assert program.stdout is not None
        assert program.stderr is not None
        program.stdout.readline()
        group.add(program.pid)
        program.stdin.write("go\n")
        program.stdin.flush()
        error = program.stderr.readline()
        os.killpg(program.pid, signal.SIGKILL)
    folders = list(group._folders)
    group.close()
    assert "fork" in error.lower()
    assert not any(folder.exists() for folder in folders), "the group's directories must be removed"
