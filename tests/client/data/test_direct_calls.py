"""What a client does with a direct call before it reaches a node."""

from types import SimpleNamespace as Fake

import pytest

from tasksprint.client.data.direct_calls import ActorCall
from tasksprint.wire.direct_calls import DirectCall, DirectReply
from tasksprint.wire.messages import decode_from_channel


def start(arguments):
    """Return the runs that an actor's node gets, and the replies."""
    runs, replies = [], []
    node = Fake(is_ready=True, runs=[], run=runs.append, flush=list)
    core = Fake(leaving=False, numbers={"job": 1}, slots=Fake(admit_direct=lambda *_: 1))
    runtime, link = Fake(core=core, task_folder=str), Fake(gather=replies.append, flush=list)
    call = DirectCall("job", 7, 1, "add", arguments, 0, 1, 1 << 48)
    ActorCall(runtime, None, Fake(processes={1: node}), link, call).start()
    return runs, list(map(decode_from_channel, replies))


@pytest.mark.parametrize("arguments", [b"", b"junk", b"{", b'{}\n{"type":"bye"}'])
def test_an_invalid_request_gets_an_empty_reply(arguments):
    assert start(arguments) == ([], [DirectReply(7)])


def test_the_arguments_reach_the_node_as_one_line():
    (run,), replies = start(b'{\n"step": {}\n}')
    assert (run.args, replies) == (b'{"step":{}}', [])
