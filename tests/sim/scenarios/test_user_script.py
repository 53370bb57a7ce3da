"""`tasksprint sim script.py` finds the mistakes in the examples, and none in a correct script."""

import os
import shlex
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from tasksprint.cli.debug import simulate_script
from tasksprint.sim.user_scripts import folder_copy
from tasksprint.sim.user_scripts.source import is_executor_script

MISTAKES = Path(__file__).parents[3] / "examples" / "mistakes"
CORRECT = """
import asyncio, datetime, os, random, sys, time, uuid
import tasksprint, squares

class Counter:
    total = 0
    def add(self, number):
        self.total += number
        return self.total

def work(number):
    print("this output of a call is not compared", os.getpid())
    time.sleep(0.05)
    with open("data.txt") as data, open(f"part-{number}.txt", "w") as part:
        part.write(data.read())
    return squares.square(number) + random.random()

async def awaited(executor):
    return await executor.asubmit(abs, -1)

began = time.time()
print(datetime.datetime.now(), uuid.uuid4(), os.getcwd(), sys.argv[1:])
with tasksprint.Executor(2) as executor:
    counter = executor.actor(Counter)
    print([counter.add(each).result() for each in executor.map(work, range(4))], asyncio.run(awaited(executor)))
print(f"done in {time.time() - began:.1f} s")
os.remove("data.txt")
"""


def sim(*words, hashes="0"):
    """Run the command. With any other hash seed than 0, it starts a second time."""
    environment = {**os.environ, "PYTHONHASHSEED": hashes}
    command = [sys.executable, "-m", "tasksprint", "sim", *map(str, words)]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=250, check=False)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("repeated_append", "the file invoices.txt has repeated lines"),
        ("completion_order", "This run had no faults"),
        ("actor_reads_clock", "Sessions.open gave a different result when it was replayed"),
    ],
)
@pytest.mark.slow  # Shorter scripts below show that differences are found.
def test_each_example_of_a_mistake_is_found_and_its_seed_repeats_it(name, expected):
    before = set(MISTAKES.iterdir())
    found = sim(MISTAKES / f"{name}.py", "--seeds", 30)
    assert (found.returncode, "will run many times" in found.stderr) == (1, True), found.stderr
    assert expected in found.stdout
    assert "(save)" not in found.stdout
    assert ("an actor is restored" in found.stdout) == (name == "actor_reads_clock")
    command = found.stdout.rpartition("To repeat this run: ")[2]
    assert sim(*shlex.split(command)[2:], hashes="1").stdout == found.stdout
    assert set(MISTAKES.iterdir()) == before


@pytest.mark.slow
def test_a_correct_script_gives_no_alarm_and_leaves_its_directory_alone(tmp_path):
    files = {"script.py": CORRECT, "squares.py": "def square(x): return x * x", "data.txt": "data"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    found = sim(tmp_path / "script.py", "--from-seed", 2, "--seeds", 4, "--", "--own-option")
    assert found.returncode == 0, found.stdout + found.stderr
    assert "3 lines printed, 4 files written, 1 deleted" in found.stdout
    assert "without what was not compared, was the same in 4 runs" in found.stdout
    assert "worker machine crash" in found.stdout
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == files


@pytest.mark.integration
def test_a_script_that_fails_without_faults_is_reported_with_its_traceback(tmp_path):
    (tmp_path / "script.py").write_text("import tasksprint\ntasksprint.Executor().submit(int, 'x').result()")
    found = sim(tmp_path / "script.py")
    assert found.returncode == 2
    assert "even without faults" in found.stderr
    assert f'File "{tmp_path.resolve()}/script.py", line 2' in found.stderr


def test_a_script_is_recognized_through_its_own_modules_but_a_job_is_not(tmp_path):
    (tmp_path / "pools.py").write_text("from tasksprint import Executor")
    (tmp_path / "script.py").write_text("import pools")
    (tmp_path / "job.py").write_text("import tasksprint, dask\nclass Mine(tasksprint.Scheduler): ...")
    assert [is_executor_script(tmp_path / name) for name in ("script.py", "job.py", "none.py")] == [True, False, False]


def test_a_large_directory_is_refused_but_an_environment_in_it_does_not_count(tmp_path):
    original = tmp_path / "original"
    (original / "env").mkdir(parents=True)
    with (original / "env" / "large").open("wb") as file:
        file.truncate(folder_copy.BYTES_MAX + 1)
    with pytest.raises(folder_copy.TooLarge, match="more than 200 MiB"):
        folder_copy.FolderCopy(original, tmp_path / "copies" / "copy")
    (original / "env" / "pyvenv.cfg").touch()
    folder_copy.FolderCopy(original, tmp_path / "copies" / "copy")


def test_a_link_in_the_copy_does_not_lead_back_to_the_original(tmp_path):
    original = tmp_path.resolve() / "original"
    original.mkdir()
    (original / "data").write_text("old")
    (original / "link").symlink_to(original / "data")
    copy = folder_copy.FolderCopy(original, tmp_path / "copy")
    copy.renew()
    (copy.path / "link").write_text("newer")
    assert (original / "data").read_text() == "old"
    assert list(copy.changes()) == ["data"]


TRAINING = """
import time, tasksprint
def train(epochs):
    first, total = tasksprint.restored((0, 0))
    for epoch in range(first, epochs):
        time.sleep(1)
        total += epoch
        tasksprint.checkpoint((NEXT, total))
    return total
with tasksprint.Executor() as executor:
    print([future.result() for future in [executor.submit(train, 20) for _ in range(2)]])
"""


@pytest.mark.slow  # A shorter correct script gives no alarm either, and the next test has long calls.
def test_a_correct_script_with_long_calls_gives_no_alarm(tmp_path):
    (tmp_path / "script.py").write_text(TRAINING.replace("NEXT", "epoch + 1"))
    found = sim(tmp_path / "script.py", "--from-seed", 6)
    assert found.returncode == 0, found.stdout + found.stderr


@pytest.mark.slow
def test_crashes_hit_a_long_call_late_enough_to_reveal_a_wrong_checkpoint(tmp_path):
    (tmp_path / "script.py").write_text(TRAINING.replace("NEXT", "epoch"))
    found = sim(tmp_path / "script.py", "--from-seed", 3, "--seeds", 4)
    assert "line 1 was '[190, 190]'" in found.stdout
    assert "resumed from its checkpoint" in found.stdout


@pytest.mark.slow
def test_similar_differences_share_a_paragraph_and_can_be_ignored(tmp_path):
    (tmp_path / "script.py").write_text("""
import concurrent.futures, tasksprint
with tasksprint.Executor() as executor:
    futures = [executor.submit(abs, number) for number in range(10)]
    order = [future.result() for future in concurrent.futures.as_completed(futures)]
print("order", order, "\\nsum", sum(order))
for number in range(4):
    with open(f"{number}.log", "w") as file:
        print(order, file=file)
""")
    found = sim(tmp_path / "script.py", "--from-seed", 0, "--ignore-line", "^order")
    assert found.stdout.count("To repeat this run") == 1
    for text in ("the file 0.log is different", "1 more difference", "use --ignore-file", "--ignore-line '^order'"):
        assert text in found.stdout
    found = sim(tmp_path / "script.py", "--from-seed", 0, "--ignore-line", "^order", "--ignore-file", "*.log")
    assert (found.returncode, "no fault was tried: random delays alone made no difference" in found.stderr) == (2, True)


@pytest.mark.slow
def test_a_script_without_any_output_does_not_pass(tmp_path):
    (tmp_path / "script.py").write_text("import tasksprint\ntasksprint.Executor().submit(abs, 1).result()")
    found = sim(tmp_path / "script.py", "--from-seed", 0)
    assert (found.returncode, "no output that can be compared" in found.stderr) == (2, True)


def with_calls(folder, body):
    (folder / "script.py").write_text(f"""
import os, time, uuid, tasksprint
def work(number):
    {body}
with tasksprint.Executor() as executor:
    print("result", list(executor.map(work, range(8))))
""")
    return folder / "script.py"


@pytest.mark.slow
def test_a_result_that_depends_on_a_workers_process_id_does_not_pass(tmp_path):
    found = sim(with_calls(tmp_path, "return os.getpid() * number"), "--seeds", 1)
    assert (found.returncode, "even without faults" in found.stderr) == (1, True)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["time.time_ns()", "uuid.uuid4()"])
def test_new_names_of_files_are_no_difference_until_a_call_is_repeated(tmp_path, name):
    script = with_calls(tmp_path, f"with open(f'{{number}}-{{{name}}}', 'w') as file: print(number, file=file)")
    found = sim(script, "--seeds", 3)
    assert (found.returncode, "no fault was tried" in found.stderr, "the same" in found.stdout) == (2, True, False)
    found = sim(script, "--from-seed", 3, "--seeds", 7).stdout
    assert ("is written unexpectedly" in found, "is not written" in found) == (True, False)


@pytest.mark.slow
def test_a_failed_run_shows_the_line_of_the_call_and_no_warning(tmp_path):
    found = sim(with_calls(tmp_path, "os.mkdir(str(number))"), "--from-seed", 3, "--seeds", 7).stdout
    details = [line.strip() for line in found.splitlines() if line.startswith("    ")]
    assert details[:2] == [f'File "{tmp_path.resolve()}/script.py", line 4, in work', "os.mkdir(str(number))"]
    assert [line.partition(":")[0] for line in details[2:]] == ["FileExistsError"]


@pytest.mark.slow
def test_a_stream_is_reported_as_a_stream(tmp_path):
    (tmp_path / "script.py").write_text("""
import time, uuid, tasksprint
def items():
    for number in range(30):
        time.sleep(0.1)
        yield uuid.uuid4().hex, number
with tasksprint.Executor() as executor:
    print(sum(number for _, number in executor.stream(items)))
""")
    report = sim(tmp_path / "script.py", "--from-seed", 3, "--seeds", 20).stdout.replace(str(tmp_path), "")
    assert "a stream's generator runs again" in report
    assert "actor " not in report


@pytest.mark.slow
def test_a_script_that_reads_its_input_is_told_that_there_is_none(tmp_path):
    (tmp_path / "script.py").write_text("from tasksprint import Executor\ninput()")
    assert "standard input is empty" in sim(tmp_path / "script.py").stderr


@pytest.mark.integration
def test_sigterm_removes_the_copy(tmp_path):
    for name in ("script", "temporary"):
        (tmp_path / name).mkdir()
    script = tmp_path / "script" / "script.py"
    os.mkfifo(started := tmp_path / "started")
    script.write_text(f"from tasksprint import Executor\nopen({str(started)!r}, 'w').close()\nwhile True: pass")
    command = [sys.executable, "-m", "tasksprint", "sim", str(script)]
    with subprocess.Popen(command, env={**os.environ, "TMPDIR": str(tmp_path / "temporary")}) as process:
        started.read_bytes()
        process.terminate()
    assert (process.returncode, list((tmp_path / "temporary").iterdir())) == (143, [])


def test_a_long_run_is_reported(monkeypatch):
    lines, reported = [], threading.Event()
    monkeypatch.setattr(simulate_script, "NOTICE_S", 0.01)
    monkeypatch.setattr(simulate_script.click, "echo", lambda line, err: (lines.append(line), reported.set()))
    with simulate_script.notices_if_slow("seed 3"):
        assert reported.wait(60)
    assert lines[0].startswith("still running seed 3")
