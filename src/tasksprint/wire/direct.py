"""The format of a call that a script sends straight to an actor's client (see `executor.actors.direct`).

The request is the only file of a `GetLog` whose field `what` is CALL.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

CALL = "call"
# The name of a step that ends a direct call is this, followed by the call's number.
STOP_PREFIX = "actor (stop) "
Number = Annotated[int, Meta(ge=0, le=1 << 53)]


class Request(Struct, array_like=True, gc=False):
    actor: Number
    call: Number  # The node runs the call under this task number, which no real task has.
    serial: Number  # It grows with each direct call of the actor, so that a request which is sent again is refused.
    after: Number  # The script's latest task. Once the actor has a later step, the request is refused.
    step: bytes  # The node's arguments, as one line of JSON.


class Reply(Struct, array_like=True, gc=False):
    values: dict[str, bytes] = {}  # The JSON text of each piece. There is none if the call needs a step.
    crash: str = ""  # How the node's process has ended during the call, if it has.


encode = msgspec.msgpack.Encoder().encode
decode_request = msgspec.msgpack.Decoder(Request).decode
decode_reply = msgspec.msgpack.Decoder(Reply).decode
