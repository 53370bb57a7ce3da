"""Where the kernel would kill a whole container, the watch kills one program first."""

import asyncio
from dataclasses import dataclass

import pytest

from tasksprint.limits import MIB
from tasksprint.programs import memory_watch
from tasksprint.programs.memory_watch import MemoryWatch


@dataclass
class Program:
    size_mib: int
    memory_limit: int = 0
    exit_code: int | None = None
    trouble: str = ""
    kills: int = 0

    def resident_bytes(self):
        return self.size_mib * MIB

    def kill(self):
        self.kills += 1


@pytest.mark.parametrize(
    ("oom_group", "used_mib", "cached_mib", "programs", "kills"),
    [
        pytest.param(1, 950, 0, [(200, 0), (600, 0)], [0, 1], id="largest"),
        pytest.param(1, 950, 0, [(300, 100), (500, 600)], [1, 0], id="above its declared memory"),
        pytest.param(1, 850, 0, [(200, 0), (600, 0)], [0, 0], id="enough free"),
        pytest.param(1, 1024, 200, [(200, 0), (600, 0)], [0, 0], id="full of caches"),
        pytest.param(1, 950, 0, [(30, 0)], [0], id="used by others"),
        pytest.param(0, 950, 0, [(200, 0), (600, 0)], [0, 0], id="kernel kills only one"),
    ],
)
def test_at_most_one_program_is_killed(play, cgroups, monkeypatch, oom_group, used_mib, cached_mib, programs, kills):
    monkeypatch.setattr(memory_watch, "CHECK_MIN_S", 0)
    files = {"memory.max": 1024 * MIB, "memory.oom.group": oom_group, "memory.current": used_mib * MIB}
    cgroups.mount("", "/", {**files, "memory.stat": f"inactive_file {cached_mib * MIB}"})
    programs = [Program(size, declared * MIB) for size, declared in programs]

    async def scenario():
        watch = MemoryWatch()
        for program in programs:
            watch.add(program)
        for _ in range(5):
            await asyncio.sleep(0.002)
        watch.close()

    play(scenario())
    assert [program.kills for program in programs] == kills
    assert [program.trouble.startswith("out of memory") for program in programs] == kills
