"""Tests that running out of disk space or file descriptors fails an attempt or drops a log line, but not the client."""

import asyncio
import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from tests.client.harness import INFO, assign

from tasksprint.client.agent import Agent, Config
from tasksprint.client.core import effects
from tasksprint.client.logs.job_logs import NodeOutputFile
from tasksprint.client.program_cache import ProgramCache
from tasksprint.client.task_inputs import STEP_INPUTS
from tasksprint.programs.node_process import Run
from tasksprint.programs.sidecar import Sidecar
from tasksprint.storage.programs import content_hash, pack_program
from tasksprint.storage.result_store import digest_file
from tasksprint.wire import node_protocol
from tasksprint.wire.messages import Answer, ProgramPart, encode
from tasksprint.wire.results import Piece, Result, result_digest

FULL = OSError(errno.ENOSPC, "No space left on device")


def in_an_agent(folder: Path, scenario: Callable[[Agent, mock.Mock], None]) -> None:
    """Call `scenario` with an agent that has no network, and with the mock that replaces its core."""

    async def run() -> None:
        config = Config("test", b"s" * 32, ["k1:1"], folder, ("127.0.0.1", 0), 1, [])
        agent = Agent(config)
        agent.runtime.core = core = mock.Mock()
        core.take.return_value = []
        core.next_wake.return_value = agent.runtime.now_ms() + 1_000_000
        core.live.return_value = None
        try:
            scenario(agent, core)
        finally:
            agent.processes.close()
            agent.stores.results.close()
            os.close(agent._lock)

    asyncio.run(run())


def perform(agent: Agent, effect: effects.Effect) -> None:
    agent.runtime.turns._performers[type(effect)](effect)


@pytest.mark.warns
def test_node_start_fails_if_its_directory_cannot_be_created(tmp_path: Path) -> None:
    (tmp_path / "jobs").write_text("not a directory")

    def scenario(agent: Agent, core: mock.Mock) -> None:
        perform(agent, effects.StartNode(7, INFO, 1))
        (number, error, _), _ = core.node_gone.call_args
        assert number == 7 and error.startswith("cannot create the directory ")
        assert not agent.nodes.processes and not agent.nodes.is_wanted(7)

    in_an_agent(tmp_path, scenario)


@pytest.mark.parametrize("where", ["popen", "keeper"])
@pytest.mark.warns
def test_node_start_without_file_descriptors_leaks_nothing(
    where: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: Any, **__: Any) -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    killed: list[int] = []
    kill = os.killpg

    def note(pid: int, number: int) -> None:
        killed.append(pid)
        kill(pid, number)

    def scenario(agent: Agent, core: mock.Mock) -> None:
        before = sorted(os.listdir("/proc/self/fd"))
        monkeypatch.setattr(os, "killpg", note)
        if where == "popen":
            monkeypatch.setattr("subprocess.Popen", full)
        else:
            monkeypatch.setattr(Sidecar, "_start", full)
        info = type(INFO)(INFO.job, INFO.job_id, INFO.name, ["sleep", "1000"], "", 5, 0)
        perform(agent, effects.StartNode(7, info, 1))
        assert core.node_gone.call_args.args[:2] == (7, "cannot start 'sleep': Too many open files")
        assert not agent.nodes.processes
        assert len(killed) == (where == "keeper")
        for pid in killed:
            with pytest.raises(ProcessLookupError):
                kill(pid, 0)
        assert sorted(os.listdir("/proc/self/fd")) == before

    in_an_agent(tmp_path, scenario)


def denied(*_: Any, **__: Any) -> None:
    raise PermissionError(errno.EACCES, "Permission denied")


def full(*_: Any, **__: Any) -> None:
    raise FULL


@pytest.mark.parametrize(("wrong", "kind"), [(denied, "start"), (full, "disk"), (ValueError("too long"), "protocol")])
def test_failure_to_send_a_task_to_its_node_is_classified_by_its_cause(wrong: Any, kind: str, tmp_path: Path) -> None:
    def scenario(agent: Agent, core: mock.Mock) -> None:
        core.jobs = {1: mock.Mock(info=INFO)}
        agent.stores.logs.begin(INFO)
        agent.nodes.processes[7] = mock.Mock(is_ready=True, run=mock.Mock(side_effect=wrong))
        core.take.side_effect = [[effects.Run(7, assign(3), [])], []]
        agent.runtime.turns.begin(core)
        agent.runtime.turns._turn()
        assert core.node_failed.call_args.args[:3] == (7, (1, 3, 1), kind)
        assert not list(agent.stores.logs._logs[1].tasks.running_tasks()), "the task is not listed as running"

    in_an_agent(tmp_path, scenario)


@pytest.mark.parametrize("count", [50, STEP_INPUTS + 1])
def test_inputs_that_exceed_the_message_limit_are_not_read(count: int, tmp_path: Path) -> None:
    """Reading them could exhaust memory and block the client until it is declared dead."""
    large = Piece(1 << 20, b"", False, path=tmp_path / "not there")

    def scenario(agent: Agent, core: mock.Mock) -> None:
        core.jobs = {1: mock.Mock(info=INFO)}
        agent.nodes.processes[7] = mock.Mock(is_ready=True)
        inputs = [effects.Input(task, "value", large) for task in range(count)]
        core.take.side_effect = [[effects.Run(7, assign(3), inputs)], []]
        agent.runtime.turns.begin(core)
        agent.runtime.turns._turn()
        assert core.node_failed.call_args.args[2] == "protocol"
        assert "MiB as JSON, more than 16 MiB: return large pieces as files" in core.node_failed.call_args.args[3]

    in_an_agent(tmp_path, scenario)


@pytest.mark.parametrize(("wrong", "kind"), [(FULL, "disk"), (FileNotFoundError(errno.ENOENT, "gone"), "protocol")])
def test_unreadable_result_is_classified_as_a_disk_or_protocol_failure(
    wrong: OSError, kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "out").write_text("made")
    run = Run(3, 1, "work", b"{}", [], 5, str(tmp_path))
    done = node_protocol.Done(3, {"out": node_protocol.FilePiece("out")}, 0)

    def scenario(agent: Agent, core: mock.Mock) -> None:
        monkeypatch.setattr("tasksprint.client.data.result_builder.digest_file", mock.Mock(side_effect=wrong))
        agent.events.node_done(mock.Mock(number=7), run, done, 1_000)
        assert core.result_failed.call_args.args[1] == kind

    in_an_agent(tmp_path, scenario)


@pytest.mark.parametrize("room", [0, 1 << 30])
def test_task_failure_on_a_full_disk_is_classified_as_a_disk_failure(
    room: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = Run(3, 1, "work", b"{}", [], 5, str(tmp_path))

    def scenario(agent: Agent, core: mock.Mock) -> None:
        disk = mock.Mock(f_bavail=room, f_frsize=1, f_files=9, f_favail=9)
        monkeypatch.setattr(os, "statvfs", lambda path: disk)
        agent.events.node_failed(mock.Mock(number=7), run, "error", "OSError: no space left on device")
        kind, error = core.result_failed.call_args.args[1:3]
        assert kind == ("error" if room else "disk") and "no space left" in error

    in_an_agent(tmp_path, scenario)


def test_a_log_that_cannot_be_written_drops_lines(tmp_path: Path) -> None:
    (tmp_path / "job").write_text("not a directory")
    log = NodeOutputFile(tmp_path / "job" / "log")
    log.add("node 1", "lost")
    (tmp_path / "job").unlink()
    log.add("node 1", "kept")
    with mock.patch.object(log, "_file", mock.Mock(write=mock.Mock(side_effect=FULL))):
        log.add("node 1", "lost")
    log.add("node 1", "kept too")
    log.close()
    assert (tmp_path / "job" / "log").read_text() == "node 1: kept\nnode 1: kept too\n"
    assert NodeOutputFile.read_file(tmp_path / "job", 0) == b"", "a missing log reads as empty"


def test_program_files_are_used_even_if_they_cannot_be_cached(tmp_path: Path) -> None:
    (tmp_path / "source").mkdir()
    (tmp_path / "source" / "a.py").write_text("pass")
    data = pack_program(tmp_path / "source")
    name = content_hash(data)
    asked: list[int] = []
    programs = ProgramCache(tmp_path / "programs", lambda _, offset: asked.append(offset))
    told: list[str] = []
    programs.unpacked(name, tmp_path / "one", told.append)
    with mock.patch.object(Path, "write_bytes", side_effect=FULL):
        programs.part(ProgramPart(name, 0, len(data), data))
    assert told == [""] and (tmp_path / "one" / "a.py").read_text() == "pass"
    programs.unpacked(name, tmp_path / "two", told.append)
    programs.part(ProgramPart(name, 0, len(data), data))
    assert asked == [0, 0], "the program is downloaded again, because it was not cached"
    with mock.patch.object(Path, "read_bytes", side_effect=FULL):
        programs.unpacked(name, tmp_path / "three", told.append)
    assert told[1:] == [""] and asked == [0, 0, 0], "a cached file that cannot be read is downloaded again"
    programs.part(ProgramPart(name, 0, len(data), data))
    for damaged in (tmp_path / "three" / "a.py", next(tmp_path.rglob(name))):
        damaged.write_text("fail")
    programs.unpacked(name, tmp_path / "three", told.append)
    programs.part(ProgramPart(name, 0, len(data), data))
    assert told == [""] * 4 and (tmp_path / "three" / "a.py").read_text() == "pass", "damaged files are replaced"


def test_leftovers_of_ended_jobs_are_deleted_after_a_restart_except_their_logs(tmp_path: Path) -> None:
    for job in ("over", "goes-on"):
        for name in (f"jobs/{job}/tasks/1.1/out", f"jobs/{job}/fetched/1", f"logs/{job}/log"):
            path = tmp_path / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(name)
    (tmp_path / "jobs" / "empty").mkdir()
    (tmp_path / "trash" / "half-gone").mkdir(parents=True)

    async def scenario() -> None:
        agent = Agent(Config("test", b"s" * 32, ["k1:1"], tmp_path, ("127.0.0.1", 0), 1, []))
        kept = Result(b"r" * 16, {"out": digest_file(tmp_path / "jobs" / "over" / "tasks" / "1.1" / "out")}, 1)
        agent.stores.results.put("over", 1, 1, kept)
        agent.stores.results.settle()
        agent.stores.results.held = {"over": {}}
        perform(agent, effects.DropLeftovers(("goes-on",)))
        agent.runtime.turns._perform_some(float("inf"))
        assert not (tmp_path / "jobs" / "over" / "tasks").exists(), (
            "the directory is moved immediately, as the job may start here again"
        )
        agent.stores.results.settle()
        assert not list((tmp_path / "results").iterdir())
        agent.processes.close()
        agent.stores.results.close()
        os.close(agent._lock)

    asyncio.run(scenario())
    left = sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file())
    of_jobs = [path for path in left if path.startswith(("jobs", "logs", "trash"))]
    assert of_jobs == ["jobs/goes-on/fetched/1", "jobs/goes-on/tasks/1.1/out", "logs/goes-on/log", "logs/over/log"]
    assert not (tmp_path / "jobs" / "empty").exists() and not (tmp_path / "trash").exists()


def test_flood_of_empty_lines_is_truncated_before_it_is_written(tmp_path: Path) -> None:
    log = NodeOutputFile(tmp_path / "log")
    log.add("task 1.1", "\n" * (16 << 20))
    log.add("task 1.1", "still there")
    log.close()
    data = (tmp_path / "log").read_bytes()
    assert data.endswith(b"task 1.1: still there\n")
    assert len(data) < 2 << 20


def test_client_that_the_cluster_rejects_exits_with_the_reason(tmp_path: Path) -> None:
    def scenario(agent: Agent, core: mock.Mock) -> None:
        agent.runtime.turns.begin(core)
        agent.connection.dialer.link = link = mock.Mock()
        core.session.incarnation = 0
        agent.connection._receive(link, [encode(Answer(0, "101 labels, a client may have 100", b""))])
        assert "rejected this client: 101 labels" in agent.ended.result()

    in_an_agent(tmp_path, scenario)


def test_a_result_from_just_before_a_clean_exit_survives_the_restart(tmp_path: Path) -> None:
    """The result log is written in batches, so closing the client must write the last one."""
    config = Config("test", b"s" * 32, ["127.0.0.1:1"], tmp_path, ("127.0.0.1", 0), 1, [])
    path = tmp_path / "jobs" / "job" / "tasks" / "1.1" / "out"
    path.parent.mkdir(parents=True)
    path.write_text("result")

    async def held_at_start() -> list[str]:
        agent = Agent(config)
        await agent.start()
        held = list(agent.stores.results.held)
        pieces = {"out": digest_file(path)}
        agent.stores.results.put("job", 1, 1, Result(result_digest(pieces), pieces, 6))
        await agent.close()
        agent.stores.results.close()
        return held

    assert asyncio.run(held_at_start()) == []
    assert asyncio.run(held_at_start()) == ["job"]
