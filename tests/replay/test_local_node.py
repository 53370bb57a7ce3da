"""A node outside a cluster, as `tasksprint map` and `tasksprint replay` use it."""

import asyncio
from contextlib import closing

import pytest

from tasksprint.programs.node_process import Run
from tasksprint.programs.processes import SystemProcesses
from tasksprint.replay.local_node import LocalNode
from tasksprint.shell_map.local_backend import NODE


class WatchedNode(LocalNode):
    def node_ready(self, node, ready):
        self.has_started.set()
        super().node_ready(node, ready)


@pytest.mark.integration
def test_a_node_may_become_ready_after_its_task_is_cancelled(tmp_path, caplog):
    async def cancel_early():
        with closing(SystemProcesses()) as processes:
            node = WatchedNode(processes, NODE, tmp_path, job="map")
            node.has_started = asyncio.Event()
            task = asyncio.create_task(node.run(Run(1, 0, "run", b"{}", (), 0, str(tmp_path))))
            await asyncio.sleep(0)
            task.cancel()
            await node.has_started.wait()
            await node.stop()

    asyncio.run(cancel_early())
    assert caplog.messages == []
