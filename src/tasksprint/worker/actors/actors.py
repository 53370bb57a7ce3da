"""Runs the steps of an actor in the node that holds its object.

Each step that changes the object returns a *token*, a hash of the actor's history, which is the first input of the next
step. The node runs a step only if its object has that token. Otherwise it loads the saved state that is the step's
second input, or reports `stale`, and the cluster replays the earlier steps. The object is thus only a cache, and a step
that is repeated or interrupted cannot change it twice.
"""

from __future__ import annotations

import os
import threading
import types
from collections.abc import Callable, Sequence
from time import monotonic
from typing import Any, TypeVar

from xxhash import xxh3_64, xxh3_128

from tasksprint.sdk.faults import TaskFailed, describe_error
from tasksprint.sdk.files import File
from tasksprint.worker import running
from tasksprint.worker.actors import actor_state, fingerprints, steps
from tasksprint.worker.actors.steps import NodeServices, Step
from tasksprint.worker.pickling import blobs, given, unpickling
from tasksprint.worker.process import InitializerFailed

READ_ONLY = "__tasksprint_read_only__"
BROKEN = "!"  # A token starts with this, followed by the reason, if the constructor has raised an exception.
REASON_CHARS = 500
ERROR_NAME_CHARS = 30
SAVE_CHECK = "save:"
# The first save in a process is unpickled once, to see that it can be restored, unless it is larger than this.
VERIFIED_BYTES = 64 << 20
NO_CHECKPOINTS = "an actor's state is saved as a whole; keep the progress in its attributes"
_F = TypeVar("_F")


def read_only(method: _F) -> _F:
    """Mark a method of an actor as one that never changes the object.

    Calls of such a method are not replayed when the actor is rebuilt, so the cluster need not remember them.

    Parameters:
        method: The method, which must leave the object as it is, apart from caches.

    Returns:
        The same method.
    """
    setattr(getattr(method, "__func__", method), READ_ONLY, True)
    return method


class Check:
    """The fingerprints of a step's results. Consecutive calls of the same method share one."""

    def __init__(self) -> None:
        self._runs: list[list[Any]] = []  # For each run of calls: the method, the hash, and its first exception.

    def add(self, method: str, value: Any, error: BaseException | None) -> None:
        if not self._runs or self._runs[-1][0] != method:
            self._runs.append([method, xxh3_64(), ""])
        run = self._runs[-1]
        # The message of an exception may contain addresses or paths, so only its type counts.
        fingerprints.add(run[1], value if error is None else type(error))
        if error is not None and not run[2]:
            run[2] = "!" + type(error).__name__[:ERROR_NAME_CHARS]

    def text(self) -> str:
        return " ".join(f"{method}:{found.hexdigest()[:8]}{error}" for method, found, error in self._runs)


class ActorNode:
    """The object of the one actor that this process serves."""

    def __init__(self, node: NodeServices) -> None:
        self._node = node
        self._process = os.getpid()
        self._object: Any = None
        self._token = ""  # The token of the object's current state, or "" if there is no usable object.
        self._is_verified = False
        self._threads: list[threading.Thread] = []  # The threads that the constructor has started.
        self._loop: Any = None  # The event loop for `async` methods.

    def run(self, step: Step, chain: Sequence[str | File], durable: bool) -> dict[str, Any]:
        """Run a step, and return its result. `chain` has the previous step's token and, if it saved, its state."""
        if reason := steps.why_unreadable(step):
            self._node.work.unfit = f"the actor cannot run here: {reason}"
            raise TaskFailed(self._node.work.unfit)
        op = step["op"]
        if op == steps.RESTORE:
            return {"token": step["token"], "state": step["state"], "check": SAVE_CHECK}
        running.begin(self._node.work, refusal=NO_CHECKPOINTS).is_muted = True
        if op == steps.CREATE:
            return self._create(step, durable)
        token, state = (*chain, "")[:2]
        assert isinstance(token, str)
        if token.startswith(BROKEN):
            return {"token": token, "state": "", "broken": token[1:]}
        if token != self._token or not token:
            if not state:
                return {"token": "", "state": "", "stale": True}
            self._restore(step, token, state)
        return self._save() if op == steps.SAVE else self._call_all(step, durable)

    def _create(self, step: Step, durable: bool) -> dict[str, Any]:
        node, check = self._node, Check()
        self._object, self._token = None, ""
        ((factory, seed, arguments),) = step["calls"]
        try:
            node.set_up(step)
            called, before = node.worker.load(factory), threading.enumerate()
            self._object = self._invoke(called, seed, arguments)
            self._threads = [thread for thread in threading.enumerate() if thread not in before]
        except BaseException as caught:
            steps.leave_if_forked(self._process, 1)
            error = (caught.__cause__ or caught) if isinstance(caught, InitializerFailed) else caught
            reason = error.error[1] if isinstance(error, given.InputFailed) else describe_error(error)[0]
            if node.blames_machine(error):
                node.work.unfit = reason
            check.add("__init__", None, error)
            value = node.piece(blobs.ERROR, node.pickle_error(error, durable), [], "value")
            return {
                "token": BROKEN + reason[:REASON_CHARS].encode(errors="replace").decode(),
                "check": check.text(),
                "value": value,
            }
        check.add("__init__", None, None)
        self._token = self._next_token("", check)
        return {
            "token": self._token,
            "check": check.text(),
            "value": node.piece(blobs.VALUE, *blobs.dumps_simple(None), "value"),
        }

    def _restore(self, step: Step, token: str, state: str | File) -> None:
        """Load a saved state. An exception fails the attempt, which is then retried, preferably on another client."""
        self._object, self._token = None, ""
        try:
            self._node.set_up(step)
            _, self._object = blobs.read_text(state) if isinstance(state, str) else blobs.read_file(state, own=True)
        except Exception as error:
            if self._node.blames_machine(error):
                self._node.work.unfit = describe_error(error)[0]
            raise RuntimeError(f"the actor's saved state cannot be loaded: {describe_error(error)[0]}") from error
        self._token = token

    def _call_all(self, step: Step, durable: bool) -> dict[str, Any]:
        """Call the step's methods. The result has the longest duration of each, from which the caller sizes batches."""
        node, calls, check = self._node, step["calls"], Check()
        changes = step["op"] == steps.CHANGE
        token, self._token = self._token, ""
        outcomes: list[steps.Outcome] = []
        took_s: dict[str, float] = {}
        for method, seed, arguments, *setup in calls:
            began_s = monotonic()
            value, error, outcome = self._call(method, seed, arguments, setup, durable)
            if changes:
                check.add(method, value, error)
            outcomes.append(steps.copied(*outcome) if len(calls) > 1 and type(outcome) is tuple else outcome)
            took_s[method] = max(took_s.get(method, 0.0), monotonic() - began_s)
        self._token = self._next_token(token, check) if changes else token
        if len(outcomes) == 1:
            kind, pickled, buffers = outcomes[0] if type(outcomes[0]) is tuple else _simple(outcomes[0])
            piece = node.piece(kind, pickled, buffers, "value")
        else:
            piece = node.outcomes_piece(outcomes)
        result = {"value": piece, "took_s": took_s}
        return result | {"token": self._token, "check": check.text()} if changes else result

    def _call(
        self, method: str, seed: int, arguments: Any, setup: list[Any], durable: bool
    ) -> tuple[Any, BaseException | None, steps.Outcome]:
        """Call one method. Return its value, its exception, and the encoding of whichever it had."""
        node = self._node
        try:
            if setup:
                node.worker.extend(*setup)
            called = getattr(self._object, method)
            value = self._invoke(called, seed, arguments)
            if type(value) in (types.GeneratorType, types.AsyncGeneratorType):
                raise TypeError(f"the method {method} is a generator: return a list, or use Executor.stream")
            is_simple = type(value) in blobs.SIMPLE
            return value, None, value if is_simple else (blobs.VALUE, *node.pickle_result(value, called, durable))
        except BaseException as error:  # This includes SystemExit, which must not end the node.
            steps.leave_if_forked(self._process, 1)
            return None, error, (blobs.ERROR, node.pickle_error(error, durable), [])

    def _invoke(self, called: Callable[..., Any], seed: int, arguments: Any) -> Any:
        positional, named = self._node.worker.load(arguments)
        self._node.work._seed(seed)
        given.begin(self._node.work, 0, ())
        value = called(*positional, **named)
        if type(value) is types.CoroutineType:
            if self._loop is None:
                import asyncio

                self._loop = asyncio.new_event_loop()
            value = self._loop.run_until_complete(value)
        if given.current_calls is not None:
            given.current_calls.complete()
        steps.leave_if_forked(self._process, 0)
        return value

    def _next_token(self, token: str, check: Check) -> str:
        return xxh3_128(f"{token} {self._node.work.task} {check.text()}".encode()).hexdigest()

    def _save(self) -> dict[str, Any]:
        """Pickle the object. If that is impossible, the step changes nothing, and the earlier steps stay needed."""
        began_s = monotonic()
        result: dict[str, Any] = {"token": self._token, "check": SAVE_CHECK}
        try:
            pickled, buffers = actor_state.dumps(self._object, self._threads)
            self._verify(pickled, buffers)
        except Exception as error:
            text = str(error) if isinstance(error, actor_state.NotSaveable) else describe_error(error)[0]
            reason = text[:REASON_CHARS].encode(errors="replace").decode()
            return result | {"state": "", "unsaved": reason, "took_s": {"": monotonic() - began_s}}
        state = self._node.piece(blobs.VALUE, pickled, buffers, "state")
        restores = {"step": {"op": steps.RESTORE, "version": steps.VERSION, "token": self._token, "state": state}}
        saved = restores if isinstance(state, str) else True
        return result | {"state": state, "saved": saved, "took_s": {"": monotonic() - began_s}}

    def _verify(self, pickled: bytes, buffers: blobs.Buffers) -> None:
        """Raise an exception if the pickle cannot be loaded, because the actor would be lost with its process."""
        size = len(pickled) + sum(buffer.nbytes for buffer in buffers)
        # The finalizer of a copy might release something that the original still uses.
        if not self._is_verified and size <= VERIFIED_BYTES and not hasattr(type(self._object), "__del__"):
            unpickling.loads(pickled, [bytes(each) if each.readonly else bytearray(each) for each in buffers])
        self._is_verified = True


def _simple(value: Any) -> tuple[str, bytes, blobs.Buffers]:
    return blobs.VALUE, *blobs.dumps_simple(blobs.out_of_band(value))
