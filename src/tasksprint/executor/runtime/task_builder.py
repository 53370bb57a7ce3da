"""Convert a call into a task for the node program `worker`."""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import msgspec

from tasksprint import limits
from tasksprint.basics import codec
from tasksprint.basics.names import ONLY
from tasksprint.executor.futures import Call, CallRequest, Ticket
from tasksprint.executor.options import prints_to_log
from tasksprint.executor.pickling.pickles import Pickled, plain
from tasksprint.pickling import blobs
from tasksprint.pickling.translation import PYTHON
from tasksprint.view.operations import GIVEN, StartTask
from tasksprint.view.vocabulary import calls_label, label_arguments
from tasksprint.wire import option_encoding, ranges
from tasksprint.wire.messages import CallEnd
from tasksprint.worker.file_requests import FILES, PASSED, WROTE

# Each input of a call is identified by a number. The numbers of the script's own calls and uploaded data are above
# INPUT. An input that comes from a task for nested calls has the number INPUT minus that task's number.
INPUT = -1 << 40
# The name of the tasks that store the user's modules, files or settings for the workers, instead of running a call.
MODULES = "$modules"
STEP_PREFIX = "actor "  # The name of every step of an actor or stream starts with this.
_encode = msgspec.json.Encoder().encode


class Place(NamedTuple):
    """What an Executor's tasks depend on besides their calls."""

    workers: int  # The number of calls that can run at a time.
    is_named: bool
    gate: str  # On a local cluster, the name of the file in which the script marks cancelled calls.
    is_serial: bool  # Whether each call must see the files of those before it.


def _setup_arguments(call: Call[Any], place: Place) -> tuple[dict[str, Any], list[tuple[int, str]]]:
    """Return the arguments that all calls of a range share, and the prerequisites of the task."""
    request = call.request
    assert request is not None
    options, inputs = request.options, request.inputs
    spreads = place.workers > 1 and not place.is_named and _may_hand_over(request)
    prerequisites = {number: (it.task, getattr(it, "key", "value")) for number, it in inputs.items() if it.task}
    files = None if request.files is None else request.files.request
    if files is not None and request.awaited:
        earlier = {passed_number(each.task): (each.task, PASSED) for each in request.awaited}
        files, prerequisites = {**files, "earlier": list(earlier)}, prerequisites | earlier
    if files is not None and place.is_serial and call.is_range:
        files = {**files, "is_serial": True}
    arguments = {
        "context": request.context.blob,
        "python": PYTHON,
        "given_by": list(prerequisites),
        "secrets": [number for number, each in inputs.items() if getattr(each, "is_secret", False)],
        "inline": {number: each.inline() for number, each in inputs.items() if not each.task},
        "gate": place.gate,
        "retries": options["retries"],
        "prints": prints_to_log(options),
        "quiet": call.is_range and options["prints"] is False,  # `OutputRelay` adds this to other tasks.
        "durable": place.is_named or bool(request.identity),
        "nested_slots": place.workers if spreads else 0,
        "checkpoint": request.checkpoint and request.checkpoint.blob,
        "voted": options["quorum"] > 1,
        "files": files,
        "is_cached": files is not None and bool(request.identity),
    }
    return {name: value for name, value in arguments.items() if value}, list(prerequisites.values())


def task_of(call: Call[Any], task: int, place: Place) -> StartTask:
    request = call.request
    assert request is not None
    (arguments, prerequisites), options = _setup_arguments(call, place), request.options
    arguments |= _code_arguments(request) | {"arguments": request.arguments.blob}
    arguments |= label_arguments(f"{request.noun} {call.number}" if request.label is None else request.label)
    fields = option_encoding.log_fields(options)
    (fields["cache"], fields["code"]), *former = dict.fromkeys(request.cache_keys.values()) or [("", "")]
    fields["former_keys"] = list(map(tuple, former))
    if request.identity:
        fields["variables"] = request.context.variables()
    # The cluster cannot retry crashes without also retrying timeouts, so add crash retries only if there is no time
    # limit.
    if not options["timeout_s"]:
        fields["retries"] = max(options["retries"], request.crash_retries)
    if options["quorum"] > 1:
        # With an empty `keys` list, the replicas must agree on the whole result, even if it is too large for the log.
        keys = []
    else:
        keys = ["raised" if request.stays else "value"]
        if not request.identity:  # The cluster caches only results that have all of the requested pieces.
            keys.append("reported")
        if request.files is not None and not request.identity:
            keys += [WROTE, FILES]
    if request.setup is not None:
        keys.append(ranges.TOOK)
    name, encoded = call.name[: limits.NAME_CHARS], ranges.ARGUMENTS if call.is_range else _encode(arguments)
    return StartTask(task, name, encoded, prerequisites, keys, cause=_cause(call.number, call.ticket), **fields)


def _code_arguments(request: CallRequest) -> dict[str, Any]:
    code = {"function": request.function.blob}
    return code | {"script": request.table.blob} if request.table.blob else code


def common_arguments(call: Call[Any], place: Place) -> bytes:
    """Return the start of the arguments of each batch of a range."""
    return _encode(_setup_arguments(call, place)[0])[:-1]


def batch_arguments(common: bytes, items: Sequence[Any], seed: int, *, has_futures: bool) -> bytes:
    """Return the arguments for the node that runs these items. See `worker.requests.Batch`."""
    request, numbers = items[0].request, [item.number for item in items]
    arguments = _code_arguments(request) | label_arguments(calls_label(request.noun, numbers))
    arguments |= {"numbers": numbers, "seeds": [seed_of(seed, item.number, item.ticket) for item in items]}
    if not has_futures:
        values = [each if type(each := item.arguments) is tuple else _in_batch(each) for item in items]
        arguments["arguments"] = blobs.text(blobs.SIMPLE_VALUE, plain(values).data)
    else:
        arguments["each"] = [_in_batch(item.arguments) for item in items]
        if any(item.request.function is not request.function for item in items):
            arguments["functions"] = [item.request.function.blob for item in items]
    return b"%b,%b" % (common, _encode(arguments)[1:])


def _in_batch(arguments: Pickled) -> str | int:
    return blobs.text(blobs.SIMPLE_VALUE, arguments.data) if arguments.is_simple and arguments.data else arguments.blob


def _may_hand_over(request: CallRequest) -> bool:
    """Return whether a call's nested calls may become tasks of their own."""
    options = request.options
    # A waiting call keeps its memory, GPUs and permit, which its nested calls would then wait for.
    holds_more = options["memory"] or options["gpus"] or options["limit"] or not options["cores"]
    runs_as_one = request.identity or options["side_effects"] or options["replicas"] > 1 or request.has_pieces
    return not (holds_more or runs_as_one) and (request.files is None or request.files.is_copied)


def passed_number(task: int) -> int:
    """Return the number of the input that is a task's piece PASSED."""
    return 2 * INPUT - task


def probe_task(task: int, client: str, scope: str) -> StartTask:
    """Return a task that finds out whether a client shares the directory. Without a client, it waits for a slot."""
    place: dict[str, Any] = {"cores": 0, "labels": [client]} if client else {}
    return StartTask(task, MODULES, msgspec.json.encode({"probes": scope}), keys=["shares", "room"], **place)


def labels_for(client: str, labels: Iterable[str]) -> list[str]:
    """Return what a task must ask for to run on the client with these labels."""
    return [client, *(each for each in labels if each.startswith(ONLY))]


def remains_task(task: int, labels: list[str], failed: int) -> StartTask:
    """Return a task that fetches the change of one that has crashed or timed out."""
    arguments = msgspec.json.encode({"remains": failed})
    return StartTask(task, MODULES, arguments, keys=[WROTE], retries=0, cores=0, labels=labels)


def is_call(task_name: str) -> bool:
    """Return whether a task with this name is one of the calls that a named Executor lists."""
    return task_name not in (GIVEN, MODULES) and not task_name.startswith(STEP_PREFIX)


def is_step_with_change(end: CallEnd) -> bool:
    return WROTE in end.values and end.name.startswith(STEP_PREFIX)


def seed_of(seed: int, number: int, ticket: Ticket | None = None) -> int:
    """Return the seed that the cluster would give to call `number` of an Executor with this seed."""
    return codec.seed64(seed, "task", "call", _cause(number, ticket))


def _cause(number: int, ticket: Ticket | None) -> int:
    return -1 - (number if ticket is None else ticket.seed_number)


def data_task(task: int, blob: str, *, is_secret: bool = False) -> StartTask:
    """Return a task whose result is `blob`. The blob is stored in the log, so it is recoverable without the caller."""
    arguments = {"is_secret": True, "data": blob} if is_secret else {"data": blob}  # See `task_log.SECRET_ARGUMENTS`.
    return StartTask(task, MODULES, msgspec.json.encode(arguments), retries=limits.RETRIES_MAX)
