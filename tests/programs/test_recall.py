"""A run that is recalled from a node's queue is either skipped and given back, or runs undisturbed."""

import pytest
from tests.programs.witness import FakeNodeOwner
from tests.waiting import wait_until

PROGRAM = """
import os, time
from tasksprint import Node, task

class Gated(Node):
    @task
    def a(self, name):
        open(f"{name}.began", "w").close()
        while not os.path.exists(f"{name}.go"):
            if os.path.exists(f"{name}.say"):
                os.remove(f"{name}.say")
                print("hello")
                open(f"{name}.said", "w").close()
            time.sleep(0.002)
        return {"cancelled": self.cancelled}
"""


@pytest.fixture
def queued(processes, tmp_path):
    """Return a coroutine function that starts a node with the runs 1 to 3, of which the first has begun."""

    async def start():
        (tmp_path / "gated.py").write_text(PROGRAM)
        node = FakeNodeOwner(["@python", "-m", "tasksprint.sdk", "gated.py", "node"], tmp_path, processes)
        await node.has("ready")
        for task in (1, 2, 3):
            node.run(task, args=b'{"name":%d}' % task)
        node.node.flush()
        wait_until((tmp_path / "1.began").exists)
        return node

    return start


async def outcomes(node):
    for task in (1, 2, 3):
        (node.folder / f"{task}.go").touch()
    await node.until(lambda: not node.node.runs)
    node.node.close()
    await node.has("ended")
    return [each[:2] for each in node.told if each[0] in ("done", "gave back", "cancelled")]


def test_only_a_queued_run_is_given_back(play, queued, tmp_path):
    async def scenario():
        node = await queued()
        assert [node.node.recall(task, 1, may_repeat=False) for task in (1, 2, 4)] == [False, True, False]
        assert await outcomes(node) == [("done", 1), ("cancelled", 2), ("done", 3)]
        assert not (tmp_path / "2.began").exists()

    play(scenario())


def test_a_run_that_began_unnoticed_is_not_disturbed(play, queued, tmp_path):
    async def scenario():
        node = await queued()
        (tmp_path / "1.go").touch()
        wait_until((tmp_path / "2.began").exists)  # This blocks the loop, so the end of run 1 stays unread.
        assert [node.node.recall(task, 1, may_repeat=True) for task in (2, 3)] == [False, False]
        await node.has("gave back")
        assert await outcomes(node) == [("done", 1), ("gave back", 3), ("done", 2), ("cancelled", 3)]
        assert [each[2].result for each in node.told if each[:2] == ("done", 2)] == [{"cancelled": b"false"}]

    play(scenario())


def test_a_run_that_was_skipped_unnoticed_is_given_back(play, queued, tmp_path):
    async def scenario():
        node = await queued()
        (tmp_path / "1.say").touch()
        wait_until((tmp_path / "1.said").exists)
        assert not node.node.recall(2, 1, may_repeat=True), "the unread output could be the end of run 1"
        node.node.flush()
        (tmp_path / "1.go").touch()
        wait_until((tmp_path / "3.began").exists)
        assert await outcomes(node) == [("done", 1), ("gave back", 2), ("cancelled", 2), ("done", 3)]

    play(scenario())


@pytest.mark.parametrize("may_repeat", [False, True])
def test_a_node_without_recalls_keeps_a_run_that_must_not_repeat(play, processes, tmp_path, may_repeat):
    async def scenario():
        ready = """read -r hello; echo '{"type":"ready","version":1,"tasks":["a"]}'; exec cat >got"""
        node = FakeNodeOwner(["/bin/sh", "-c", ready], tmp_path, processes)
        await node.has("ready")
        node.run(1)
        node.run(2)
        assert node.node.recall(2, 1, may_repeat=may_repeat) == may_repeat
        node.node.close()
        await node.has("ended")
        got = (tmp_path / "got").read_text()
        assert ('"cancel"' in got, '"recall"' in got) == (may_repeat, False)

    play(scenario())
