"""The protocol between a client and a node, with one JSON object per line. This module does no I/O.

In summary (docs/protocol.md has the details):

1. The client sends ``hello``. The node replies with ``ready``, once, before any other message except ``log``.
2. The client then sends ``run`` messages, and may queue several. The node runs them in order, and answers each with
   exactly one ``done`` or ``failed``. An outcome thus belongs to the oldest unanswered run, and it is an error if it
   names another task.
3. ``cancel`` names an unanswered run. The node still answers that run, with ``failed``, or with ``done`` if the
   cancellation came too late. The client discards either answer.
4. ``recall`` goes only to a node whose ``ready`` offers it. If the node has not begun the run, it skips it, and answers
   ``failed`` with ``skipped`` when its turn comes. Otherwise the run continues undisturbed.
5. ``progress`` and ``checkpoint`` name the oldest unanswered run. ``log`` may come at any time.
6. Only an Executor's worker gets `cut` and `wait`, and sends the messages under "From an Executor's worker".
7. The node exits on ``bye`` or at the end of its input.

Values are never decoded here. Each piece of a result stays the JSON text that the node wrote.
"""

import contextlib
import enum
from collections import deque
from collections.abc import Iterable
from typing import Annotated, NoReturn

import msgspec
from msgspec import Meta, Raw, Struct

from tasksprint.limits import ERROR_BYTES, JSON_DEPTH, KEYS_MAX, KIB, LINE_BYTES, MIB, NAME_CHARS, NODE_PROTOCOL_VERSION
from tasksprint.sdk.plain import nested_too_deeply, unsafe_number

QUOTED_BYTES = 120  # The maximum number of bytes of an invalid line that an error message quotes.
# If a line is longer than this, the keys of its result are counted before the line is decoded.
LARGE_BYTES = 256 * KIB
ASKED_BYTES = 1 << 14  # The result of a worker that has asked for more variables than fit here is not cached.
CALLS_MAX = 1 << 24  # A larger number of calls in one task would not fit a record of `task_times`.
# The maximum number of characters that are kept of an error text that a task returns as its result (`Done.raised`).
RAISED_CHARS = 4_000
REPORT_CHARS = 4_000  # The maximum length of a report from an Executor's call that a client accepts.
ANSWER, ESCAPE = 1, b"\xf7"  # See `answers_in`.
UNFIT_CHARS = 800  # The maximum length of the reason that a node gives for why its machine cannot run a task.

_keys_seen = [0]  # The number of result keys decoded so far. `_count_keys` resets it, and `_AnyKey` increments it.

Count = Annotated[int, Meta(ge=0, le=1 << 53)]


class NodeError(Exception):
    """The node violated the protocol. The message explains how, and is shown to the user."""


# --- Client to node ------------------------------------------------------------------------------------

_json = msgspec.json.Encoder().encode


class InputValue(Struct, frozen=True, gc=False):
    """A prerequisite that is a JSON value, as its original text."""

    key: str
    value: bytes


class InputFile(Struct, frozen=True, gc=False):
    """A prerequisite that is a file, at this absolute path."""

    key: str
    path: str


Input = InputValue | InputFile


def hello(job: str, folder: str, node: int, worker: int) -> bytes:
    """Encode a `hello` message.

    `folder` is the directory of the job's program, and the node's working directory. `node` is the node's index among
    the nodes of its client, and `worker` is a number that no other node of the job has.
    """
    message = {"type": "hello", "version": NODE_PROTOCOL_VERSION, "job": job, "folder": folder, "node": node}
    return _json(message | {"worker": worker}) + b"\n"


def run(
    task: int,
    name: str,
    args: bytes,
    inputs: Iterable[Input] | bytes,
    seed: int,
    folder: str,
    *,
    attempt: int = 0,
    checkpoint: Input | None = None,
    tries: int = 0,
    is_rerun: bool = False,
    supplied: str = "",
    is_home: bool = False,
) -> bytes:
    """Encode a `run` message. The JSON text of the arguments and input values is inserted unchanged.

    `inputs` may also be bytes that `encode_inputs` returned. `tries` is the number of attempts that have failed, and
    `is_rerun` says that the task recomputes a lost result. `supplied` and `is_home` are only for an Executor's node.

    Raises:
        ValueError: The line would be too long.
    """
    parts = inputs if isinstance(inputs, bytes) else encode_inputs(inputs) if inputs else b""
    last = b',"checkpoint":%b' % _input(checkpoint) if checkpoint is not None else b""
    last += b',"tries":%d' % tries if tries else b""
    last += b',"rerun":true' if is_rerun else b""
    last += b',"supplied":%b' % _json(supplied) if supplied else b""
    last += b',"home":true' if is_home else b""
    line = b'{"type":"run","task":%d,"attempt":%d,"name":%b,"args":%b,"inputs":[%b],"seed":"%016x","folder":%b%b}\n' % (
        task, attempt, _json(name), args or b"null", parts, seed, _json(folder), last
    )  # fmt: skip
    check_size(len(line))
    return line


def check_size(size: int) -> None:
    """Raise ValueError if `size` bytes exceed the limit for a `run` message. `size` may cover only part of one."""
    if size > LINE_BYTES:
        raise ValueError(
            f"the task's arguments and inputs take {size / MIB:.1f} MiB as JSON, "
            f"more than {LINE_BYTES // MIB} MiB: return large pieces as files"
        )


def encode_inputs(inputs: Iterable[Input]) -> bytes:
    """Encode a task's inputs as the comma-separated items of a JSON array."""
    return b",".join([_input(each) for each in inputs])


def _input(each: Input) -> bytes:
    if isinstance(each, InputValue):
        return b'{"key":%b,"value":%b}' % (_json(each.key), each.value)
    return b'{"key":%b,"$file":%b}' % (_json(each.key), _json(each.path))


def cancel(task: int, *, attempt: int = 0) -> bytes:
    return b'{"type":"cancel","task":%d,"attempt":%d}\n' % (task, attempt)


def recall(task: int, attempt: int) -> bytes:
    return b'{"type":"recall","task":%d,"attempt":%d}\n' % (task, attempt)


def cut(task: int, attempt: int) -> bytes:
    """Encode the request to start no more calls of a range. The node reads its input before each."""
    return b'{"type":"cut","task":%d,"attempt":%d}\n' % (task, attempt)


def one_line(arguments: bytes) -> bytes:
    """Return a script's arguments for `run`. Raises ValueError or RecursionError.

    Other text than JSON could make the node read a second message.
    """
    return msgspec.json.format(arguments, indent=-1)


def wait(*, may: bool) -> bytes:
    return b'{"type":"wait","may":%s}\n' % (b"true" if may else b"false")


def bye() -> bytes:
    return b'{"type":"bye"}\n'


# --- Node to client ------------------------------------------------------------------------------------


class Ready(Struct, tag_field="type", tag="ready"):
    version: int
    tasks: list[str]
    name: str = ""
    folders: str = ""  # If "lazy", the node creates each task's directory itself, when the task needs it.
    exit_ms: Count = 0  # How long the node asks to be given for exiting, if it is idle when it receives `bye`.
    recalls: bool = False  # Whether the node understands `recall`, and reads its input before it begins each run.


class Progress(Struct, tag_field="type", tag="progress"):
    task: int
    fraction: float | None = None
    read: Count | None = None  # The bytes of input processed so far.
    # The number and the text of a report from an Executor's call (see `wire.call_reports`).
    call_report: tuple[Count, Annotated[str, Meta(max_length=REPORT_CHARS)]] | None = None


class _Checkpoint(Struct, tag_field="type", tag="checkpoint"):
    task: int
    value: Raw = Raw(b"")
    file: str = msgspec.field(name="$file", default="")


class Checkpoint(Struct):
    """The saved state of the running task. The task's next attempt receives the latest checkpoint."""

    task: int
    content: bytes | FilePiece


class Log(Struct, tag_field="type", tag="log"):
    text: str
    task: int | None = None


class _Done(Struct, tag_field="type", tag="done"):
    task: int
    result: dict[str, Raw]
    read: Count = 0
    unfit: str = ""
    cache: bool = True
    raised: str = ""
    calls: Count = 1
    raised_calls: Count = 0
    declined: str = ""
    took_us: Count = 0
    variables: bytes = b""


class Failed(Struct, tag_field="type", tag="failed"):
    task: int
    error: str
    trace: str = ""
    unfit: str = ""  # What the node's machine lacks (such as a package), if that is why the task failed.
    disk: bool = False  # Whether the task failed because the client's disk is full, read-only or broken.
    skipped: bool = False  # Whether the run was recalled before it began.
    declined: str = ""  # Why an Executor's call should wait for another machine (see `machine_faults.UnfitForNow`).


class FilePiece(Struct, frozen=True, gc=False):
    """A piece that is a file, given by its relative path inside the task's directory.

    Only the path is validated here. Code that opens the file must not follow symbolic links out of the directory.
    """

    name: str
    checksum: bytes = b""  # Only the node of an Executor sends this, on a temporary local cluster (`sdk.files`).


class Done(Struct):
    task: int
    result: dict[str, bytes | FilePiece]  # Each piece is JSON text or a file.
    read: int  # The bytes of input that the task processed.
    # What the node's machine lacks (such as a package). If this is set, the result is used only if no other machine can
    # run the task.
    unfit: str = ""
    cache: bool = True  # Whether the result may be cached.
    # The error text, if the task returned an error as its result, such as the exception of an Executor's call. The text
    # is only logged.
    raised: str = ""
    calls: int = 1  # How many of an Executor's calls the task has run,
    raised_calls: int = 0  # and how many of these have raised. Both are only displayed.
    declined: str = ""  # See `Failed`. If the call may wait, the result is discarded.
    took_us: int = 0  # How long an Executor's calls have taken, if they could have shared a range.
    variables: bytes = b""  # The checksums of the variables that an Executor's worker has asked for.


# --- From an Executor's worker -------------------------------------------------------------------------


class WorkerMessage(Struct, tag_field="type", gc=False):
    """It may come at any time, and concerns the oldest unanswered run, if any."""


class Posted(WorkerMessage, tag="posted"):
    """A call has just written a letter to its script."""


class Retires(WorkerMessage, tag="retires"):
    """The worker asks for a new process, which is to run its unanswered tasks."""


class Relays(WorkerMessage, tag="relays"):
    """Says whether the script wants the worker's output from now on."""

    wanted: bool


class Record(WorkerMessage, tag="record"):
    """A log record for the script, with its text for the job's log."""

    text: str
    data: bytes


class Waits(WorkerMessage, tag="waits"):
    """The call asks to give up its slot, which `wait` answers, or takes the slot back."""

    gives_up: bool


class _AnyKey(enum.Enum):
    """A key type that accepts any key and counts it, so that decoding stops after KEYS_MAX keys."""

    ANY = "\0"

    @classmethod
    def _missing_(cls, value: object) -> _AnyKey:
        _keys_seen[0] += 1
        if _keys_seen[0] > KEYS_MAX:
            raise ValueError
        return cls.ANY


class _Keys(Struct):
    result: dict[_AnyKey, Raw] = {}


class _FileForm(Struct, forbid_unknown_fields=True):
    file: str = msgspec.field(name="$file")
    checksum: Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")] = ""


class _AnyFileForm(Struct):
    """Decodes any object, to find out whether it has a "$file" field."""

    file: Raw = msgspec.field(name="$file", default=Raw(b""))


_OfWorker = Posted | Retires | Relays | Record | Waits
Message = Ready | Progress | Checkpoint | Log | Done | Failed | _OfWorker
_decode = msgspec.json.Decoder(Ready | Progress | _Checkpoint | Log | _Done | Failed | _OfWorker).decode
_decode_keys = msgspec.json.Decoder(_Keys).decode
_decode_file = msgspec.json.Decoder(_FileForm).decode
_decode_any_file = msgspec.json.Decoder(_AnyFileForm).decode


class _AnyForm(Struct):
    type: str | None = None


_TYPES = ("ready", "progress", "checkpoint", "log", "done", "failed")


def answers_in(lines: Iterable[bytes]) -> list[bytes]:
    """Return the outcomes of a range's calls (`pickling.answers`) from lines that begin with ANSWER.

    These are the only lines that are not JSON, which would take longer than a quick call. The rest of such a line is
    the outcome, with ESCAPE and a letter in place of each newline and each ESCAPE.
    """
    return [line[1:].replace(ESCAPE + b"n", b"\n").replace(ESCAPE + b"e", ESCAPE) for line in lines]


def decode(line: bytes) -> Message:
    """Decode and validate one line from a node. Raise NodeError if it is invalid."""
    if not line.isascii():
        try:
            line.decode()
        except UnicodeDecodeError:
            raise NodeError(f"a line is not UTF-8: {quoted(line)}") from None
    if len(line) > LARGE_BYTES:
        _count_keys(line)
    try:
        message: Ready | Progress | _Checkpoint | Log | _Done | Failed | _OfWorker = _decode(line)
    except msgspec.DecodeError as error:
        _refuse(line, error)
    # The JSON is nested so deeply that the decoder overflowed its stack. JSON that exceeds JSON_DEPTH but can still be
    # decoded is rejected by `nested_too_deeply`.
    except RecursionError:
        raise NodeError(f"lists and objects are nested more than {JSON_DEPTH} deep: {quoted(line)}") from None
    if isinstance(message, _Checkpoint):
        return _checkpoint(message, line)
    if not isinstance(message, _Done):
        return message
    problem = unsafe_number(line)
    if problem:
        raise NodeError(f"the result of task {message.task}: {problem}")
    if len(message.result) > KEYS_MAX:
        raise NodeError(f"the result of task {message.task} has {len(message.result)} keys, more than {KEYS_MAX}")
    pieces = {key: _piece(message.task, key, raw) for key, raw in message.result.items()}
    raised, calls = message.raised[:RAISED_CHARS], min(message.calls, CALLS_MAX) or 1
    raised_calls = min(message.raised_calls or 1, calls) if raised else 0
    unfit, declined = message.unfit[:UNFIT_CHARS], message.declined[:UNFIT_CHARS]
    counts, is_cacheable = (calls, raised_calls, declined, message.took_us), len(message.variables) <= ASKED_BYTES
    variables = message.variables if is_cacheable else b""
    return Done(message.task, pieces, message.read, unfit, message.cache and is_cacheable, raised, *counts, variables)


def _count_keys(line: bytes) -> None:
    """Raise NodeError if the result has more than KEYS_MAX keys, without decoding all of them.

    Decoding a million keys takes a second. The client would miss heartbeats meanwhile, and other jobs' tasks would be
    considered lost.
    """
    _keys_seen[0] = 0
    # Ignore other errors here, because the full decoding that follows reports them.
    with contextlib.suppress(msgspec.DecodeError, RecursionError):
        _decode_keys(line)
    if _keys_seen[0] > KEYS_MAX:
        raise NodeError(f"a result has more than {KEYS_MAX} keys: put large data in a file")


def _checkpoint(message: _Checkpoint, line: bytes) -> Checkpoint:
    value, what = bytes(message.value), f"the checkpoint of task {message.task}"
    if bool(value) == bool(message.file):
        raise NodeError(f'{what} must have exactly one of "value" and "$file": {quoted(line)}')
    problem = file_name_error(message.file) if message.file else unsafe_number(line) or nested_too_deeply(value)
    if problem:
        raise NodeError(f"{what}: {problem}")
    return Checkpoint(message.task, FilePiece(message.file) if message.file else value)


def _piece(task: int, key: str, raw: Raw) -> bytes | FilePiece:
    if not 0 < len(key) <= NAME_CHARS:
        raise NodeError(f"the result of task {task} has a key of {len(key)} characters; 1 to {NAME_CHARS} are allowed")
    text = bytes(raw)
    problem = nested_too_deeply(text)
    if problem:
        raise NodeError(f"in the piece {key!r} of task {task}, {problem}")
    if text[:1] != b"{" or b'"$file"' not in text[:QUOTED_BYTES]:
        return text
    try:
        form = _decode_file(text)
    except msgspec.ValidationError as error:
        if not bytes(_decode_any_file(text).file):
            return text  # The "$file" is nested deeper inside the value, so it is ordinary data.
        raise NodeError(f'the piece {key!r} of task {task} is not of the form {{"$file": "name"}}: {error}') from None
    problem = file_name_error(form.file)
    if problem:
        raise NodeError(f"the piece {key!r} of task {task} names the file {form.file[:NAME_CHARS]!r}: {problem}")
    return FilePiece(form.file, bytes.fromhex(form.checksum))


def file_name_error(name: str) -> str:
    """Return why `name` is not a safe relative file path, or "" if it is."""
    if not name or len(name.encode()) > 4 * NAME_CHARS or "\0" in name:
        return "a file name must have 1 to 800 bytes and no NUL character"
    if name.startswith("/"):
        return "it must be relative to the task's directory"
    if any(part in ("", ".", "..") for part in name.split("/")):
        return "it must stay inside the task's directory, without '.' and '..'"
    return ""


def _refuse(line: bytes, error: msgspec.DecodeError) -> NoReturn:
    """Raise a NodeError that explains as precisely as possible why the line could not be decoded."""
    if not isinstance(error, msgspec.ValidationError):
        raise NodeError(f"a line is not a JSON object: {quoted(line)}") from None
    try:
        kind = msgspec.json.decode(line, type=_AnyForm).type
    except msgspec.DecodeError, RecursionError:
        raise NodeError(f"a line is not a protocol message: {quoted(line)}") from None
    if kind is None:
        raise NodeError(f'a message has no "type" field: {quoted(line)}') from None
    if kind not in _TYPES:
        raise NodeError(f"a message has the unknown type {kind[:NAME_CHARS]!r} (known: {', '.join(_TYPES)})") from None
    raise NodeError(f"a {kind!r} message has an invalid field: {error}: {quoted(line)}") from None


def quoted(line: bytes) -> str:
    """Return the start of a line, quoted for an error message."""
    text = repr(line[:QUOTED_BYTES].decode("utf-8", "backslashreplace"))
    return text if len(line) <= QUOTED_BYTES else f"{text}... ({len(line)} bytes)"


# --- The order of messages ------------------------------------------------------------------------------


class NodeProtocol:
    """Tracks the protocol state of one node, and rejects messages that arrive out of order."""

    def __init__(self) -> None:
        self.ready: Ready | None = None
        # The task numbers of the `run` messages that the node has not answered yet, oldest first.
        self.runs: deque[int] = deque()
        self.over = False

    def sent_run(self, task: int) -> None:
        if self.ready is None or self.over:
            raise AssertionError("a run was sent before `ready` or after `bye`")
        self.runs.append(task)

    def sent_bye(self) -> None:
        self.over = True

    def receive(self, message: Message) -> None:
        """Update the state for a message from the node. Raise NodeError if the message is not allowed now."""
        if isinstance(message, (Log, WorkerMessage)):
            return
        if isinstance(message, Ready):
            self._on_ready(message)
            return
        if self.ready is None:
            raise NodeError(f"the node sent {_kind(message)!r} before 'ready'")
        if not self.runs:
            raise NodeError(f"the node sent {_kind(message)!r} for task {message.task}, but no task is running")
        if message.task != self.runs[0]:
            raise NodeError(
                f"the node sent {_kind(message)!r} for task {message.task}, but the current task is {self.runs[0]}"
            )
        if not isinstance(message, (Progress, Checkpoint)):
            self.runs.popleft()

    def _on_ready(self, message: Ready) -> None:
        if self.ready is not None:
            raise NodeError("the node sent 'ready' a second time")
        if message.version != NODE_PROTOCOL_VERSION:
            raise NodeError(
                f"the node speaks version {message.version} of the protocol, but this client speaks version "
                f"{NODE_PROTOCOL_VERSION}"
            )
        if not message.tasks or any(not 0 < len(name) <= NAME_CHARS for name in message.tasks):
            raise NodeError(f"'ready' must name at least one task, each with 1 to {NAME_CHARS} characters")
        if message.folders not in ("", "lazy"):
            raise NodeError(f"'ready' has folders={message.folders[:NAME_CHARS]!r}, but only \"lazy\" is supported")
        self.ready = message


def _kind(message: Progress | Checkpoint | Done | Failed) -> str:
    return type(message).__name__.lower()


def shortened(failed: Failed) -> str:
    """Return a failed task's error and traceback, truncated to fit in a log entry."""
    half = ERROR_BYTES // 8
    text = f"{failed.error}\n{failed.trace}" if failed.trace else failed.error
    if len(text) <= 2 * half:
        return text
    return f"{failed.error[:half]}\n...{failed.trace[-half:]}"


__all__ = [
    "Checkpoint",
    "Done",
    "Failed",
    "FilePiece",
    "Input",
    "InputFile",
    "InputValue",
    "Log",
    "Message",
    "NodeError",
    "NodeProtocol",
    "Progress",
    "Ready",
    "bye",
    "cancel",
    "decode",
    "encode_inputs",
    "file_name_error",
    "hello",
    "quoted",
    "recall",
    "run",
    "shortened",
]  # fmt: skip
