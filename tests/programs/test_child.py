import asyncio
import gc
import json
import os
import pwd
import resource
import subprocess
import sys
import weakref
from pathlib import Path

import pytest
from tests.loops import Play
from tests.programs.witness import Watched, gone
from tests.waiting import TIMEOUT_S, wait_until, wait_until_async

from tasksprint.apps.commands.spawn import Spawner
from tasksprint.limits import CHILD_BUFFER_BYTES, MIB
from tasksprint.programs import child as child_module
from tasksprint.programs.child import StartError, describe_exit
from tasksprint.programs.inherited import clean_environment
from tasksprint.programs.processes import Processes
from tasksprint.programs.reaper import Reaper
from tasksprint.sdk import inheritance


def test_stdin_and_stdout_carry_large_data_unchanged(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        cat = Watched(["cat"], tmp_path, processes)
        data = os.urandom(3 * MIB)
        for start in range(0, len(data), 100_000):
            cat.child.write(data[start : start + 100_000])
        cat.child.close_input()
        assert await cat.has("exit") == ("exit", 0)
        assert cat.output == data
        assert cat.child.backlog == 0

    play(scenario())


def autogroup_of(pid: int) -> str:
    """Return the process's autogroup and its nice value, or "" if the system has no autogroups."""
    try:
        return Path(f"/proc/{pid}/autogroup").read_text()
    except OSError:
        return ""


@pytest.mark.parametrize(("own", "wanted"), [(0, 500), (200, 700), (900, 1000)])
def test_an_expendable_child_has_a_higher_oom_score_than_its_parent(
    own: int, wanted: int, play: Play, processes: Processes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    inherited = Path("/proc/self/oom_score_adj").read_text()
    if int(inherited) > wanted:
        pytest.skip("a process cannot always lower its OOM score")
    monkeypatch.setattr("tasksprint.programs.child.read_text", lambda path: str(own))

    async def scenario() -> None:
        for expendable, expected in ((True, f"{wanted}\n"), (False, inherited)):
            child = Watched(
                ["sh", "-c", "read go; cat /proc/self/oom_score_adj"], tmp_path, processes, expendable=expendable
            )
            child.child.close_input()
            await child.has("exit")
            assert child.output.decode() == expected

    play(scenario())


@pytest.mark.parametrize(("own", "nice", "wanted"), [(0, 7, 7), (4, 5, 9), (15, 5, 19), (3, 0, 3)])
def test_nice_is_relative_to_the_parent_and_also_applies_to_the_autogroup(
    own: int,
    nice: int,
    wanted: int,
    play: Play,
    processes: Processes,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    real = os.getpriority
    monkeypatch.setattr(os, "getpriority", lambda which, who: real(which, who) if who else own)

    async def scenario() -> None:
        cat = Watched(["cat"], tmp_path, processes, nice=nice)
        assert os.getpriority(os.PRIO_PROCESS, cat.child.pid) == wanted
        # The kernel allows ten autogroup changes per second for the whole machine.
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                autogroup = autogroup_of(cat.child.pid)
                if not autogroup or autogroup.endswith(f"nice {wanted}\n"):
                    break
                await asyncio.sleep(0)
        assert autogroup_of(os.getpid()) != autogroup_of(cat.child.pid) or not autogroup_of(os.getpid())
        cat.child.close_input()
        await cat.has("exit")

    play(scenario())


def test_autogroup_retries_stop_when_the_child_exits(
    play: Play, processes: Processes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel's rate limit rejects the change, which is retried only while the child is alive."""
    asked = []
    real = os.write

    def write(descriptor: int, data: bytes) -> int:
        if data != b"7":
            return real(descriptor, data)
        asked.append(data)
        raise BlockingIOError

    async def scenario() -> None:
        child = Watched(["cat"], tmp_path, processes, nice=7)
        assert len(asked) in (0, 1)
        child.child.close_input()
        await child.has("exit")
        seen = len(asked)
        child.child._lower_session(7, 5)
        assert len(asked) == seen

    monkeypatch.setattr(os, "write", write)
    play(scenario())


def test_output_is_delivered_before_the_exit_callback(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        child = Watched(["/bin/sh", "-c", "printf out; printf err >&2; exit 3"], tmp_path, processes)
        assert await child.has("exit") == ("exit", 3)
        assert (child.output, child.child.tail, child.kinds()[-1]) == (b"out", "err", "exit")

    play(scenario())


@pytest.mark.skipif(sys.platform != "linux", reason="this test removes a Linux feature")
def test_an_exit_is_detected_without_pidfd_open(
    play: Play, processes: Processes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The conda-forge build of Python lacks os.pidfd_open."""
    monkeypatch.delattr(os, "pidfd_open", raising=False)

    async def scenario() -> None:
        assert await Watched(["sh", "-c", "exit 3"], tmp_path, processes).has("exit") == ("exit", 3)

    play(scenario())
    spawner = Spawner("sh", {"PATH": os.defpath})
    assert spawner.run(["true"], timeout_s=60).code == 0
    assert spawner.run(["sleep", "60"], timeout_s=0.01).code == -1


def test_a_child_gets_a_clean_environment(
    play: Play, processes: Processes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SECRET_TOKEN", "x")
    monkeypatch.setenv("PYTHONPATH", "/nowhere")
    monkeypatch.setenv("TASKSPRINT_TEST", "y")
    core_limits = resource.getrlimit(resource.RLIMIT_CORE)
    script = (
        "import os, json, resource, sys; print(json.dumps([dict(os.environ), os.getcwd(), os.getpgid(0) == os.getpid(),"
        " os.getsid(0) == os.getpid(), resource.getrlimit(resource.RLIMIT_CORE)[0]]))"
    )

    where = os.path.realpath(tmp_path)

    async def scenario() -> None:
        child = Watched(["@python", "-c", script], tmp_path, processes, environment={"TASKSPRINT_MORE": "z"})
        await child.has("exit")
        environment, folder, leads_group, leads_session, core = json.loads(child.output)
        assert "SECRET_TOKEN" not in environment
        assert environment["PYTHONHASHSEED"] == "0"
        assert "/nowhere" not in environment.get("PYTHONPATH", "")
        assert (environment["TASKSPRINT_TEST"], environment["TASKSPRINT_MORE"]) == ("y", "z")
        assert folder == where
        assert leads_group
        assert leads_session
        assert core == 0, "core dumps must be disabled from the start"

    resource.setrlimit(resource.RLIMIT_CORE, (core_limits[1], core_limits[1]))
    try:
        play(scenario())
    finally:
        resource.setrlimit(resource.RLIMIT_CORE, core_limits)
    assert "SECRET_TOKEN" not in clean_environment()


@pytest.mark.parametrize("value", ["2", ""])
@pytest.mark.parametrize("name", ["CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER", "LD_LIBRARY_PATH"])
def test_a_child_inherits_its_share_of_the_machine(name: str, value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(name, value)
    assert clean_environment()[name] == value
    assert clean_environment({name: "5"})[name] == "5"


def test_the_process_group_is_killed_when_its_leader_exits(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        child = Watched(["/bin/sh", "-c", "sleep 1000 & echo $!; exit 0"], tmp_path, processes)
        await child.has("exit")
        assert gone([int(child.output)])

    play(scenario())


def test_kill_ends_the_group(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        child = Watched(["/bin/sh", "-c", "sleep 1000 & echo $!; wait"], tmp_path, processes)
        await child.has("output")
        child.child.kill()
        assert await child.has("exit") == ("exit", -9)
        assert gone([int(child.output)])

    play(scenario())


GREEDY = "import sys\nfor line in sys.stdin:\n    try:\n        bytearray(int(line)); print('ok', flush=True)\n"
GREEDY += "    except MemoryError:\n        print('no', flush=True)\n"


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux can limit a running process")
def test_a_memory_limit_applies_until_it_is_lifted(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        greedy = Watched([sys.executable, "-c", GREEDY], tmp_path, processes)
        for size, answer in ((0, b"ok\n"), (200 * MIB, b"no\n"), (0, b"ok\n")):
            greedy.child.limit_memory(size)
            greedy.output = b""
            greedy.child.write(b"%d\n" % (300 * MIB))
            await greedy.until(lambda: greedy.output == answer)  # noqa: B023
        greedy.child.kill()
        await greedy.has("exit")

    play(scenario())


def test_a_child_that_does_not_read_its_input_is_killed(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        child = Watched(["sleep", "1000"], tmp_path, processes)
        for _ in range(CHILD_BUFFER_BYTES // MIB + 2):
            child.child.write(b"x" * MIB)
        assert await child.has("exit") == ("exit", -9)
        assert "does not read its input" in child.child.trouble
        assert child.child.backlog == 0

    play(scenario())


def test_a_child_that_closes_its_output_and_keeps_running_is_killed(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    async def scenario() -> None:
        child = Watched(["/bin/sh", "-c", "exec >&-; sleep 1000"], tmp_path, processes)
        await child.has("exit")
        assert "closed its output" in child.child.trouble

    play(scenario())


def test_a_pause_leaves_output_in_the_pipe(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        child = Watched(["cat"], tmp_path, processes)
        child.child.pause()
        child.child.write(b"x")
        marker = Watched(["cat"], tmp_path, processes)  # A round trip through a second child lets time pass.
        marker.child.write(b"y")
        await marker.has("output")
        assert child.output == b""
        child.child.resume()
        await child.has("output")
        for each in (child, marker):
            each.child.kill()
            await each.has("exit")

    play(scenario())


def test_text_that_is_printed_during_a_read_follows_the_reply_before_it(play, processes, tmp_path, monkeypatch):
    program = f"""
import os, sys
printed = int(os.environ[{inheritance.PRINTED!r}])
os.write(printed, b"first")
sys.stdin.readline()
os.write(1, b"reply")
os.write(printed, b"second")
open("written", "w")
"""

    async def scenario():
        command = [sys.executable, "-c", program]
        watched = Watched(command, tmp_path, processes, on_printed=lambda data: watched.record(data))

        def read_late(*arguments):
            monkeypatch.undo()
            watched.child.write(b"\n")
            watched.child.flush()
            wait_until((tmp_path / "written").exists)
            return child_module._read(*arguments)

        monkeypatch.setattr(child_module, "_read", read_late)
        await watched.has("exit")
        assert watched.kinds() == [b"first", "output", b"second", "exit"]

    play(scenario())


def test_output_is_delayed_but_not_lost_while_reading_rests(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        child = Watched(["cat"], tmp_path, processes)
        child.child.rest(1)
        child.child.write(b"x")
        await child.has("output")
        child.child.rest(3_600_000)
        child.child.write(b"y")
        child.child.close_input()
        await child.has("exit")
        assert child.output == b"xy", "the exit must not wait for the read delay"

    play(scenario())


@pytest.mark.parametrize(
    ("command", "error"),
    [(["no-such-program"], "no such program"), ([], "empty"), (["/etc/passwd"], "Permission denied")],
)
def test_an_invalid_command_raises_start_error(
    play: Play, processes: Processes, tmp_path: Path, command: list[str], error: str
) -> None:
    async def scenario() -> None:
        with pytest.raises(StartError, match=error):
            Watched(command, tmp_path, processes)

    play(scenario())


def test_a_missing_working_directory_raises_start_error(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        with pytest.raises(StartError, match="its working directory .* does not exist"):
            Watched(["cat"], tmp_path / "nowhere", processes)

    play(scenario())


def test_exits_are_described() -> None:
    assert describe_exit(3) == "exited with code 3"
    assert describe_exit(-11) == "was ended by SIGSEGV"
    assert "out of memory" in describe_exit(-9)


OWNER = """
import asyncio, sys
from tasksprint.programs.processes import SystemProcesses

async def main():
    processes = SystemProcesses()
    def start(script):
        return processes.start(["/bin/sh", "-c", script], folder="/", on_output=out, on_stderr=None, on_exit=told)
    def told(code):
        print(code, flush=True)
    def out(data):
        sys.stdout.write(data.decode())
        sys.stdout.flush()
    ended = start("echo $$; exit 0")
    start("sleep 1000 & echo $!; echo $$; wait")
    start("trap '' TERM HUP; echo $$; sleep 1000")
    await asyncio.sleep(1000)

asyncio.run(main())
"""


def test_groups_end_when_their_owner_is_killed() -> None:
    environment = clean_environment()
    owner = subprocess.Popen([sys.executable, "-c", OWNER], stdout=subprocess.PIPE, env=environment, text=True)
    assert owner.stdout is not None
    lines = [owner.stdout.readline() for _ in range(5)]  # Four pids, and the exit code of the first child.
    pids = [int(line) for line in lines if int(line) > 0]
    assert len(pids) == 4
    owner.kill()
    owner.wait()
    owner.stdout.close()
    assert gone(pids)


def test_a_killed_reaper_is_restarted(tmp_path: Path) -> None:
    reaper = Reaper()
    sleepers = [subprocess.Popen(["sleep", "1000"], start_new_session=True) for _ in range(3)]
    reaper.add(sleepers[0].pid)
    shell = reaper._shell.process
    assert shell is not None
    shell.kill()
    shell.wait()
    reaper.add(sleepers[1].pid)
    reaper.add(sleepers[2].pid)
    reaper.remove(sleepers[1].pid)
    reaper.close()
    assert sleepers[0].wait(TIMEOUT_S) == sleepers[2].wait(TIMEOUT_S) == -9
    assert sleepers[1].poll() is None
    sleepers[1].kill()
    sleepers[1].wait()


def test_many_children_at_once(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        children = [Watched(["/bin/sh", "-c", f"exit {number}"], tmp_path, processes) for number in range(10)]
        codes = await asyncio.gather(*[child.has("exit") for child in children])
        assert [code for _, code in codes] == list(range(10))

    play(scenario())


def test_the_reaper_removes_the_registered_directories(tmp_path: Path) -> None:
    """Closing the pipe triggers the removal, and shell metacharacters in names are safe."""
    odd = tmp_path / "it's a $(touch no) folder "
    (odd / "deep").mkdir(parents=True)
    (odd / "deep" / "file").touch()
    plain, kept = tmp_path / "plain", tmp_path / "kept"
    plain.mkdir()
    kept.mkdir()
    reaper = Reaper()
    reaper.remove_folder(plain)
    reaper.remove_folder(odd)
    shell = reaper._shell.process
    assert shell is not None
    shell.kill()
    shell.wait()
    reaper._shell.send("-1")  # This finds the reaper dead, and starts a new one with the same directories.
    reaper.close()
    assert [path.name for path in tmp_path.iterdir()] == ["kept"]


@pytest.mark.parametrize("name", ["/", "/tmp", "relative/folder", "/tmp/two\nlines"])
def test_the_reaper_refuses_dangerous_paths(name: str) -> None:
    reaper = Reaper()
    reaper.remove_folder(Path(name))
    assert reaper._shell.process is None
    reaper.close()


STOPPED = """
import asyncio, os, signal, sys, time
from tasksprint.programs.processes import SystemProcesses

async def main():
    processes = SystemProcesses()
    start = lambda: processes.start(["sleep", "1000"], folder="/", on_output=None, on_stderr=None, on_exit=print)
    limited, extended, free = start(), start(), start()
    for child in (limited, extended, free):
        child.end_by(time.monotonic() + 0.3)
    extended.end_by(time.monotonic() + 1000)
    free.end_by(None)
    print(limited.pid, extended.pid, free.pid, flush=True)
    os.kill(os.getpid(), signal.SIGSTOP)

asyncio.run(main())
"""


def test_a_deadline_is_enforced_while_the_owner_is_suspended() -> None:
    environment = clean_environment()
    owner = subprocess.Popen([sys.executable, "-c", STOPPED], stdout=subprocess.PIPE, env=environment, text=True)
    assert owner.stdout is not None
    limited, *others = map(int, owner.stdout.readline().split())
    try:
        assert gone([limited])
        assert Path(f"/proc/{owner.pid}/stat").read_text().split()[2] == "T", "the owner must still be suspended"
        assert not any(gone([pid], within_s=0) for pid in others)
    finally:
        owner.kill()
        owner.wait()
        owner.stdout.close()
    assert gone(others)


def test_an_exited_child_leaves_no_reference_cycle(play: Play, processes: Processes, tmp_path: Path) -> None:
    """Daemons do not run the cycle collector and start programs for every job, so a cycle would leak memory."""

    async def scenario() -> None:
        one = Watched(["cat"], tmp_path, processes)
        one.child.close_input()
        await one.has("exit")
        child = weakref.ref(one.child)
        del one
        # The thread that waits without a pidfd, or a timer that retries the autogroup, may hold it a little longer.
        await wait_until_async(lambda: child() is None, "only the cycle collector would free the child")

    gc.disable()
    try:
        play(scenario())
    finally:
        gc.enable()


def test_a_child_gets_the_login_of_its_daemon_or_else_of_the_account(monkeypatch: pytest.MonkeyPatch) -> None:
    account, given = pwd.getpwuid(os.geteuid()), {"USER": "ann", "LOGNAME": "ann", "SHELL": "/bin/zsh", "HOSTNAME": "a"}
    for name in given:
        monkeypatch.delenv(name, raising=False)
    assert [clean_environment().get(name) for name in given] == [*[account.pw_name] * 2, account.pw_shell, None]
    assert "USER" not in clean_environment({inheritance.ENVIRONMENT: "1"}), "a pool's worker would lack it too"
    for name, value in given.items():
        monkeypatch.setenv(name, value)
    assert given.items() <= clean_environment().items()
