"""Nested calls: the calls that a running call submits to an Executor.

They start when a result is requested. They then run one after another in this process, or on the cluster if that is
faster. In the second case this process gives up its slot, sends the calls to the script in a letter, and waits for the
answer (`executor.runtime.nested_calls`). The client allows that only if the slot would be used, and for a limited
number of processes (`client.core.slots`).

The results are the same either way: each nested call has its own random seed and gets copies of its arguments. So
whatever the cluster has not run simply runs here.

They run here if their arguments exceed 64 MiB, if other calls of the Executor are waiting for a slot on this machine,
or if four calls for each of its slots, or 32 in all, are waiting already.
"""

import hashlib
import io
import pickle
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from itertools import batched
from math import ceil
from types import FunctionType, SimpleNamespace
from typing import Any, NamedTuple

from tasksprint.pickling import blobs, by_value, unpickling
from tasksprint.sdk.faults import describe_error
from tasksprint.worker import running
from tasksprint.worker.caller_code.main import ResultPickler, dumps_error
from tasksprint.worker.current_call import current
from tasksprint.worker.letters import sending

GROUP_S = 0.05  # Short nested calls are grouped into tasks that each take about this many seconds.
GROUPS_MAX = 1_000
OFFLOAD_S = 0.05  # About what it costs to move calls to the cluster, where a new process may have to start.
ARGUMENTS_BYTES = 64 << 20  # If the pickled calls and this call's files are larger, the calls run in this process.
NO_CHECKPOINTS = "a nested call may share a task with other calls; save its result in the outer call's checkpoint"
WRITEABLE = SimpleNamespace(writeable=True)

# How a nested call ended: either (VALUE, return value) or (ERROR, (pickled exception, message, traceback)).
Outcome = tuple[str, Any]


class NestedCall(NamedTuple):
    """A nested call, with copies of its function and arguments. `number` counts from 1 in the order of submission."""

    number: int
    function: Callable[..., Any]
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    retries: int = 0
    workers: int = 0  # The `max_workers` of its Executor, or 0.


class Offload(NamedTuple):
    """The contents of the letter with which nested calls move to the cluster."""

    groups: list[bytes]  # The arguments of `run_group` for each task.
    workers: int  # How many of these tasks may run at a time, or 0.
    files: bytes  # The pack with what the outer call has changed in its copy of the script's directory.


class Ran(NamedTuple):
    """What the task of a group returns. The script passes it on as a tuple, and does not unpickle the outcomes."""

    outcomes: list[bytes]
    took_s: float = 0.0
    files: bytes = b""
    calls_actors: bool = False
    uses: Sequence[Any] = ()  # With `resume=`, the facts of these calls.


_means_s: dict[str, float] = {}  # The moving average of the duration of a call, by function name.


class NestedCalls:
    """The nested calls of the call that is currently running."""

    def __init__(self) -> None:
        self._seed = current.task.seed
        self.sender = self._seed  # What identifies the running call to the actors that it calls.
        self.at_end: Callable[[Any], None] | None = None  # What `complete` must do last, once.
        self._pending: dict[int, NestedCall] = {}
        self._outcomes: dict[int, Outcome | bytes] = {}  # Those that no future has taken yet.
        self._stays = False  # Whether moving calls to the cluster has failed.
        self._ask_s = 0.0  # The time from which the client is asked again, after it has refused.
        # The functions that have been copied: id(function) → (function, its copy).
        self._functions: dict[int, tuple[Callable[..., Any], Callable[..., Any]]] = {}

    def submit(self, function: Callable[..., Any], args: Any, kwargs: Any, retries: int, workers: int) -> NestedCall:
        """Add a call. A future among the arguments is waited for here, and its exception becomes the call's."""
        current.nested_count += 1
        number = current.nested_count
        try:
            if (known := self._functions.get(id(function))) is None:
                known = self._functions[id(function)] = function, _copied(function)
            if kwargs or not all(type(value) in blobs.SIMPLE for value in args):
                args, kwargs = _copied((args, kwargs))
        except Exception as error:
            self._outcomes[number] = _raised(error)
            return NestedCall(number, function, (), {})
        call = self._pending[number] = NestedCall(number, known[1], args, kwargs, retries, workers)
        return call

    def cancel(self, call: NestedCall) -> bool:
        return self._pending.pop(call.number, None) is not None

    def outcome(self, call: NestedCall) -> Outcome:
        """Return the outcome of a nested call, once. Run the call if necessary."""
        self._finish(call)
        found = self._outcomes.pop(call.number)
        try:
            return unpickling.loads(found) if isinstance(found, bytes) else found
        except Exception as error:
            return _raised(error)

    def run_pending(self) -> None:
        """Run the calls whose results have not been requested."""
        while self._pending:
            self._finish(next(iter(self._pending.values())))

    def complete(self, value: Any) -> None:
        """Handle the end of the running call, which has returned `value`."""
        self.run_pending()
        if (at_end := self.at_end) is not None:
            self.at_end = None
            at_end(value)

    def _finish(self, call: NestedCall) -> None:
        if call.number not in self._outcomes and self._gains_from_cluster(call):
            self._hand_over(call)
        self._pending.pop(call.number, None)
        if call.number not in self._outcomes:
            self._outcomes[call.number] = run(self._seed, call)

    def _gains_from_cluster(self, call: NestedCall) -> bool:
        count, mean_s = len(self._pending), _means_s.get(_name(call))
        if current.spreads < 2 or count < 2 or call.workers == 1 or self._stays or time.monotonic() < self._ask_s:
            return False
        if threading.current_thread() is not threading.main_thread():
            return False
        return count <= 4 * current.spreads if mean_s is None else count * mean_s / 2 > OFFLOAD_S

    def _hand_over(self, awaited: NestedCall) -> None:
        """Run the pending calls of one Executor on the cluster, if the client lets this process wait for them."""
        with current.task.waiting() as may_wait:
            if not may_wait:
                self._ask_s = time.monotonic() + OFFLOAD_S
                return
            parts = _grouped([it for it in self._pending.values() if it.workers == awaited.workers], _name(awaited))
            if (offload := self._packed(parts, awaited.workers)) is None:
                self._stays = True
                return
            answers = pickle.loads(sending.ask(sending.NESTED, pickle.dumps(tuple(offload))))
        ran = [(part, Ran(*answer)) for part, answer in zip(parts, answers, strict=True) if answer is not None]
        self._stays = len(ran) < len(parts)
        for part, (outcomes, took_s, _, calls_actors, uses) in ran:
            for position, call in enumerate(part):
                self._outcomes[call.number] = outcomes[position % len(outcomes)]  # A failed task has only one.
                del self._pending[call.number]
            _measure(part[0], took_s / len(part))
            if calls_actors:
                sending.current_run()
            if uses:
                current.recorder.adopt(uses)
        running.add_changes(offload.files, [each.files for _, each in ran if each.files])

    def _packed(self, parts: list[list[NestedCall]], workers: int) -> Offload | None:
        """Return None if the calls are too large, or if a function or an argument cannot be pickled."""
        if (files := running.changes(ARGUMENTS_BYTES)) is None:
            return None
        groups, left = [], ARGUMENTS_BYTES - len(files)
        try:
            for part in parts:
                groups.append(_pickled(((current.seed, self._seed, [*map(tuple, part)]), {})))
                if (left := left - len(groups[-1])) < 0:
                    return None
        except Exception:
            return None
        return Offload(groups, workers, files)


def current_calls() -> NestedCalls:
    """Return the nested calls of the running call, creating the object on first use."""
    if current.nested is None:
        current.nested = NestedCalls()
        current.nested.sender = current.seed
    found: NestedCalls = current.nested
    return found


def run(seed: int, call: NestedCall) -> Outcome:
    """Run a nested call in this process, together with any calls that it submits."""
    own_seed = int.from_bytes(hashlib.sha256(f"{seed} {call.number}".encode()).digest()[:8])
    outer, outer_count, began_s = current.nested, current.nested_count, time.monotonic()
    for tries in range(call.retries + 1):
        args, kwargs = _copied((call.args, call.kwargs)) if tries < call.retries else (call.args, call.kwargs)
        with current.task.seeded(own_seed), running.without_checkpoints(NO_CHECKPOINTS, mutes=True):
            current.nested, current.nested_count = NestedCalls(), 0
            current.nested.sender ^= tries  # A retry makes its calls of actors again.
            try:
                outcome: Outcome = blobs.VALUE, call.function(*args, **kwargs)
                current.nested.complete(outcome[1])
                break
            except BaseException as error:
                outcome = _raised(error)
            finally:
                current.nested, current.nested_count = outer, outer_count
    _measure(call, time.monotonic() - began_s)
    return outcome


def run_group(origin: int, seed: int, calls: Sequence[Any]) -> tuple[Any, ...]:
    """Run nested calls that a waiting call has handed over. `origin` is the seed of the user's own call."""
    current.seed, began_s = origin, time.monotonic()
    outcomes = [_pickled_outcome(call, run(seed, call)) for call in map(NestedCall._make, calls)]
    return tuple(Ran(outcomes, time.monotonic() - began_s, running.changes() or b"", current.sender_run is not None))


def _grouped(calls: list[NestedCall], name: str) -> list[list[NestedCall]]:
    most = min(int(GROUP_S / (_means_s.get(name) or GROUP_S)), len(calls) // (2 * current.spreads))
    size = max(most, ceil(len(calls) / GROUPS_MAX), 1)
    return [list(group) for group in batched(calls, size, strict=False)]


def _measure(call: NestedCall, took_s: float) -> None:
    name = _name(call)
    _means_s[name] = (_means_s.get(name, took_s) + took_s) / 2


def _name(call: NestedCall) -> str:
    function = call.function
    return f"{getattr(function, '__module__', '')}.{getattr(function, '__qualname__', type(function).__name__)}"


def _raised(error: BaseException) -> Outcome:
    return blobs.ERROR, (dumps_error(error), *describe_error(error))


def _pickled_outcome(call: NestedCall, outcome: Outcome) -> bytes:
    try:
        return _pickled(outcome, ResultPickler)
    except Exception as error:
        return pickle.dumps(_raised(by_value.pickling_error(f"the result of {_name(call)}", error)))


class _Pickler(ResultPickler):
    """A pickler that replaces futures by their values, and copies functions with their globals to isolate nested calls.

    If `same` is given, read-only arrays are collected in that list instead of being copied.
    """

    def __init__(self, stream: io.BytesIO, same: list[Any] | None = None) -> None:
        super().__init__(stream)
        self._same = same
        # The exception raised by the call of the last future that was pickled, if any.
        self.failed: BaseException | None = None

    def persistent_id(self, value: Any) -> int | None:
        if self._same is None or type(value).__module__ != "numpy" or getattr(value, "flags", WRITEABLE).writeable:
            return None
        self._same.append(value)
        return len(self._same)

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, FunctionType):
            return self.reduce_function(value)
        if not isinstance(value, Future):
            return super().reducer_override(value)
        self.failed = value.exception()
        return _itself, (value.result(),)


def _itself(value: Any) -> Any:
    return value


def _pickled(value: Any, pickler: Callable[[io.BytesIO], ResultPickler] = _Pickler) -> bytes:
    with io.BytesIO() as stream:
        pickler(stream).dump(value)
        return stream.getvalue()


def _copied(value: Any) -> Any:
    """Return a deep copy made by pickling, or the value itself if it cannot be pickled."""
    same: list[Any] = []
    with io.BytesIO() as stream:
        pickler = _Pickler(stream, same)
        try:
            pickler.dump(value)
        except Exception:
            if pickler.failed is not None:
                raise pickler.failed from None
            return value  # The call runs in this process, so it can use the original.
        stream.seek(0)
        reader = unpickling.Unpickler(stream)
        reader.persistent_load = lambda index: same[index - 1]  # type: ignore[method-assign]
        return reader.load()
