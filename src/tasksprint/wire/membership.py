"""Messages about the set of coordinators, and for joining a cluster."""

from typing import Annotated

from msgspec import Meta, Struct

from tasksprint.basics.members import NOBODY, IssuedToken, Member, Members
from tasksprint.limits import NAME_CHARS

# The type of ids and queries in messages. Their length is limited because a reply may repeat them.
Text = Annotated[str, Meta(max_length=2 * NAME_CHARS)]
Count = Annotated[int, Meta(ge=0, le=1 << 53)]


class WireMessage(Struct, array_like=True, frozen=True, gc=False):
    """The base class of messages. Each is encoded as an array of its tag and its fields, so field order matters."""


class Introduction(WireMessage, tag="introduction", frozen=True, gc=False):
    """The first message between two coordinators. It carries the sender's table of members and its address."""

    members: Members
    address: Text
    rules: int = 1  # The newest state machine version that the sender supports (view/rules.py).
    takes_guests: bool = True  # Whether the sender runs the schedulers of guests (view/guests.py).


class ChangeMembers(WireMessage, tag="change_members", frozen=True, gc=False):
    """Requests one change to the membership table.

    The change adds a coordinator (`member` with id 0), updates a coordinator's name or address, removes a coordinator,
    lists a new token, revokes a token or all tokens of a user, or sets the election timeout. Once it is committed, the
    reply has the coordinator's id and the new table in packed form.
    """

    request: int
    # The version of the membership table on which the change is based, or 0 to apply the change to any version.
    seen: int
    member: Member | None = None
    remove: int = 0
    revoke: Text = ""
    rules: int = 1  # The newest state machine version that a joining coordinator supports (view/rules.py).
    election_ms: Count = 0
    issued: IssuedToken | None = None
    revoke_user: Text = ""


class Coordinators(WireMessage, tag="coordinators", frozen=True, gc=False):
    """The current addresses of the coordinators.

    A coordinator sends this message first on each connection, and again whenever its content changes.
    """

    addresses: list[str]
    # The revoked tokens and users (`Members.revocations`). Processes that joined with such a token must be refused.
    revoked: list[str] = []
    # The cluster's timing options, or 0 for the defaults (see `transport.timeouts`).
    election_ms: Count = 0
    client_timeout_ms: Count = 0
    # A hash that tells this cluster from another of the same name, and `Members.progress` of the sender's decided
    # table. The hash is empty if the members are configured by hand.
    lineage: str = ""
    progress: int = 0


class JoinRequest(WireMessage, tag="ask_admission", frozen=True, gc=False):
    """Asks a coordinator for the cluster's secret or for a credential. It is sent on a connection of kind `join`."""

    request: int
    nonce: bytes
    role: Text = ""  # The requested role.
    # The requester's public key. It is empty if the requester joins as a coordinator.
    key: Annotated[bytes, Meta(max_length=32)] = b""


class Admitted(WireMessage, tag="admitted", frozen=True, gc=False):
    """The reply to a request to join. `error` is empty if the request was granted."""

    request: int
    error: str
    # A payload that is encrypted with the token's key. For a joining coordinator, it is the cluster's secret. For any
    # other role, it is the cluster's public key and a credential.
    sealed: bytes = b""
    members: Members = NOBODY
    role: Text = ""  # The granted role, or empty if the secret was sent.
