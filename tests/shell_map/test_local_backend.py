"""Tests of the backend that runs the commands of a map in local nodes."""

import asyncio

import psutil

from tasksprint.shell_map.local_backend import LocalMapBackend


def test_the_nodes_have_exited_when_the_backend_is_closed(tmp_path):
    async def story():
        async with LocalMapBackend({"environment": {}, "folder": str(tmp_path)}) as backend:
            before = set(psutil.Process().children())
            await asyncio.gather(backend.prepare(1), backend.prepare(2))
            nodes = [each for each in set(psutil.Process().children()) - before if "node" in each.cmdline()]
        assert len(nodes) == 2
        assert not any(psutil.pid_exists(node.pid) for node in nodes)

    asyncio.run(story())
