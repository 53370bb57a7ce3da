"""Messages with which clients, commands and Executors fetch pieces of results from each other."""

from typing import Annotated, Literal

from msgspec import Meta

from tasksprint.limits import FETCHES_MAX
from tasksprint.wire.membership import Count, Text, WireMessage


class Fetch(WireMessage, tag="fetch", frozen=True, gc=False):
    """Requests one piece of a result from the process that holds it (the *supplier*).

    The supplier replies once the attempt that computes the result is done. The reply is either a PieceData followed by
    PieceChunks, or Gone. At most BLOCK_BYTES of a file are sent, starting at `offset`. A larger file takes several
    requests.
    """

    request: int
    job_id: Text
    task: int
    attempt: int
    key: Text
    offset: Count = 0
    # Whether the previous transfer arrived corrupt. If so, the process that holds the piece should verify its file
    # before sending it again.
    damaged: bool = False
    # If this is 0 or more, the sender *follows* the job: it wants the piece `key` of each later result without asking
    # (see `Announcement`). The number counts the announcements that it has received on this connection.
    announcements: int = -1
    drops: bool = False  # Whether the job's caller asks the holder to delete the piece's file. The reply is empty.


class Announcement(WireMessage, tag="announcement", frozen=True, gc=False):
    """Tells a caller that follows a job that a new piece comes as the reply to `request`, which is negative.

    The supplier ignores a Fetch of this piece that was sent before the announcement arrived.
    """

    request: int
    task: int
    attempt: int
    key: Text


class Fetches(WireMessage, tag="fetches", frozen=True, gc=False):
    """A batch of Fetch requests, for fetching many small pieces.

    The supplier replies immediately with a PieceBatch of the small pieces that are available, and answers the remaining
    requests individually.
    """

    fetches: Annotated[list[Fetch], Meta(max_length=FETCHES_MAX)]


class Warrant(WireMessage, tag="permit", frozen=True, gc=False):
    """A coordinator's signed permission for a client to fetch a job's results.

    A client that joined with a token sends this message before its first fetch, to the process from which it fetches.
    Clients that hold the cluster's secret need no warrant.
    """

    job_id: Text
    signature: bytes  # The coordinator's signature, which `wire.credentials.warrant` computes.


class StopFetch(WireMessage, tag="stop_fetch", frozen=True, gc=False):
    """Cancels an earlier request."""

    request: int


LogKind = Literal["", "tasks", "times", "program", "recent"]


class GetLog(WireMessage, tag="get_log", frozen=True, gc=False):
    """Reads one of a client's records of a job, and changes nothing. The reply is PieceData and PieceChunks.

    `what` is a `LogKind`. Any other, as from another release, gets an empty reply.

    - "": everything that the job's nodes have printed.
    - "tasks": the task log (`wire.task_log`).
    - "times": the task timings (`wire.task_times`).
    - "program": the job's packed program files.
    - "recent": the activity of the nodes of all jobs since `offset`, which is then a Unix time in milliseconds
      (`client.logs.recent_activity`).
    """

    request: int
    job_id: Text
    offset: Count
    what: Text = ""


class Offer(WireMessage, tag="offer", frozen=True, gc=False):
    """Tells a client that the sender has data that the client is waiting for.

    The client can fetch the data over the same connection, unless the offer brings it along. With the attempt 0, the
    offer is for any attempt of a task whose arguments name the digest.
    """

    job_id: Text
    task: int
    attempt: int
    path: str  # The path of the file on the sender's machine. The file has a random name.
    size: int
    digest: bytes
    checksum: bytes = b""
    data: bytes | None = None


class Ping(WireMessage, tag="ping", frozen=True, gc=False):
    """A liveness check, sent when replies are outstanding but the connection is silent."""


class Pong(WireMessage, tag="pong", frozen=True, gc=False):
    """The reply to Ping."""


class ShareFiles(WireMessage, tag="share_files", frozen=True, gc=False):
    """Asks a process on the same machine to answer fetches of large files with their paths instead of their bytes.

    The requester then creates hard links to the files. If `wanted` is false, the other process goes back to sending the
    bytes.
    """

    wanted: bool


class PieceData(WireMessage, tag="piece", frozen=True, gc=False):
    """The first reply to a Fetch, with the piece's metadata and its first bytes."""

    request: int
    result_digest: bytes  # The digest of the whole result that the piece belongs to.
    digest: bytes  # The digest of this piece.
    is_file: bool
    size: int
    data: bytes  # The first bytes of the piece. For a small piece, this is the whole content.
    path: str = ""  # The file's path on the sender's machine, if the sender passes the path instead of the bytes.
    # The inode number of the file. It identifies the file, since `path` may name another file inside a container.
    inode: int = 0
    offset: int = 0  # The position in the piece at which `data` starts, as given in the Fetch request.
    packed: bool = False  # Whether `data` is compressed with zlib.
    checksum: bytes = b""  # The file's checksum, or empty if the sender does not know it.


class PieceBatch(WireMessage, tag="pieces", frozen=True, gc=False):
    """Several small pieces in one message."""

    pieces: list[PieceData]  # The pieces, each with its whole content in `data`.
    answers: bool  # Whether this batch is the reply to the oldest unanswered `Fetches` message.


class PieceChunk(WireMessage, tag="chunk", frozen=True, gc=False):
    """The next bytes of a piece, following the PieceData message with the same `request`."""

    request: int
    data: memoryview  # A view into the received message. Using a view avoids copying the bytes of a large file.
    packed: bool = False  # Whether `data` is compressed with zlib.


class Gone(WireMessage, tag="gone", frozen=True, gc=False):
    """The reply to a Fetch if the requested piece cannot be supplied."""

    request: int
    # The category of the failure: missing_key, lost, damaged (a retained output is corrupt), moved (the task was
    # reassigned), ended or unknown.
    kind: str
    reason: str
