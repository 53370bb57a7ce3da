"""Being observed changes no result, and the observer misses no way in which a call can reach a file."""

import os
import shutil
import signal

import psutil
import pytest
from tests.cli.by_hand import done_here
from tests.cluster.executor.resumed import local  # noqa: F401
from tests.cluster.token_cluster import TokenCluster
from tests.waiting import wait_until

# ruff: noqa: F811

SCRIPT = """
import multiprocessing, signal, threading
from concurrent.futures import ThreadPoolExecutor
def read():
    return Path("a").read_text()
def shell(line):
    return subprocess.run(line, shell=True, capture_output=True, text=True).stdout.strip()
def under_signals():
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
    found = {(os.path.exists("a"), read()) for _ in range(2_000)}
    signal.setitimer(signal.ITIMER_REAL, 0)
    return found
def with_background_jobs():
    return shell("for i in $(seq 300); do true & [ -e a ] || echo missed; done; wait; cat a")
def in_threads():
    with ThreadPoolExecutor(4) as pool:
        return set(pool.map(lambda _: read(), range(200)))
def in_a_fork():
    answers, answer = os.pipe()
    if not (child := os.fork()):
        os._exit(os.write(answer, read().encode()))
    return os.read(answers, 9), os.wait()[0] == child
def stopped_and_continued():
    child = subprocess.Popen(["sh", "-c", "kill -STOP $$; cat a"], stdout=subprocess.PIPE)
    status = os.waitpid(child.pid, os.WUNTRACED)[1]
    child.send_signal(signal.SIGCONT)
    return os.WIFSTOPPED(status), child.communicate()[0]
def killed_program():
    return read(), [subprocess.run(f"kill -{each} $$", shell=True).returncode for each in ("TERM", "KILL", "TRAP")]
def through_a_descriptor():
    return os.read(os.open("a", os.O_RDONLY, dir_fd=os.open(".", os.O_RDONLY)), 9)
def in_another_python():
    return subprocess.check_output([sys.executable, "-c", "print(open('a').read())"])
with Executor() as ex:
    print(ex.submit(globals()[sys.argv[1]]).result())
"""
WAYS = [
    "under_signals", "with_background_jobs", "in_threads", "in_a_fork", "stopped_and_continued", "killed_program",
    "through_a_descriptor", "in_another_python",
]  # fmt: skip


@pytest.mark.parametrize("way", [pytest.param(it, marks=[pytest.mark.slow] * (it not in WAYS[:2])) for it in WAYS])
def test_an_observed_call_has_the_same_result_and_its_file_counts(local, way):
    local.script(SCRIPT)
    local.write({"a": "1"})
    assert local.run(way).out == local.run(way, TASKSPRINT_RECORD="").out
    assert local.run(way).said == "skipped 1 call and ran 0"
    local.write({"a": "2"})
    assert local.run(way).said == "skipped 0 calls and ran 1 because a has changed"


@pytest.mark.slow
def test_a_program_that_outlives_its_call_and_the_script_goes_on(local):
    local.script("""
        def start():
            line = "until [ -e go ]; do sleep 0.05; done; echo alive > late.tmp; mv late.tmp late"
            nothing = subprocess.DEVNULL
            subprocess.Popen(line, shell=True, start_new_session=True, stdout=nothing, stderr=nothing, env={})
        with Executor() as ex:
            ex.submit(start).result()
    """)
    local.run()
    (local / "go").touch()
    wait_until((local / "late").exists)
    assert (local / "late").read_text() == "alive\n"


@pytest.mark.slow
def test_comparing_a_file_releases_no_lock_of_the_worker_or_of_the_script(local):
    local.script("""
        import fcntl
        @functools.cache
        def locked(name):
            fcntl.lockf(file := open(name, "r+"), fcntl.LOCK_EX)
            return file
        def is_locked(name):
            text = f"import fcntl; fcntl.lockf(open({name!r}, 'r+'), fcntl.LOCK_EX | fcntl.LOCK_NB)"
            return bool(subprocess.run([sys.executable, "-c", text], capture_output=True).returncode)
        held = open("a", "r+")
        fcntl.lockf(held, fcntl.LOCK_EX)
        with Executor() as ex:
            ex.submit(Path("a").read_text).result()
            ex.submit(lambda _: locked("b").read(), sys.argv).result()
            print(is_locked("a"), is_locked("b"))
    """)
    local.write({"a": "1", "b": "2"})
    assert [local.run(each).out for each in "12"] == ["True True"] * 2


@pytest.mark.slow
def test_a_timeout_ends_the_call_and_its_program(local):
    local.script("""
        with Executor() as ex:
            error = ex.options(timeout_s=2).submit(os.system, "echo $$ > pid; exec sleep 600").exception()
            print(type(error).__name__, ex.submit(abs, -1).result())
    """)
    assert local.run().out == "CallTimeout 1"
    wait_until(lambda: has_ended(int((local / "pid").read_text())))


def has_ended(process):
    try:
        return psutil.Process(process).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


WAITING = """
    def call(case):
        ran(case)
        if case == 2 and not os.path.exists("__pycache__/ids"):
            status = dict(line.split(":", 1) for line in open("/proc/self/status"))
            Path("__pycache__/new").write_text(f"{os.getpid()} {status['TracerPid']}")
            os.rename("__pycache__/new", "__pycache__/ids")
            time.sleep(600)
        return Path("a").read_text()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with Executor() as ex:
        for case in range(4):
            print(type(ex.submit(call, case).exception()).__name__)
"""


def interrupted(project, interrupt):
    """Return the script's output. Nothing below `__pycache__` is observed."""
    project.script(f"    import signal{WAITING}")
    project.write({"a": "1", "__pycache__/kept": ""})
    with project.start() as process:
        wait_until((project / "__pycache__/ids").exists)
        worker, observer = map(int, (project / "__pycache__/ids").read_text().split())
        assert observer
        interrupt(process, observer)
        out = process.communicate()[0]
    wait_until(lambda: has_ended(worker) and has_ended(observer))
    return out


@pytest.mark.slow
def test_ctrl_c_leaves_no_process_and_keeps_the_finished_calls(local):
    interrupted(local, lambda process, _: process.send_signal(signal.SIGINT))
    assert local.run().ran == ["2", "3"]


@pytest.mark.slow
def test_a_call_whose_observer_dies_is_not_recorded(local):
    out = interrupted(local, lambda _, observer: os.kill(observer, signal.SIGKILL))
    assert (out.split().count("CallFailed"), local.run().ran) == (1, ["2"])
    local.write({"a": "2"})
    assert local.run().ran == list("0123")


@pytest.mark.slow
def test_a_program_that_needs_a_privilege_raises_and_names_the_variable(local):
    if os.geteuid() or os.statvfs(local.folder).f_flag & os.ST_NOSUID:
        pytest.skip("only root can make a program of another user")
    os.chown(program := shutil.copy(shutil.which("id"), local / "id"), 1, 1)
    os.chmod(program, 0o4755)
    local.script("with Executor() as ex: print(ex.submit(subprocess.getoutput, './id -u').exception())", files=[])
    assert "id, which needs a privilege" in (out := local.run().out) and "set TASKSPRINT_OBSERVER=off" in out
    assert local.run(TASKSPRINT_OBSERVER="off").out == "None"


@pytest.mark.slow
def test_a_debugger_that_the_initializer_has_started_makes_the_calls_raise(local):
    local.script("""
        command = [sys.executable, "-c", "import ctypes; ctypes.CDLL(None).ptrace(0, 0, 0, 0)"]
        with Executor(initializer=subprocess.run, initargs=[command]) as ex:
            print(*(ex.submit(abs, each).exception() for each in (1, 2)))
    """)
    assert local.run().out.count("cannot work under the observer") == 2


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("bwrap"), reason="needs bubblewrap")
def test_a_guests_call_is_observed_in_its_sandbox_and_avoids_a_machine_without_the_observer(local, tmp_path):
    (tmp_path / "cluster").mkdir()
    with TokenCluster(tmp_path / "cluster") as cluster:
        cluster.environment["TASKSPRINT_SANDBOX"] = ""
        cluster.coordinator("a")
        for name, switch in [("observed", ""), ("other", "off")]:
            cluster.environment["TASKSPRINT_OBSERVER"] = switch
            cluster.start(name, "client", "--data-dir", name, "--slots", "1", "--listen", "127.0.0.1:0")
        token = cluster.command("token", "--role", "submitter", "--user", "bob").strip()
        bob = {"TASKSPRINT_HOME": str(tmp_path / "bob")}
        assert done_here("login", token, folder=tmp_path, environment=bob).returncode == 0
        text = """
            __import__("logging").disable()  # It is reported that a machine has declined.
            def call(case):
                return subprocess.getoutput("sleep 0.2; cat a") + os.environ["TASKSPRINT_OBSERVER"]
            with Executor() as ex:
                print(*ex.map(call, range(4)))
        """
        local.script(text, address="login", max_workers=2)
        found = [(local.write({"a": each}), local.run(**bob)[::2])[1] for each in "112"]
    assert found == [
        ("1 1 1 1", ""),
        ("1 1 1 1", "skipped 4 calls and ran 0"),
        ("2 2 2 2", "skipped 0 calls and ran 4 because a has changed"),
    ]
