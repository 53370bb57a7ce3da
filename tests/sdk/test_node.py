from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from tests.sdk.conftest import ProgramConnection

TalkTo = Callable[[str, str, Any], None]
SEED = f"{12345:016x}"


def run(task: int, name: str, args: Any = None, seed: str = SEED, **more: Any) -> dict[str, Any]:
    run = {"type": "run", "task": task, "attempt": 1, "name": name, "args": args, "inputs": [], "seed": seed}
    return {**run, "folder": f"/nonexistent/{task}.1", **more}


def test_random_numbers_depend_only_on_the_tasks_seed(talk_to: TalkTo) -> None:
    source = """
import random
class N(Node):
    @task
    def draw(self):
        return {"own": self.random.random(), "module": random.random(), "seed": str(self.seed)}
    @task
    def numbers(self):
        import numpy
        return {"numpy": float(numpy.random.random())}
"""

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        names = ("draw", "numbers", "numbers", "draw")
        talk.send(*[run(number, name) for number, name in enumerate(names)], run(9, "draw", seed=f"{1:016x}"))
        first, numbers, again, draw, other = [(await talk.receive())["result"] for _ in range(5)]
        assert first == draw
        assert numbers == again  # This holds although NumPy was imported during the first of the two tasks.
        assert first["own"] != first["module"]
        assert first["seed"] == "12345"
        assert {*first.values()}.isdisjoint(other.values())

    talk_to(source, "node", story)


def test_random_is_seeded_when_first_imported_inside_a_task(talk_to: TalkTo) -> None:
    source = """
class N(Node):
    @task
    def draw(self):
        import random
        return {"x": random.random()}
"""

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        assert (await talk.request(run(1, "draw")))["result"] == (await talk.request(run(2, "draw")))["result"]

    talk_to(source, "node", story)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("body", "error"),
    [
        ("return [1]", "must return a dict of pieces"),
        ("return {1: 2}", "the key of a piece must be a non-empty string"),
        ("return {'a': float('nan')}", "the piece 'a': NaN and Infinity are not JSON"),
        ("return {'a': {'b': [2**53 + 1]}}", "the piece 'a': the integer 9007199254740993 is beyond 2^53"),
        ("return {'a': b'x'}", "the piece 'a': the value cannot be encoded as JSON: Object of type bytes"),
        ("return {'a': [File('x')]}", "Object of type File"),
        ("return {'a': '\\udc80'}", "lone surrogate"),
        ("return {'a': {'$file': 'x'}}", "return a File"),
        ("return {'a': File('/etc/passwd')}", "is outside self.folder"),
        ("return {'a': File('../x')}", "is outside self.folder"),
        ("return {'a': File('x')}", "does not exist"),
        ("return {'a': 'x' * (17 << 20)}", "more than 16 MiB as JSON: return a File"),
        ("a = []; a.append(a); return {'a': a}", "the piece 'a'"),
        ("raise OSError('\\udc80')", "OSError"),
        ("return self.go(1)", "TypeError"),
    ],
)
def test_an_invalid_result_or_exception_fails_only_that_task(
    talk_to: TalkTo, tmp_path: Path, body: str, error: str
) -> None:
    source = f"class N(Node):\n    @task\n    def go(self):\n        {body}\n"
    source += "    @task\n    def fine(self): return dict(a=1)"

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        outcome = await talk.request(run(1, "go", folder=str(tmp_path / "1")))
        assert outcome["type"] == "failed"
        assert error in outcome["error"]
        assert await talk.request(run(2, "fine")) == {"type": "done", "task": 2, "result": {"a": 1}}

    talk_to(source, "node", story)


def test_args_that_are_not_an_object_fail_the_task(talk_to: TalkTo) -> None:
    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        assert "keyword arguments" in (await talk.request(run(1, "go", [1])))["error"]

    talk_to("class N(Node):\n    @task\n    def go(self): pass", "node", story)


def test_cancels_are_seen_between_and_within_tasks(talk_to: TalkTo) -> None:
    source = """
class N(Node):
    @task
    def long(self):
        self.log("begun")
        while not self.cancelled: pass
        return {"seen": True}
    @task
    def short(self): return {}
"""

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        talk.send(run(1, "long"), run(2, "short"), run(3, "short"))
        assert (await talk.receive())["text"] == "begun"
        talk.send(*[{"type": "cancel", "task": task, "attempt": 1} for task in (7, 2, 1)])
        assert (await talk.receive())["result"] == {"seen": True}
        assert (await talk.receive()) == {"type": "failed", "task": 2, "error": "cancelled", "trace": ""}
        assert (await talk.receive())["type"] == "done"
        talk.send({"type": "cancel", "task": 3, "attempt": 1})  # Task 3 has already been answered.
        assert (await talk.request(run(3, "short")))[
            "type"
        ] == "done"  # The late cancellation does not affect a new run.

    talk_to(source, "node", story)


@pytest.mark.parametrize(
    ("line", "logged"),
    [
        ("for each in 'é\\nb'.encode(sys.stdout.encoding): sys.stdout.buffer.write(bytes([each]))", ["é", "b"]),
        ("print('a\\udcff', end=''); sys.stdout.buffer.write(b'\\xfe\\n')", ["a\\udcff\\xfe"]),
        ("sys.stdout.reconfigure(encoding='ascii', errors='replace', write_through=False); print('é')", ["?"]),
        ("sys.stdout = io.TextIOWrapper(sys.stdout.buffer, 'utf-8'); print('a')", ["a"]),
        ("sys.stdout = codecs.getwriter('utf-8')(sys.stdout.detach()); print('é')", ["é"]),
        (
            "io.TextIOWrapper(sys.stdout.buffer, 'utf-8').close(); print(sys.stdout.name, sys.stdout.mode)",
            ["<stdout> w"],
        ),
    ],
)
def test_the_standard_output_of_a_task_is_an_ordinary_text_file(talk_to: TalkTo, line, logged) -> None:
    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        texts, message = [], await talk.request(run(1, "go"))
        while message["type"] == "log":
            texts.append(message["text"])
            message = await talk.receive()
        assert (message["type"], texts) == ("done", logged)

    talk_to(f"import codecs, io, sys\nclass N(Node):\n    @task\n    def go(self):\n        {line}", "node", story)


def test_output_of_user_code_does_not_corrupt_the_protocol(talk_to: TalkTo) -> None:
    source = """
import os, subprocess, sys
print("imported")
os.write(1, b"raw\\n") if False else None
class N(Node):
    @task
    def noisy(self):
        os.write(1, b"written\\n")
        subprocess.run(["echo", "echoed"])
        sys.__stdout__.write("original\\n")
        return {"stdin": sys.stdin.read()}
"""

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        assert (await talk.request(run(1, "noisy")))["result"] == {"stdin": ""}
        talk.send({"type": "bye"})
        await talk.probe.ends_well()
        for word in ("imported", "written", "echoed", "original"):
            assert word in talk.probe.child.tail

    talk_to(source, "node", story)


def test_progress_is_sent_at_most_ten_times_a_second(talk_to: TalkTo) -> None:
    source = """
class N(Node):
    @task
    def read(self):
        for part in range(1000):
            self.progress(part / 1000, read=10)
"""

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        talk.send(run(1, "read"))
        messages = [await talk.receive()]
        while messages[-1]["type"] == "progress":
            messages.append(await talk.receive())
        assert messages[0] == {"type": "progress", "task": 1, "fraction": 0.0, "read": 10}
        assert messages[-1] == {"type": "done", "task": 1, "result": {}, "read": 10_000}
        assert len(messages) < 20

    talk_to(source, "node", story)


def test_queued_runs_are_answered_at_the_end_of_input(talk_to: TalkTo) -> None:
    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        talk.send(run(1, "go"), run(2, "go"))
        talk.probe.child.close_input()
        assert [(await talk.receive())["task"] for _ in range(2)] == [1, 2]
        await talk.probe.ends_well()

    talk_to("class N(Node):\n    @task\n    def go(self): pass", "node", story)


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ("", "has no class that extends tasksprint.Node"),
        ("class A(Node): pass\nclass B(Node): pass", "has 2 classes that extend tasksprint.Node (A, B): name one"),
    ],
)
def test_a_program_must_have_exactly_one_node_class(talk_to: TalkTo, source: str, error: str) -> None:
    async def story(talk: ProgramConnection) -> None:
        assert await talk.probe.exit_code() == 2
        assert error in talk.probe.child.tail
        assert "Traceback" not in talk.probe.child.tail

    talk_to(source, "node", story)


def test_the_most_derived_node_class_is_chosen(talk_to: TalkTo) -> None:
    async def story(talk: ProgramConnection) -> None:
        assert (await talk.receive())["name"] == "B"

    talk_to("class A(Node):\n    @task\n    def go(self): pass\nclass B(A): pass", "node", story)


def test_a_traceback_has_only_user_frames_and_taskfailed_has_none(talk_to: TalkTo) -> None:
    source = """
from tasksprint import TaskFailed
class N(Node):
    @task
    def plain(self): raise TaskFailed("the sensor is off")
    @task
    def wrong(self): return {"x": {1}}
    @task
    def bug(self):
        try: return {}[1]
        except KeyError: raise ValueError("no one") from None
"""

    async def story(talk: ProgramConnection) -> None:
        await talk.receive()
        plain = await talk.request(run(1, "plain"))
        assert (plain["error"], plain["trace"]) == ("the sensor is off", "")
        wrong = await talk.request(run(2, "wrong"))
        assert wrong["error"].startswith("tasksprint.sdk.plain.NotPlain: the piece 'x'")
        assert wrong["trace"] == ""
        bug = await talk.request(run(3, "bug"))
        assert bug["error"] == "ValueError: no one"
        assert bug["trace"].count("  File ") == 1

    talk_to(source, "node", story)
