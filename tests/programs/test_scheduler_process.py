from pathlib import Path

import pytest
from tests.loops import Play
from tests.programs.witness import FakeSchedulerOwner

from tasksprint.programs import scheduler_process, user_process
from tasksprint.programs.processes import Processes
from tasksprint.view.operations import StartTask
from tasksprint.view.state.records import Event

READY = """read -r hello; echo '{"ready":{"version":1}}'; """
PROGRAMS = Path(__file__).parents[1] / "sdk"


def sdk(name: str) -> list[str]:
    return ["@python", "-m", "tasksprint.sdk", str(PROGRAMS / name), "scheduler"]


def init(args: bytes = b"{}") -> Event:
    return Event(1, "init", 1_000, values={"args": args})


def done(seq: int, task: int, name: str = "work", **values: bytes) -> Event:
    return Event(seq, "task_done", 1_000 + seq, task=task, name=name, values=values)


async def started(script: str, folder: Path, processes: Processes, **more: int) -> FakeSchedulerOwner:
    scheduler = FakeSchedulerOwner(["/bin/sh", "-c", READY + script], folder, processes, **more)
    await scheduler.has("ready")
    return scheduler


def test_an_sdk_scheduler_answers_events_and_saves_its_state(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        owner = FakeSchedulerOwner(sdk("clerk.py"), tmp_path, processes)
        _, ready = await owner.has("ready")
        assert (ready.ordered, ready.save) == (False, True)
        owner.scheduler.feed([init()])
        _, part = await owner.has("part")
        assert (part.seq, part.part, part.more) == (1, 0, False)
        owner.scheduler.feed([done(2, 2, x=b"5")])  # Send three requests without waiting for the answers.
        owner.scheduler.save()
        owner.scheduler.feed([done(3, 1, x=b"4")])
        await owner.until(lambda: owner.kinds() == ["ready", "part", "part", "saved", "part"])
        assert owner.told[3][1].seq == 2
        assert owner.scheduler.fed == 3
        owner.scheduler.close()
        await owner.has("closed")

    play(scenario())


def test_a_restored_scheduler_continues_from_the_saved_state(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        events = [init(), done(2, 2, x=b"5"), done(3, 3, "sum", sum=b"9")]
        first = FakeSchedulerOwner(sdk("clerk.py"), tmp_path, processes)
        await first.has("ready")
        first.scheduler.feed(events[:2])
        first.scheduler.save()
        _, saved = await first.has("saved")
        first.scheduler.feed(events[2:])
        await first.until(lambda: first.kinds().count("part") == 2)
        second = FakeSchedulerOwner(sdk("clerk.py"), tmp_path, processes, saved=(saved.seq, saved.state))
        await second.has("ready")
        second.scheduler.feed(events[2:])
        assert (await second.has("part"))[1] == first.told[-1][1]
        for each in (first, second):
            each.scheduler.kill()
            await each.has("closed")

    play(scenario())


def test_a_large_line_is_read_in_steps(
    play: Play, processes: Processes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Later lines and the program's exit are handled only after the large line."""
    monkeypatch.setattr(scheduler_process, "LARGE_LINE_BYTES", 20)
    answers = [f'{{"answers":[{{"seq":{seq}}}],"more":{more}}}' for seq, more in ((1, "false"), (2, "false"))]

    async def scenario() -> None:
        owner = await started(f"read -r events; printf '%s\\n' '{answers[0]}' '{answers[1]}'", tmp_path, processes)
        owner.scheduler.feed([init()])
        owner.scheduler.feed([done(2, 2)])
        await owner.has("failed")
        assert owner.kinds() == ["ready", "part", "part", "failed"]

    play(scenario())


@pytest.mark.integration
def test_a_large_answer_arrives_in_parts_and_can_be_paused(play: Play, processes: Processes, tmp_path: Path) -> None:
    """Twenty thousand `start_task` actions are enough to fill the pipe."""

    async def scenario() -> None:
        many = FakeSchedulerOwner(sdk("many.py"), tmp_path, processes)
        await many.has("ready")
        many.scheduler.feed([init(b'{"tasks":20000}')])
        many.scheduler.pause()
        await many.until(lambda: True)
        assert many.kinds() == ["ready"]
        many.scheduler.resume()
        await many.until(lambda: many.kinds()[-1] == "part" and not many.told[-1][1].more)
        parts = [what[1] for what in many.told if what[0] == "part"]
        assert [part.part for part in parts] == list(range(20))
        tasks = [each.task for part in parts for _, actions in part.answers for each in actions]
        assert tasks == list(range(1, 20_001))
        many.scheduler.close()
        await many.has("closed")

    play(scenario())


def test_pausing_inside_a_callback_holds_back_the_remaining_parts(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    async def scenario() -> None:
        many = FakeSchedulerOwner(sdk("many.py"), tmp_path, processes)
        original = many.scheduler_part

        def record_and_pause(scheduler: object, part: object) -> None:
            original(scheduler, part)
            many.scheduler.pause()

        many.scheduler_part = record_and_pause  # type: ignore[method-assign]
        await many.has("ready")
        many.scheduler.feed([init(b'{"tasks":5000}')])
        for count in range(1, 6):
            await many.until(lambda count=count: many.kinds().count("part") >= count)  # type: ignore[misc]
            assert many.kinds().count("part") == count
            many.scheduler.resume()
        assert not many.told[-1][1].more
        many.scheduler.kill()
        await many.has("closed")

    play(scenario())


def test_part_boundaries_do_not_depend_on_how_events_are_batched(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    """Each event's actions are split in the same way, whether the events are sent one per line or all in one."""

    async def scenario() -> None:
        args = b'{"tasks":3,"more":700}'
        events = [init(args), *[done(seq, seq - 1) for seq in (2, 3, 4)]]
        rows = []
        for lines in ([events], [[event] for event in events]):
            many = FakeSchedulerOwner(sdk("many.py"), tmp_path, processes)
            await many.has("ready")
            for line in lines:
                many.scheduler.feed(line)
            await many.until(lambda many=many: not many.scheduler.protocol.has_outstanding)  # type: ignore[misc]
            rows.append([row for what in many.told if what[0] == "part" for row in what[1].answers])
            many.scheduler.kill()
            await many.has("closed")
        assert rows[0] == rows[1]
        assert len(rows[0]) == 4
        assert isinstance(rows[0][1][1][0], StartTask)

    play(scenario())


@pytest.mark.parametrize(
    ("script", "kind", "error"),
    [
        ("read -r events; echo oops >&2; exit 4", "crash", "exited with code 4 while handling events up to 1"),
        ("read -r events; echo oops >&2; echo nonsense; sleep 1000", "protocol", "not a JSON object: 'nonsense'"),
        (
            "read -r events; echo oops >&2; head -c 17825792 /dev/zero | tr '\\0' x; sleep 1000",
            "protocol", "longer than 16 MiB",
        ),
        (
            "read -r events; echo oops >&2; "
            'echo \'{"answers":[{"seq":1,"actions":[{"action":"explode"}]}]}\'; sleep 1000',
            "protocol", "Invalid value 'explode'",
        ),
        ("echo oops >&2; sleep 1000", "hang", "no answer to event 1 within 0.3 s"),
    ],
)  # fmt: skip
def test_a_crash_protocol_error_or_hang_is_reported_with_stderr(
    play: Play, processes: Processes, tmp_path: Path, script: str, kind: str, error: str
) -> None:
    async def scenario() -> None:
        scheduler = await started(script, tmp_path, processes, answer_ms=300 if kind == "hang" else 30_000)
        scheduler.scheduler.feed([init()])
        _, found, text = await scheduler.has("failed")
        assert found == kind
        assert error in text
        assert text.endswith("the end of its stderr:\noops")
        assert scheduler.scheduler.ended
        assert scheduler.log == "oops\n"

    play(scenario())


def test_the_timeout_runs_only_while_an_answer_is_pending(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        answer = 'read -r events; echo \'{"answers":[{"seq":%d}]}\'; '
        script = answer % 1 + "read -r line; " + 'echo \'{"answers":[{"seq":2}],"more":true}\'; sleep 1000'
        scheduler = await started(script, tmp_path, processes, answer_ms=300)
        scheduler.scheduler.feed([init()])
        await scheduler.has("part")
        idle = FakeSchedulerOwner(["/bin/sh", "-c", READY + "sleep 1000"], tmp_path, processes, answer_ms=100)
        await idle.has("ready")
        idle.scheduler.feed([init()])
        await idle.has("failed")  # At least 100 ms have passed by now.
        assert "failed" not in scheduler.kinds()
        scheduler.scheduler.feed([done(2, 1)])
        assert (await scheduler.has("failed"))[1] == "hang"
        assert scheduler.kinds().count("part") == 2

    play(scenario())


def test_a_scheduler_that_exits_immediately_is_a_start_failure(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    async def scenario() -> None:
        scheduler = FakeSchedulerOwner(["/bin/sh", "-c", "echo missing >&2; exit 2"], tmp_path, processes)
        _, kind, error = await scheduler.has("failed")
        assert kind == "start"
        assert "exited with code 2 before it sent 'ready'; the end of its stderr:\nmissing" in error

    play(scenario())


def test_a_missing_program_is_a_start_failure(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        scheduler = FakeSchedulerOwner(["no-such-program"], tmp_path, processes)
        assert scheduler.told == [("failed", "start", "cannot start 'no-such-program': no such program")]

    play(scenario())


def test_a_scheduler_that_never_sends_ready_times_out(
    play: Play, processes: Processes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(user_process, "START_MS", 200)

    async def scenario() -> None:
        scheduler = FakeSchedulerOwner(["/bin/sh", "-c", "sleep 1000"], tmp_path, processes)
        assert (await scheduler.has("failed"))[1:] == ("start", "the scheduler did not send 'ready' within 0.2 s")

    play(scenario())


def test_a_scheduler_that_ignores_bye_is_killed(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        scheduler = await started("trap '' TERM; sleep 1000", tmp_path, processes)
        scheduler.scheduler.close()
        await scheduler.has("closed")
        assert "failed" not in scheduler.kinds()

    play(scenario())


def test_an_exception_is_reported_with_its_traceback(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        scheduler = FakeSchedulerOwner(sdk("many.py"), tmp_path, processes)
        await scheduler.has("ready")
        scheduler.scheduler.feed([init(b'{"tasks":"many"}')])
        _, kind, error = await scheduler.has("failed")
        assert kind == "crash"
        assert "TypeError" in error
        assert "many.py" in error

    play(scenario())
