import threading
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.sdk.conftest import ProgramConnection

from tasksprint import Scheduler, Task
from tasksprint.limits import JSON_DEPTH
from tasksprint.sdk import saving
from tasksprint.sdk.answers import Answers
from tasksprint.sdk.scheduler import deliver

TalkTo = Callable[[str, str, Any], None]


class SchedulerHarness:
    """Runs a scheduler in this process, delivering events to it and collecting its actions."""

    def __init__(self, kind: type[Scheduler]) -> None:
        self.lines: list[dict[str, Any]] = []
        self.scheduler = kind.__new__(kind)
        self.scheduler._tasksprint.answers = Answers(self._write)
        self.scheduler.__init__()  # type: ignore[misc]
        self.seq = 0

    def _write(self, text: str) -> None:
        import json

        self.lines.append(json.loads(text))

    def event(self, event: str, **fields: Any) -> list[dict[str, Any]]:
        """Deliver one event, and return the actions that the scheduler responds with."""
        self.seq += 1
        self.lines.clear()
        deliver(self.scheduler, {"event": event, "seq": self.seq, "now": 1000 * self.seq, **fields})
        self.scheduler._tasksprint.answers.answer(self.seq)
        return [action for line in self.lines for answer in line["answers"] for action in answer.get("actions", [])]

    def done(self, task: int, **values: Any) -> list[dict[str, Any]]:
        return self.event("task_done", task=task, name="t", values=values)

    def failed(self, task: int) -> list[dict[str, Any]]:
        return self.event("task_failed", task=task, name="t", error="no")


class Recording(Scheduler):
    def __init__(self) -> None:
        self.notes: list[Any] = []

    def init(self, args: Any) -> None:
        self.tasks = [self.start_task("t") for _ in range(args)]

    def task_done(self, task: Task, values: dict[str, Any]) -> None:
        self.notes.append(task.number)

    def task_failed(self, task: Task, error: str) -> None:
        self.notes.append(-task.number)


class Gathering(Recording):
    def init(self, args: Any) -> None:
        super().init(args)
        self.gather(self.tasks[:4])

    def task_done(self, task: Task, values: dict[str, Any]) -> None:
        super().task_done(task, values)
        self.start_task("after")


def test_tasks_compare_by_number_and_name_their_pieces() -> None:
    task = Task(3, "map")
    assert task == Task(3, "reduce")
    assert task != Task(4, "map")
    assert task != 3
    assert sorted([Task(2, "b"), Task(1, "a")])[0].number == 1
    assert len({task, Task(3, "map")}) == 1
    assert task["part"] == (task, "part")
    with pytest.raises(TypeError, match="string"):
        task[0]  # type: ignore[index]
    with pytest.raises(TypeError):
        list(task)  # type: ignore[call-overload]


def test_gathered_outcomes_arrive_in_task_order_and_are_recorded_as_causes() -> None:
    harness = SchedulerHarness(Gathering)
    harness.event("init", args=5)
    assert harness.done(3) == []
    assert [action["task"] for action in harness.done(5)] == [6]
    assert harness.failed(1) == []
    assert harness.done(2) == []
    assert harness.scheduler.notes == [5]  # type: ignore[attr-defined]
    actions = harness.done(4)
    assert harness.scheduler.notes == [5, -1, 2, 3, 4]  # type: ignore[attr-defined]
    assert [(action["task"], action["cause"]) for action in actions] == [(7, 2), (8, 3), (9, 4)]
    assert "cause" not in harness.done(6)[0]


def test_a_killed_task_is_left_out_of_its_group() -> None:
    harness = SchedulerHarness(Gathering)
    harness.event("init", args=5)
    for task in (4, 1, 3):
        harness.done(task)

    class Killer(Gathering):
        def timer(self, name: str) -> None:
            self.kill_task(self.tasks[1])

    harness.scheduler.__class__ = Killer
    actions = harness.event("timer", name="x")
    assert harness.scheduler.notes == [1, 3, 4]  # type: ignore[attr-defined]
    assert [action["action"] for action in actions] == ["kill_task", "start_task", "start_task", "start_task"]
    assert harness.done(2) == []  # The outcome of the killed task is dropped.
    assert harness.scheduler.notes == [1, 3, 4]  # type: ignore[attr-defined]


def test_gather_ignores_tasks_that_have_already_ended() -> None:
    class Late(Recording):
        def timer(self, name: str) -> None:
            self.gather(self.tasks)

    harness = SchedulerHarness(Late)
    harness.event("init", args=3)
    harness.done(2)
    harness.event("timer", name="x")
    harness.done(3)
    harness.done(1)
    assert harness.scheduler.notes == [2, 1, 3]  # type: ignore[attr-defined]


def test_finish_accepts_names_for_output_files() -> None:
    class Ends(Recording):
        def task_done(self, task: Task, values: dict[str, Any]) -> None:
            self.finish(files={"sweep.csv": task["csv"], "plots/a.png": task["plot"]})

    harness = SchedulerHarness(Ends)
    harness.event("init", args=1)
    files = {"sweep.csv": [1, "csv"], "plots/a.png": [1, "plot"]}
    assert harness.done(1) == [{"action": "finish", "values": None, "files": files}]


def test_nothing_is_delivered_after_finish() -> None:
    class Ends(Recording):
        def task_done(self, task: Task, values: dict[str, Any]) -> None:
            super().task_done(task, values)
            self.finish({"a": 1}, files=[task["f"]])
            self.finish({"b": 1})
            self.fail("too late")

    harness = SchedulerHarness(Ends)
    harness.event("init", args=2)
    assert harness.done(1) == [{"action": "finish", "values": {"a": 1}, "files": [[1, "f"]]}]
    assert harness.done(2) == []
    assert harness.scheduler.notes == [1]  # type: ignore[attr-defined]
    with pytest.raises(RuntimeError, match="after the job has finished"):
        harness.scheduler.start_task("t")


def test_a_failed_task_fails_the_job() -> None:
    class Plain(Scheduler):
        def init(self, args: Any) -> None:
            self.start_task("t")

    harness = SchedulerHarness(Plain)
    harness.event("init", args=None)
    assert harness.failed(1) == [{"action": "fail", "error": "t (task 1) failed: no"}]


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (lambda s: s.start_task("t", [1]), "must be a dict of keyword arguments"),
        (lambda s: s.start_task("t", {"x": float("inf")}), r"start_task\('t'\): args: NaN and Infinity"),
        (lambda s: s.start_task("t", {"x": 1 << 60}), "beyond 2\\^53"),
        (lambda s: s.start_task("t", keys="table"), r"keys=\['table'\]"),
        (lambda s: s.start_task("t", prerequisites=[Task(1, "t")]), r'written as task\["key"\]'),
        (lambda s: s.start_task("", {}), "at least one character"),
        (lambda s: s.start_task("t", replicas=9), "must be from 1 to 8"),
        (lambda s: s.start_task("t", cores=-1), "cores=-1"),
        (lambda s: s.start_task("t", retries=1.5), "retries=1.5"),
        (lambda s: s.start_task("t", timeout_s=0), "timeout_s=0"),
        (lambda s: s.set_timer("t", -1), "the delay must be from 0 to 1e9 seconds, not -1"),
        (lambda s: s.finish({"a": {1, 2}}), "finish: the value cannot be encoded as JSON"),
    ],
)
def test_invalid_arguments_raise_at_the_call_site(call: Callable[[Scheduler], Any], error: str) -> None:
    harness = SchedulerHarness(Recording)
    harness.event("init", args=1)
    with pytest.raises((TypeError, ValueError), match=error):
        call(harness.scheduler)


def test_a_message_is_answered_and_values_are_published() -> None:
    class Steered(Recording):
        def message(self, value: Any) -> None:
            self.publish({"rate": value})
            self.start_task("again", {"rate": value})

    job = SchedulerHarness(Steered)
    job.event("init", args=0)
    publish, start = job.event("message", value=0.5)
    assert publish == {"action": "publish", "value": {"rate": 0.5}}
    assert start["args"] == {"rate": 0.5}
    assert SchedulerHarness(Recording).event("message", value=1) == [], "by default, a message is ignored"


def test_an_ordered_scheduler_has_no_timers() -> None:
    class Ordered(Recording, ordered=True):
        pass

    assert Ordered.ordered
    assert not Recording.ordered
    with pytest.raises(RuntimeError, match="cannot use timers"):
        SchedulerHarness(Ordered).scheduler.set_timer("t", 1)


def test_time_and_randomness_are_the_same_in_every_instance() -> None:
    class Draws(Scheduler):
        def init(self, args: Any) -> None:
            self.drawn = [self.random.random(), self.now, self.seed]

    first, second = SchedulerHarness(Draws), SchedulerHarness(Draws)
    for harness in (first, second):
        harness.scheduler._tasksprint.seed = 5
        harness.event("init", args=None)
    assert first.scheduler.drawn == second.scheduler.drawn == [Random(5).random(), 1.0, 5]  # type: ignore[attr-defined]


# --- Saving and restoring -------------------------------------------------------------------------------------

scalars = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text() | st.binary()
hashable = scalars | st.tuples(scalars, scalars) | st.builds(Task, st.integers(1, 100), st.just("t"))
plain = st.recursive(
    hashable,
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.dictionaries(st.text(max_size=5), inner, max_size=4)
        | st.dictionaries(hashable, inner, max_size=4)
        | st.tuples(inner, inner)
        | st.sets(st.integers() | st.text(), max_size=4)
        | st.frozensets(st.integers(), max_size=4)
    ),
    max_leaves=10,
)


def restored(scheduler: Scheduler) -> Any:
    import json

    again = SchedulerHarness(type(scheduler)).scheduler
    saving.restore(again, json.loads(saving.save(scheduler)))
    return again


@settings(max_examples=50)
@given(plain)
def test_plain_attributes_survive_a_save_and_restore(value: Any) -> None:
    scheduler = SchedulerHarness(Recording).scheduler
    scheduler.value = value  # type: ignore[attr-defined]
    again = restored(scheduler).value
    assert again == value
    assert type(again) is type(value)


def test_containers_are_restored_with_their_types() -> None:
    scheduler: Any = SchedulerHarness(Recording).scheduler
    scheduler.values = [
        Counter("hello"), deque([1, 2], maxlen=5), OrderedDict(b=1, a=2), defaultdict(list, {1: [2]}),
        float("inf"), 1 << 70, {"$tuple": [1]}, Random(3),
    ]  # fmt: skip
    scheduler.random.random()
    values = restored(scheduler).values
    assert [type(each) for each in values] == [type(each) for each in scheduler.values]
    assert values[:-1] == scheduler.values[:-1]
    assert values[1].maxlen == 5
    values[3][9].append(1)
    assert values[-1].random() == scheduler.values[-1].random()
    assert restored(scheduler).random.random() == scheduler.random.random()


def test_the_error_says_why_a_state_cannot_be_saved() -> None:
    scheduler: Any = SchedulerHarness(Recording).scheduler
    scheduler.table = {"locks": [1, threading.Lock()]}
    with pytest.raises(saving.CannotSave, match=r"self\.table\['locks'\]\[1\] is a _thread\.lock"):
        saving.save(scheduler)
    scheduler.table = scheduler.notes
    with pytest.raises(saving.CannotSave, match=r"self\.table is the same object as self\.notes"):
        saving.save(scheduler)
    scheduler.table = "x" * (9 << 20)
    with pytest.raises(saving.CannotSave, match="keep less data in self"):
        saving.save(scheduler)


@pytest.mark.parametrize("depth", [200, JSON_DEPTH, 100_000])
def test_a_deep_attribute_is_saved_or_refused(depth: int) -> None:
    scheduler: Any = SchedulerHarness(Recording).scheduler
    tree: list[Any] = []
    for _ in range(depth):
        tree = [tree]
    scheduler.tree = tree
    if depth == 200:
        assert "[" * 200 in saving.save(scheduler)
    else:
        with pytest.raises(saving.CannotSave, match="nested"):
            saving.save(scheduler)


def test_gathered_and_killed_tasks_survive_a_save() -> None:
    harness = SchedulerHarness(Gathering)
    harness.event("init", args=6)
    harness.done(3)
    harness.scheduler.kill_task(harness.scheduler.tasks[5])  # type: ignore[attr-defined]
    again = SchedulerHarness(Gathering)
    import json

    saving.restore(again.scheduler, json.loads(saving.save(harness.scheduler)))
    again.seq = harness.seq
    for task in (6, 4, 1):
        assert again.done(task) == []
    assert [action["cause"] for action in again.done(2)] == [1, 2, 3, 4]
    assert again.scheduler.notes == [1, 2, 3, 4]  # type: ignore[attr-defined]


def test_live_tasks_take_little_space_in_a_saved_state() -> None:
    harness = SchedulerHarness(Recording)
    harness.event("init", args=20_000)
    harness.scheduler.tasks.clear()  # type: ignore[attr-defined]
    harness.done(7)
    assert len(saving.save(harness.scheduler)) < 300


# --- The scheduler as a process -------------------------------------------------------------------------------


def test_print_goes_to_the_log(talk_to: TalkTo) -> None:
    source = """
class S(Scheduler):
    def init(self, args):
        print("deciding", args)
        self.fail("no")
"""

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        answer = await talk.request({"events": [{"event": "init", "seq": 1, "now": 5, "args": "x"}]})
        assert answer["answers"][0]["actions"] == [{"action": "fail", "error": "no"}]
        talk.send({"type": "bye"})
        await talk.probe.ends_well()
        assert talk.probe.child.tail == "deciding x"

    talk_to(source, "scheduler", story)


def test_the_scheduler_continues_after_a_failed_save(talk_to: TalkTo) -> None:
    source = """
class S(Scheduler):
    def init(self, args):
        self.stream = open("/dev/null")
    def timer(self, name):
        self.finish(name)
"""

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        await talk.request({"events": [{"event": "init", "seq": 1, "now": 5, "args": "x"}]})
        answer = await talk.request({"save": True})
        assert answer["saved"] is None
        assert "self.stream is a _io.TextIOWrapper" in answer["error"]
        answer = await talk.request({"events": [{"event": "timer", "seq": 2, "now": 5, "name": "t"}]})
        assert answer["answers"][0]["actions"][0]["values"] == "t"

    talk_to(source, "scheduler", story)


def test_a_scheduler_without_init_reports_the_error(talk_to: TalkTo) -> None:
    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        talk.send({"events": [{"event": "init", "seq": 1, "now": 5, "args": "x"}]})
        assert await talk.probe.exit_code() == 1
        assert "S does not define init(self, args)" in talk.probe.child.tail

    talk_to("class S(Scheduler): pass", "scheduler", story)


FAULTY = """
import inner
class S(Scheduler):
    def init(self, args): self.start_task("t", 5)
    def timer(self, name): inner.broken()
"""


@pytest.mark.parametrize(
    ("event", "heading"),
    [
        ({"event": "init", "args": None}, "S.init raised at event 1:"),
        ({"event": "timer", "name": "x"}, "S.timer raised at event 1:"),
    ],
)
def test_an_exception_names_its_handler_and_shows_only_user_frames(
    talk_to: TalkTo, tmp_path: Any, event: dict[str, Any], heading: str
) -> None:
    (tmp_path / "inner.py").write_text("def broken():\n    raise ValueError('broken')\n")

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        talk.send({"events": [{"seq": 1, "now": 0, **event}]})
        assert await talk.probe.exit_code() == 1
        lines = talk.probe.child.tail.splitlines()
        assert lines[0] == heading
        frames = [line for line in lines if line.startswith("  File ")]
        assert [line.split('"')[1] for line in frames] in (
            [str(tmp_path / "program.py")],
            [str(tmp_path / "program.py"), str(tmp_path / "inner.py")],
        )
        assert lines[-1].startswith(("TypeError: start_task('t'): args must be a dict", "ValueError: broken"))

    talk_to(FAULTY, "scheduler", story)


@pytest.mark.parametrize("role", ["scheduler", "node"])
def test_a_missing_module_is_reported_with_a_hint_and_without_sdk_frames(talk_to: TalkTo, role: str) -> None:
    async def story(talk: ProgramConnection) -> None:
        assert await talk.probe.exit_code() == 1
        stderr = talk.probe.child.tail
        assert stderr.count("  File ") == 1
        assert "No module named 'helper'\n(The module is not among the job's files" in stderr
        assert "tasksprint.toml" in stderr

    talk_to("import helper", role, story)
