"""The messages with which a script sends an actor's quick calls straight to its client, past the log.

They travel over the channel to that client (`wire.channel`). `executor.actors.direct_calls` explains the protocol.
"""

from typing import Annotated

from msgspec import Meta

from tasksprint.wire.membership import Text, WireMessage

# The name of a step that ends an actor's direct call is this, followed by the call's number.
STOP_PREFIX = "actor (stop) "
Number = Annotated[int, Meta(ge=0, le=1 << 53)]


def task_number(serial: int) -> int:
    """Return the number under which a client records a call's time. It is above those of `ranges.task_number`."""
    return 4_000_000_000 + serial % 200_000_000


class DirectCall(WireMessage, tag="leased_call", frozen=True, gc=False):
    """Asks a client to run a call of an actor."""

    job_id: Text
    serial: Number  # It grows with each request of the script, so that a late one is refused.
    task: Number  # The script's latest task. Once the actor has a later step, the call is refused.
    name: Text
    arguments: bytes  # The node's arguments, as JSON.
    seed: int = 0
    actor: Number = 0
    number: Number = 0  # The task number under which the actor's node runs the call.


class DirectReply(WireMessage, tag="lease_reply", frozen=True, gc=False):
    """The outcome of a call."""

    serial: Number
    values: dict[str, bytes] = {}  # The JSON text of each piece. There is none if the call needs a step.
    crash: str = ""  # How the process of the actor's node has ended during the call, if it has.
