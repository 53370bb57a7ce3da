"""Tests of users' programs in the simulator: correct ones always give the same answer, and faulty ones fail."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from random import Random

import pytest

from tasksprint.cli.jobs.job_arguments import parse_job
from tasksprint.sdk import Node, Scheduler
from tasksprint.sdk.loading import load
from tasksprint.selftest.campaign import SeedOutcome, run_seed
from tasksprint.selftest.scenarios.user_job import Job, Result, Shape, undisturbed_run, with_faults
from tasksprint.selftest.workloads.sdk_programs import SdkPrograms
from tasksprint.sim.counters import Counters
from tasksprint.sim.runtime.world import SECOND_US, Violation
from tasksprint.view.tasks import speculation

pytestmark = pytest.mark.slow

NODE = """
class Numbers(Node):
    @task
    def square(self, number):
        return {"square": number * number}

    @task
    def roll(self):
        return {"rolled": self.random.randint(1, 6), "other": random.randint(1, 6)}

    @task
    def refuse(self, number):
        if number % 5 == 3:
            raise TaskFailed(f"not {number}")
        return {"number": number}

    @task
    def write(self, number):
        (self.folder / "number.txt").write_text(str(number))
        return {"file": File("number.txt")}

    @task
    def join(self, *files):
        (self.folder / "all.txt").write_bytes(b",".join(each.read_bytes() for each in files))
        return {"all": File("all.txt"), "sizes": [each.size for each in files]}
"""

RIGHT = """
class Right(Scheduler):
    def init(self, args):
        self.rolls, self.failed, self.sum = {}, 0, 0
        self.files = [self.start_task("write", {"number": n}) for n in range(6)]
        self.rolled = {self.start_task("roll", keys=["rolled", "other"]) for _ in range(6)}
        self.refused = {self.start_task("refuse", {"number": n}, keys=["number"], retries=1) for n in range(10)}
        self.left = len(self.rolled) + len(self.refused)

    def task_done(self, task, values):
        if task in self.rolled:
            self.rolls[task.number] = [values["rolled"], values["other"]]
        elif task in self.refused:
            self.sum += values["number"]
        elif task.name == "join":
            self.finish([sorted(self.rolls.items()), self.failed, self.sum, values], files=[task["all"]])
        self.settle(task)

    def task_failed(self, task, error):
        self.failed += 1
        self.settle(task)

    def settle(self, task):
        if task in self.rolled or task in self.refused:
            self.left -= 1
            if not self.left:
                self.joined = self.start_task("join", prerequisites=[f["file"] for f in self.files], keys=["sizes"])
"""

FIRST_COME = """
class FirstCome(Scheduler):
    def init(self, args):
        self.squares = []
        for number in range(12):
            self.start_task("square", {"number": number}, keys=["square"])

    def task_done(self, task, values):
        self.squares.append(values["square"])
        if len(self.squares) == 12:
            self.finish(self.squares)
"""

DRAWS = """
class Draws(Scheduler, ordered=True):
    def init(self, args):
        self.left = 8
        self.go_on()

    def go_on(self):
        self.start_task("square", {"number": SOURCE}, keys=["square"])

    def task_done(self, task, values):
        self.left -= 1
        self.go_on() if self.left else self.finish(values)
"""

HAS_GLOBAL = """
SEEN = []


class HasGlobal(Scheduler, ordered=True):
    def init(self, args):
        for number in range(200):
            self.start_task("square", {"number": number}, keys=["square"])

    def task_done(self, task, values):
        SEEN.append(values["square"])
        if task.number == 200:
            self.finish(sum(SEEN))
"""

FAULTS = ("client crash", "isolate leader", "schedulers crash", "nodes crash")
HEAD = "import random, time\nfrom tasksprint import File, Node, Scheduler, TaskFailed, task\n"


@contextmanager
def programs(folder: Path, scheduler: str) -> Iterator[tuple[SdkPrograms, Job]]:
    path = folder / "program.py"
    path.write_text(HEAD + NODE + scheduler)
    job = parse_job(str(path), seed=3)
    with SdkPrograms(lambda: load(str(path), Scheduler), lambda: load(str(path), Node)) as made:
        yield made, Job(job.spec, job.program)


@pytest.fixture(autouse=True)
def same_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(".")  # Restore `sys.path` afterwards, since loading a program changes it.


def first_failure(made: SdkPrograms, job: Job, quiet: Result, *about: str) -> SeedOutcome:
    build = with_faults(made, job, quiet)
    outcomes = (run_seed(seed, build=build, about=about) for seed in range(20))
    found = next(outcome for outcome in outcomes if not outcome.ok)
    again = run_seed(found.seed, build=build, about=about)
    assert (again.failure, again.trace_hash) == (found.failure, found.trace_hash), "a replay should be identical"
    return found


def test_a_correct_program_gives_the_same_answer_under_all_faults(tmp_path: Path) -> None:
    """A few seeds that force these faults reach all the rare events."""
    rare = {
        "task run again",
        "client crashed",
        "scheduler saved",
        "scheduler crashed",
        "node crashed",
        "leader isolated",
    }
    counters = Counters()
    with programs(tmp_path, RIGHT) as (made, job):
        quiet = undisturbed_run(made, job)
        for seed in range(2, 6):
            outcome = run_seed(seed, build=with_faults(made, job, quiet), about=FAULTS)
            assert outcome.ok, f"seed {seed}: {outcome.failure}"
            counters.update(outcome.counters)
    assert quiet.answer.state == "done"
    assert [*quiet.answer.outputs.values()] == [b"0,1,2,3,4,5"]
    assert b",2,34,{" in quiet.answer.values, "two tasks should fail, and the others' numbers should sum to 34"
    assert rare <= set(counters)
    assert not made.folder.exists()


def test_a_machine_that_is_20_times_slower_does_not_delay_the_job(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Run twelve tasks of about a second on seven machines. Task durations vary by seed, so use twelve seeds."""
    seconds: dict[bool, list[float]] = {True: [], False: []}
    with programs(tmp_path, FIRST_COME) as (made, job):
        for speculates in (True, False):
            if not speculates:
                monkeypatch.setattr(speculation, "check_slow_tasks", lambda world: None)
            for seed in range(12):
                result = undisturbed_run(made, job, Shape(clients=7, slow=1, task_us=SECOND_US), seed)
                assert result.answer.state == "done"
                seconds[speculates].append(result.virtual_us / SECOND_US)
    assert sum(seconds[True]) < 0.8 * sum(seconds[False])
    assert any(speculated < 7 < 9 < other for speculated, other in zip(seconds[True], seconds[False], strict=True))


def test_an_answer_that_depends_on_completion_order_is_detected(tmp_path: Path) -> None:
    with programs(tmp_path, FIRST_COME) as (made, job):
        found = first_failure(made, job, undisturbed_run(made, job))
    assert found.checker == "answer"
    assert "(program) answers [" in found.failure


@pytest.mark.parametrize("source", ["random.randint(1, 1000)", "int(time.time() * 1000) % 1000"])
def test_diverging_scheduler_instances_are_detected(source: str, tmp_path: Path) -> None:
    with programs(tmp_path, DRAWS.replace("SOURCE", source)) as (made, job):
        found = first_failure(made, job, undisturbed_run(made, job))
    assert found.checker == "parting"
    assert "it is not deterministic" in found.failure


def test_a_scheduler_with_state_outside_self_is_replayed_and_keeps_its_answer(tmp_path: Path) -> None:
    with programs(tmp_path, HAS_GLOBAL) as (made, job):
        build = with_faults(made, job, undisturbed_run(made, job))
        outcomes = [run_seed(seed, build=build, about=("crash leader", "schedulers crash")) for seed in range(4)]
    assert [each.failure for each in outcomes if not each.ok] == []


def test_a_scheduler_that_fails_without_faults_reports_the_location(tmp_path: Path) -> None:
    with programs(tmp_path, FIRST_COME.replace("self.squares.append", "self.nothing.append")) as (made, job):
        quiet = undisturbed_run(made, job)
    assert quiet.answer.state == "failed"
    assert "FirstCome.task_done raised at event 3 (task 1, square)" in quiet.error
    assert "has no attribute 'nothing'" in quiet.error
    assert str(tmp_path) in quiet.error, "the error should show the user's own file"


def test_a_job_that_stalls_forever_is_detected(tmp_path: Path) -> None:
    expected = r"the job makes no progress: .* running, 12 of 12 done.*; no task is open, and the scheduler has neither"
    with programs(tmp_path, FIRST_COME.replace("== 12", "== 13")) as (made, job):  # noqa: SIM117
        with pytest.raises(Violation, match=expected):
            undisturbed_run(made, job)


def test_a_task_sleeps_in_virtual_time(tmp_path: Path) -> None:
    slow = NODE.replace('return {"square"', 'time.sleep(10)\n        return {"square"')
    with programs(tmp_path, FIRST_COME) as (made, job):
        (tmp_path / "program.py").write_text(HEAD + slow + FIRST_COME)
        quiet = undisturbed_run(made, job)
    assert 12 * 10_000_000 < quiet.virtual_us < 12 * 10_100_000


CLOCK_AND_CHANCE = """
import datetime, os, secrets


class Asks(Scheduler):
    def init(self, args):
        self.start_task("ask", keys=["asked"])

    def task_done(self, task, values):
        self.finish(values)


class Answers(Node):
    @task
    def ask(self):
        end = time.monotonic() + 0.01
        while time.monotonic() < end:
            pass
        now, day = datetime.datetime.now(), datetime.datetime(2020, 1, 2)
        assert isinstance(now - datetime.timedelta(1), datetime.datetime) and type(now - day) is datetime.timedelta
        random.seed()
        told = [now.isoformat(), datetime.datetime.utcnow().year, time.ctime(), time.strftime("%S"), time.gmtime()[:6]]
        chance = [random.Random().random(), random.SystemRandom().random(), random.random(), secrets.token_hex(4)]
        chance += [os.getrandom(4).hex(), random.Random(7).random()]
        return {"asked": [*told, time.gmtime(0)[0], time.strftime("%Y", time.gmtime(0)), time.process_time(), *chance]}
"""


def test_the_seed_determines_every_clock_and_random_source(tmp_path: Path) -> None:
    with programs(tmp_path, "") as (made, job):
        (tmp_path / "program.py").write_text(HEAD + CLOCK_AND_CHANCE)
        first, second = undisturbed_run(made, job), undisturbed_run(made, job)
        assert first.answer.state == "done", first.error
        assert first.answer == second.answer
        found = first_failure(made, job, first)
    assert found.checker == "answer"
    asked = json.loads(first.answer.values)["asked"]
    assert (asked[0][:10], asked[1], asked[4][:3]) == ("2023-11-14", 2023, [2023, 11, 14])
    assert asked[5:7] == [1970, "1970"]
    assert asked[-1] == Random(7).random()
    assert type(datetime.now()) is datetime, "the real datetime class should be restored"


def test_a_tasks_chdir_and_stdin_do_not_affect_the_simulator(tmp_path: Path) -> None:
    moves = NODE.replace('return {"square"', 'os.chdir("/"); sys.stdin.read()\n        return {"square"')
    with programs(tmp_path, FIRST_COME) as (made, job):
        (tmp_path / "program.py").write_text("import os, sys\n" + HEAD + moves + FIRST_COME)
        before = Path.cwd()
        assert undisturbed_run(made, job).answer.state == "done"
        assert Path.cwd() == before


def test_a_negative_sleep_fails_the_task(tmp_path: Path) -> None:
    back = NODE.replace('return {"square"', 'time.sleep(-1)\n        return {"square"')
    with programs(tmp_path, FIRST_COME) as (made, job):
        (tmp_path / "program.py").write_text(HEAD + back + FIRST_COME)
        assert "sleep length must be non-negative" in undisturbed_run(made, job).error


def test_a_program_can_import_pandas_under_the_virtual_clock() -> None:
    pytest.importorskip("pandas")
    code = """
import datetime
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.world import World
from tasksprint.selftest.workloads.sdk_programs import VirtualEnvironment
with Patch() as patch:
    VirtualEnvironment().enter(World(0), patch)
    import pandas
    print(pandas.Timestamp(datetime.datetime.now()).year)
print(datetime.datetime.now().year > 2023)
"""
    found = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=250)
    assert found.stdout.split() == ["2023", "True"]
