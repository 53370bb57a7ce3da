"""Tests of the command `tasksprint sim APP|FILE.py|FOLDER`."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tasksprint.cli.commands import Failure
from tasksprint.cli.debug.job_options import JobOptions
from tasksprint.cli.debug.simulate_job import failure_printer, print_summary
from tasksprint.selftest.campaign import SeedOutcome, Totals
from tasksprint.sim.counters import Counters

ROOT = Path(__file__).parent.parent.parent

WRONG = """
from tasksprint import Node, Scheduler, task


class Longest(Scheduler):
    def init(self, args):
        self.left, self.names = args["tasks"], {"elm", "oak", "ash", "yew", "fir"}
        for name in list(self.names) * (self.left // 5):
            self.start_task("measure", {"name": name}, keys=["length"])

    def task_done(self, task, values):
        self.left -= 1
        if not self.left:
            self.finish({"last": task.number, "first": list(self.names)[0]})


class Measure(Node):
    @task
    def measure(self, name):
        return {"length": len(name)}
"""


def simulated(*words: str, folder: Path = ROOT, hashes: str = "0") -> subprocess.CompletedProcess[str]:
    """Run the command. With any other hash seed than 0, it starts a second time."""
    command, environment = [sys.executable, "-m", "tasksprint", "sim", *words], {**os.environ, "PYTHONHASHSEED": hashes}
    return subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, timeout=280, check=False
    )  # fmt: skip


@pytest.mark.parametrize(
    ("words", "answer"),
    [
        (["examples/montecarlo", "tasks=30", "darts=100", "--job-seed", "5"], '31 tasks, the answer is {"pi":"3'),
        pytest.param(
            ["wordcount", "LICENSE", "--clients", "3", "--slots", "1"], "4 tasks, the answer is", marks=pytest.mark.slow
        ),
    ],
)
@pytest.mark.slow  # The tests of each program compare its answers under faults too.
def test_a_bundled_program_gives_the_same_answer_in_every_seed(words: list[str], answer: str) -> None:
    done = simulated(*words, "--seeds", "3")
    assert (done.returncode, done.stderr) == (0, "")
    assert f"undisturbed: {answer}" in done.stdout
    assert re.search(r"^3 seeds, .*: 3 ended with the undisturbed answer$", done.stdout, re.MULTILINE)
    assert re.search(r"^ +(leader crashed|leader paused|connection reset) ", done.stdout, re.MULTILINE), "faults"


@pytest.mark.slow
def test_a_faulty_program_is_detected_and_replays_in_another_process(tmp_path: Path) -> None:
    (tmp_path / "longest.py").write_text(WRONG)
    done = simulated("longest.py", "--args", '{"tasks": 20}', "--seeds", "2", folder=tmp_path, hashes="1")
    assert done.returncode == 1
    assert re.fullmatch(r"tasksprint: [12] of 2 seeds went wrong; the first is \d\n", done.stderr)
    assert "(longest) answers {" in done.stdout
    seen = re.search(r"replay: tasksprint sim (longest.py --args .* --from-seed \d)   trace hash (\w+)", done.stdout)
    assert seen is not None
    words = shlex.split(seen[1])
    traced = simulated(*words, "--trace", folder=tmp_path, hashes="2")
    assert traced.returncode == 1
    assert "fault " in traced.stdout
    assert f"trace hash {seen[2]}" in traced.stdout


@pytest.mark.slow
def test_clients_have_the_slots_and_labels_that_the_job_needs(tmp_path: Path) -> None:
    wide = WRONG.replace('keys=["length"]', 'keys=["length"], cores=4, labels=["gpu"]')
    wide = wide.replace("(Scheduler)", "(Scheduler, ordered=True)").replace("list(self.names)", "sorted(self.names)")
    (tmp_path / "wide.py").write_text(wide)
    words = ("wide.py", "tasks=5", "--seeds", "1", "--slots", "4")
    done = simulated(*words, "--labels", "big,gpu", folder=tmp_path)
    assert (done.returncode, done.stderr) == (0, "")
    done = simulated(*words, folder=tmp_path)
    assert done.returncode == 1
    assert "no live client has what it needs: 4 slots and the labels gpu" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "code", "expected"),
    [
        ("program.py", 1, "undisturbed, the job fails: "),
        ("missing.py", 2, "a Python file or a directory"),
        ("folder", 2, "runs only programs of the Python SDK, and sh plan.sh is not one"),
        ("half.py", 2, "half.py has no class that extends tasksprint.Node"),
        ("broken.py", 1, "the scheduler does not start: "),
        ("program.py --args {", 2, "--args is not valid JSON"),
        ("program.py --plant forgotten-promise", 2, "leave the job out"),
        ("program.py:Shortest", 2, "program.py has no Scheduler named 'Shortest'; it has: Longest"),
        ("program.py --trace", 2, "name it with --from-seed, and leave --seeds out"),
        ("--from-seed 1 --trace", 2, "name it with --from-seed, and leave --seeds out"),
        ("--clients 2", 2, "are for a job"),
    ],
)
def test_a_job_that_cannot_be_simulated_is_refused_with_a_short_error(
    words: str, code: int, expected: str, tmp_path: Path
) -> None:
    (tmp_path / "program.py").write_text(WRONG)  # This program fails, because it is run without its arguments.
    (tmp_path / "half.py").write_text(WRONG.partition("class Measure")[0])
    (tmp_path / "broken.py").write_text(WRONG + "\nimport no_such_module\n")
    (tmp_path / "folder").mkdir()
    (tmp_path / "folder" / "tasksprint.toml").write_text('scheduler = "sh plan.sh"\nnode = "sh work.sh"\n')
    done = simulated(*words.split(), "--seeds", "1", folder=tmp_path)
    assert expected in done.stderr
    assert done.returncode == code
    assert done.stderr.startswith("tasksprint: ")
    assert "site-packages" not in done.stderr
    assert "sdk_programs.py" not in done.stderr


def test_only_the_first_failing_seeds_are_shown(capsys: pytest.CaptureFixture[str]) -> None:
    totals, report = Totals(), failure_printer(JobOptions("longest.py", ("tasks=20",), None, 0, None, None, None))
    for seed in range(40):
        outcome = SeedOutcome(seed % 2 == 0, seed, "hash", "answers 1\n  sdk_programs.py", "answer", Counters(), 1_000)
        totals.add(outcome)
        report(outcome)
    with pytest.raises(Failure, match="^20 of 40 seeds went wrong; the first is 1$"):
        print_summary(totals, 1.0)
    printed = capsys.readouterr().out
    assert printed.count("  replay: tasksprint sim longest.py tasks=20 --from-seed ") == 10
    assert "\nand 10 more went wrong, up to seed 39\n" in printed
    assert "sdk_programs" not in printed
