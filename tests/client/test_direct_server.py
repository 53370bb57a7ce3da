"""What a client does with a request for a direct call before it reaches a node."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from tasksprint.client.data.direct_server import DirectCall
from tasksprint.wire import direct
from tasksprint.wire.messages import GetLog


def request(step):
    return (("", direct.encode(direct.Request(1, 1 << 48, 1, 1, step))),)


def start(files):
    """Return the runs that the node gets, and the replies."""
    runs, replies = [], []
    node = SimpleNamespace(is_ready=True, runs=[], run=runs.append, flush=list)
    DirectCall(replies.append).start(GetLog(1, "job", 0, direct.CALL, files), lambda _: node, Path("job"))
    return runs, list(map(direct.decode_reply, replies))


@pytest.mark.parametrize("files", [(), (("", None),), (("", b"junk"),), request(b"{"), request(b'{}\n{"type":"bye"}')])
def test_an_invalid_request_gets_an_empty_reply(files):
    assert start(files) == ([], [direct.Reply()])


def test_the_arguments_reach_the_node_as_one_line():
    (run,), replies = start(request(b'{\n"step": {}\n}'))
    assert (run.args, replies) == (b'{"step":{}}', [])
