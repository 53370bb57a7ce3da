"""What a task asks of an Executor's worker. Stored tasks keep their keywords, which only this module knows."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from tasksprint.pickling.translation import PYTHON
from tasksprint.worker.caller_code.context import Blob
from tasksprint.worker.file_requests import Request


class Call(NamedTuple):
    """Runs one call, or a step of an actor. Such a task is named after the function."""

    function: Blob = ""
    arguments: Blob = ""  # The pickled positional and keyword arguments.
    context: Blob = ""  # A pickled `Context`.
    script: Blob = ""  # The pickled table of the script's globals.
    python: str = PYTHON  # The caller's version. Only a `durable` call may have an earlier one than this node.
    given_by: Sequence[int] = ()  # The numbers by which the pickles refer to the task's inputs.
    inline: Mapping[str, str] = {}  # Further inputs, by number.
    gate: str = ""  # The name of a local caller's start gate.
    retries: int = 0  # How often a call that raises is retried before the exception becomes its result.
    prints: bool = False  # Whether the output goes through the client even on a local cluster.
    quiet: bool = False  # Whether the output goes only to the job's log.
    durable: bool = False  # Whether another script may read the result.
    is_nested: bool = False  # Whether `arguments` are those of `nested_calls.run_group`.
    nested_slots: int = 0  # How many nested calls the cluster can run at once, or 0 if they must run in this process.
    checkpoint: Blob = ""  # That of an earlier run of the call, in a range.
    voted: bool = False  # Whether the call has a quorum.
    files: Request | None = None  # The call's version of the script's directory, unless it works in that itself.
    is_cached: bool = False  # Whether the result of a call with `files` goes into the cache.
    item: int | None = None  # For a replay: `arguments` is the list of a `Batch`, and this is the call's position.
    step: Any = None  # See `steps.Step`.
    # Legacy: a call of release 0.2 has these three instead of `context`. Beside one, `preparation` only has a label.
    modules: int = 0
    preparation: Mapping[str, Any] = {}
    authkey: str = ""
    keeps_files: bool = False  # Legacy: whether a call of release 0.6 must return its outputs, even in place.


class Batch(NamedTuple):
    """Runs some calls of a range, which share all of `call` but its arguments, and perhaps its function."""

    call: Call
    seeds: list[int]
    functions: list[Blob]  # It is empty if they share their function.
    # The arguments of calls with futures. For a `map`, `call.arguments` is the pickle of such a list instead, which has
    # immutable arguments as tuples.
    arguments: list[Blob]
    answered: int  # How many have run before this process has restarted.


class Lapsed(NamedTuple):
    """The task is a range that gets no calls, and only hands over its checkpoint."""


class Data(NamedTuple):
    """Returns this blob."""

    blob: str


class Probe(NamedTuple):
    """Finds out whether this machine shares the directory of this pickled `Scope`."""

    scope: str


class Remains(NamedTuple):
    """Returns the change of this task, which has crashed or timed out here."""

    task: int


class StoredRange(NamedTuple):
    """Legacy: a range of release 0.7 or earlier, whose items are all in `call.arguments`."""

    call: Call
    limit_s: float


class Obsolete(NamedTuple):
    """Legacy: a task that reads the journals of such ranges, or runs a group of nested calls for release 0.6.

    It returns this value, after which the script does without.
    """

    value: Any


AnyRequest = Call | Batch | Lapsed | Data | Probe | Remains | StoredRange | Obsolete
_OF_CALL = frozenset(Call._fields)


def decode(arguments: dict[str, Any]) -> AnyRequest:
    """Return the request in a task's arguments. Some of them, such as `secrets`, are only for logs and replays."""
    if arguments.keys() <= _OF_CALL:
        return Call(**arguments)
    if "seeds" in arguments:
        get = arguments.get
        return Batch(_call_in(arguments), get("seeds", []), get("functions", []), get("each", []), get("answered", 0))
    if "is_range" in arguments or "is_lease" in arguments:  # Legacy: the second is in stored tasks of release 0.7.
        return Lapsed()
    if "data" in arguments:
        return Data(arguments["data"])
    if "probes" in arguments:
        return Probe(arguments["probes"])
    if "remains" in arguments:
        return Remains(arguments["remains"])
    if "journals" in arguments or "group" in arguments:
        return Obsolete({} if "journals" in arguments else None)
    call = _call_in(arguments)
    return StoredRange(call, arguments["limit_s"]) if "journal" in arguments else call


def _call_in(arguments: dict[str, Any]) -> Call:
    return Call(**{name: arguments[name] for name in _OF_CALL.intersection(arguments)})
