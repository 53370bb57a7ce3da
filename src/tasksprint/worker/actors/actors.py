"""Runs the steps of an actor in the node that holds its object.

Each step that changes the object returns a *token*, a hash of the actor's history, which is the first input of the next
step. The node runs a step only if its object has that token. Otherwise it loads the saved state that is the step's
second input, or reports `stale`, and the cluster replays the earlier steps. The object is thus only a cache, and a step
that is repeated or interrupted cannot change it twice.

An `async` call that only a later call can wake is *suspended*: its step ends without it, and the step that wakes it
reports its outcome. Nothing runs in between, so a replay suspends and wakes it at the same points. No state is saved
while a call is suspended.

A *direct* call comes from the script, and is no task (see `executor.actors.direct_calls`). The node keeps its outcome,
so that a step with the same call *adopts* it instead of running it again.
"""

import os
import sys
import types
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from time import monotonic, process_time
from typing import Any, NamedTuple

from xxhash import xxh3_64, xxh3_128

from tasksprint.pickling import blobs, call_inputs
from tasksprint.sdk.faults import TaskFailed, describe_error
from tasksprint.sdk.files import File
from tasksprint.sdk.seeding import torch_seeds, users_seeds
from tasksprint.worker import running
from tasksprint.worker.actors import actor_state, fingerprints, saves, steps, tensors
from tasksprint.worker.actors.outside_state import OutsideState
from tasksprint.worker.actors.steps import NodeServices, Step
from tasksprint.worker.current_call import current
from tasksprint.worker.file_requests import FILES, LACKS_OWN_FILES
from tasksprint.worker.letters import mailbox
from tasksprint.worker.process import InitializerFailed

BROKEN = "!"  # A token starts with this, followed by the reason, if the constructor has raised an exception.
REASON_CHARS = 500
ERROR_NAME_CHARS = 30
SAVE_CHECK = "save:"
READ_DRAWS = "a read-only method draws from a random generator that the actor has seeded: remove its @read_only"
SUSPENDED = "one of its calls is waiting for a later call"
WOKEN = "<waiting call>"  # This stands for the method in the fingerprint of a call that was suspended.
NO_CHECKPOINTS = "an actor's state is saved as a whole; keep the progress in its attributes"
_COROUTINE = 0x80  # The flag of the code of an `async` function.
_NO_CONTEXT = nullcontext()
_WAITS = object()  # This stands for the value of a suspended call.


def read_only[F](method: F) -> F:
    """Mark a method of an actor as one that never changes the object.

    Calls of such a method are not replayed when the actor is rebuilt, so the cluster need not remember them.

    Parameters:
        method: The method, which must leave the object as it is, apart from caches.

    Returns:
        The same method.
    """
    setattr(getattr(method, "__func__", method), steps.READ_ONLY, True)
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


class _Direct(NamedTuple):
    """The latest direct call."""

    calls: list[list[Any]]
    before: str  # The object's token before the call,
    after: str  # and after it.
    result: dict[str, Any]  # Its piece "value" is a function that returns the piece, if that is a file.


class ActorNode:
    """The object of the one actor that this process serves."""

    def __init__(self, node: NodeServices) -> None:
        self._node = node
        self._process = os.getpid()
        self._object: Any = None
        self._token = ""  # The token of the object's current state, or "" if there is no usable object.
        self._outside = OutsideState()
        self._saver = saves.Saver(self._outside)
        self._code: int | None = None  # Which of the actor's versions of code this process has loaded.
        self._setups: set[tuple[Any, ...]] = set()  # The code that calls have brought with their arguments.
        self._is_async = False
        self._overlapping: Any = None  # The `event_loop.OverlappingCalls`.
        self._suspended: dict[int, Any] = {}  # The task of each suspended call, by the call's seed.
        self._keeps_seeds = False
        self._work_s = 0.0  # The duration of the latest steps that have changed the object.
        self._is_cheap = True  # Whether the latest attempt to save the whole object has given a cheap state.
        self._direct: _Direct | None = None
        self._needed_files = 0  # The last step that had changed files before the object was loaded.

    def run(self, step: Step, chain: Sequence[str | File], durable: bool) -> dict[str, Any]:
        """Run a step, and return its result. `chain` has the previous step's token and, if it saved, its state."""
        if reason := steps.why_unreadable(step):
            self._node.work.unfit = f"the actor cannot run here: {reason}"
            raise TaskFailed(self._node.work.unfit)
        op = step["op"]
        if op == steps.RESTORE:
            return {"token": step["token"], "state": step["state"], "check": SAVE_CHECK}
        if step.get("direct"):
            return self._run_direct(step)
        if op == steps.MAIL:
            return {"value": ""}  # Legacy: a stored task of release 0.7 asks for this piece.
        if "setups" in step and self._code not in (None, step.get("code", 0)):
            self._node.worker.start_over()
        if self._overlapping is not None and op == steps.CHANGE:
            self._overlapping.cancel_all_but([])
        running.begin(self._node.work, refusal=NO_CHECKPOINTS).is_muted = True
        if op == steps.CREATE:
            return self._create(step, durable)
        token, state = (*chain, "")[:2]
        assert isinstance(token, str)
        if token.startswith(BROKEN):
            return {"token": token, "state": "", "broken": token[1:]}
        adopted = self._adopt(step, token)
        if adopted is None and (token != self._token or not token):
            if not state:
                return {"token": "", "state": "", "stale": True}
            self._restore(step, token, state)
        if op == steps.SAVE:
            return self._save(step)
        if step["calls"] and self._needed_files > (self._node.worker.request or {}).get("delivered", 0):
            raise TaskFailed(LACKS_OWN_FILES)
        return self._completed(step, self._with_files(adopted or self._run_calls(step, durable)))

    def _with_files(self, result: dict[str, Any]) -> dict[str, Any]:
        """Add the step's change. The token then names the step, so that a new process knows which files it needs."""
        if not (pieces := self._node.written()) or "token" not in result:
            return result | pieces
        self._token = f"{self._token.partition(':')[0]}:{self._node.work.task}"
        return result | pieces | {"token": self._token}

    def _run_calls(self, step: Step, durable: bool) -> dict[str, Any]:
        return self._read(step, durable) if step["op"] == steps.READ else self._call_all(step, durable)

    def _completed(self, step: Step, result: dict[str, Any]) -> dict[str, Any]:
        if step.get("saves"):
            result = self._with_state(result)
        if not self._is_async:  # Otherwise the object may change between a direct call and its step.
            result = result | {"direct": self._token}
        return result

    def _run_direct(self, step: Step) -> dict[str, Any]:
        """Return the result of a direct call if the script may give its answer, and otherwise nothing."""
        token, node = step["token"], self._node
        if token != self._token or not token:
            return {}
        running.begin(node.work, refusal=NO_CHECKPOINTS).is_muted = True

        def piece(kind: str, pickled: bytes, buffers: blobs.Buffers, name: str) -> Any:
            make = partial(node.piece, kind, pickled, buffers, name)
            return make() if blobs.is_small(pickled, buffers) else make  # Only a task has a directory for files.

        self._direct, self._node = None, node._replace(piece=piece)
        try:
            result = self._run_calls(step, False)
            self._direct = _Direct(step["calls"], token, self._token, result)
            if node.worker.directory is not None and node.worker.directory.has_changes():
                return {}  # Only a step returns files.
            result = self._completed(step, result)
        finally:
            self._node = node
        is_whole = type(result["value"]) is str and (step["op"] == steps.READ or "saved" in result)
        if not is_whole or "direct" not in result:
            return {}
        return {key: result[key] for key in ("value", "took_s", "direct", "state") if key in result}

    def _adopt(self, step: Step, token: str) -> dict[str, Any] | None:
        """Return the result that the step's call has had as a direct call, or None if it has yet to run."""
        direct = self._direct
        if direct is None or (direct.calls, direct.before, direct.after) != (step.get("calls"), token, self._token):
            return None
        self._direct, result = None, direct.result
        if callable(result["value"]):
            result["value"] = result["value"]()
        if step["op"] == steps.CHANGE:  # A replay of the step must arrive at the same token.
            self._token = result["token"] = self._next_token(token, result["check"])
        return result

    def _set_up(self, step: Step) -> None:
        """Load the actor's code. A process that has had an object before may hold its traces, and is replaced."""
        if self._code is not None and (self._outside.changed() or self._outside.threads() or self._has_other_traces()):
            self._node.worker.start_over()
        with nullcontext() if self._code is None else self._outside.accepting():
            self._node.set_up(step)
        self._node.begin_files(is_new=self._code is None)
        if "torch_seeds" in step:
            torch_seeds.seed_once(step["torch_seeds"][0 if torch_seeds.for_each_task else 1])
        self._code, self._keeps_seeds = step.get("code", 0), step.get("keeps_seeds", False)
        if not self._keeps_seeds:
            users_seeds.modules.clear()
        call_inputs.kept = set(step.get("kept", ()))
        self._outside.begin()

    def _has_other_traces(self) -> bool:
        if self._outside.settings.changes() or tensors.global_state() is not None or users_seeds.modules:
            return True
        return bool(self._outside.changed_caches() or (self._is_async and _event_loop().background_work()))

    def _create(self, step: Step, durable: bool) -> dict[str, Any]:
        node, check = self._node, Check()
        self._object, self._token, self._needed_files = None, "", 0
        ((factory, seed, arguments),) = step["calls"]
        try:
            self._set_up(step)
            called = node.worker.load(factory)
            self._is_async = _has_async_methods(called)
            loaded = self._arguments("__init__", arguments, check if step.get("may_differ") else None)
            self._object = self._invoke(step, called, seed, loaded)
            self._is_async |= _has_async_methods(type(self._object))
        except BaseException as caught:
            steps.leave_if_forked(self._process, 1)
            error = (caught.__cause__ or caught) if isinstance(caught, InitializerFailed) else caught
            reason = error.error[1] if isinstance(error, call_inputs.InputFailed) else describe_error(error)[0]
            if node.blames_machine(error):
                node.work.unfit = reason
            check.add("__init__", None, error)
            value = node.piece(blobs.ERROR, node.pickle_error(error, durable), [], "value")
            return {
                "token": BROKEN + _brief(reason),
                "check": check.text(),
                "value": value,
            }
        check.add("__init__", None, None)
        self._token = self._next_token("", check.text())
        value = node.piece(blobs.VALUE, *blobs.dumps_simple(None), "value")
        return self._with_files({"token": self._token, "check": check.text(), "value": value})

    def _restore(self, step: Step, token: str, state: str | File) -> None:
        """Load a saved state. An exception fails the attempt, which is then retried, preferably on another client."""
        self._object, self._token = None, ""
        try:
            self._set_up(step)
            saves.unrestored.clear()
            saves.unrebuilt.clear()
            with self._node.worker.other_python.loading(may_lack_code=True):
                _, self._object = blobs.read_text(state) if isinstance(state, str) else blobs.read_file(state, own=True)
            if "new_class" in step:  # A class that cannot be imported is part of the state.
                saves.unrebuilt.clear()  # The new class may convert the state.
                kind = self._node.worker.load(step["new_class"])
                if isinstance(kind, type) and type(self._object) is not kind:
                    actor_state.change_class(self._object, kind)
            with self._node.worker.other_python.loading():
                saves.check_restored()
            self._is_async |= _has_async_methods(type(self._object))
        except Exception as error:
            if self._node.blames_machine(error):
                self._node.work.unfit = describe_error(error)[0]
            raise RuntimeError(f"the actor's saved state cannot be loaded: {describe_error(error)[0]}") from error
        self._token, self._needed_files = token, int(token.partition(":")[2] or 0)

    def _call_all(self, step: Step, durable: bool) -> dict[str, Any]:
        """Call the step's methods. The result has the longest duration of each, from which the caller sizes batches.

        Its outcomes are those of the step's calls, followed by those of the suspended calls that these have woken.
        """
        calls, check, step_began_s = step["calls"], Check(), monotonic()
        changes = step["op"] == steps.CHANGE
        token, self._token = self._token, ""
        outcomes: list[steps.Outcome] = []
        took_s: dict[str, float] = {}
        unfinished: list[int] = []
        woken = {} if calls else self._wake(step, check, durable)
        checks_arguments = check if changes and step.get("may_differ") else None
        are_copies = len(calls) > 1 or bool(self._suspended or woken)
        for method, seed, arguments, *setup in calls:
            began_s, error = monotonic(), None
            try:
                called = self._method(method, setup)
                with _NO_CONTEXT if changes else _keeping_generators():
                    value = self._invoke(step, called, seed, self._arguments(method, arguments, checks_arguments))
                if value is _WAITS:
                    value = None
                    unfinished.append(len(outcomes))
                outcome = self._returned(value, method, called, durable)
            except BaseException as caught:  # This includes SystemExit, which must not end the node.
                value, error, outcome = None, caught, self._raised(caught, durable)
            if changes:
                check.add(method, value, error)
            outcomes.append(_copied(outcome) if are_copies else outcome)
            if self._suspended:
                woken |= self._wake(step, check, durable)
            took_s[method] = max(took_s.get(method, 0.0), _rounded(monotonic() - began_s))
        result: dict[str, Any] = {
            "value": self._value_piece([*outcomes, *woken.values()], are_copies),
            "took_s": took_s,
        }
        if unfinished or woken:
            result |= {"unfinished": unfinished, "woken": list(woken)}
        self._token = self._next_token(token, check.text()) if changes else token
        if changes and calls:
            self._work_s = max(monotonic() - step_began_s, self._work_s / 2)
        return result | {"token": self._token, "check": check.text()} if changes else result

    def _wake(self, step: Step, check: Check, durable: bool) -> dict[int, steps.Outcome]:
        """Run the suspended calls as far as they get, and return the outcomes of those that end, by their seeds."""
        if not (self._suspended and step.get("may_suspend")):
            return {}
        if not step["calls"]:
            current.begin(self._node.work)
        for seed in step.get("cancels", ()):
            if seed in self._suspended:
                self._suspended[seed].cancel()
        with self._noticing_seeds(step):
            _event_loop().run_while_able(list(self._suspended.values()))
        woken = {}
        for seed in [seed for seed, task in self._suspended.items() if task.done()]:
            try:
                value = _event_loop().result_of(self._suspended.pop(seed))
                woken[seed] = _copied(self._returned(value, WOKEN, self._object, durable))
                check.add(WOKEN, value, None)
            except BaseException as error:
                woken[seed] = _copied(self._raised(error, durable))
                check.add(WOKEN, None, error)
        return woken

    def _read(self, step: Step, durable: bool) -> dict[str, Any]:
        run = self._overlap if step.get("overlap_s") else self._call_all
        with _NO_CONTEXT if torch_seeds.is_users else tensors.generator_lent():
            return run(step, durable)

    def _overlap(self, step: Step, durable: bool) -> dict[str, Any]:
        """Start or continue `async` calls. The result lists the positions of those that have not ended.

        It also has an empty list `woken` if only a call that changes the object could wake them.
        """

        async def call(method: str, seed: int, arguments: Any, *setup: Any) -> steps.Outcome:
            mailbox.overlapping_sender.set([seed, 0])
            try:
                called = self._method(method, setup)
                positional, named = self._arguments(method, arguments, None)
                self._node.work._seed(seed)
                with _keeping_generators():
                    value = await called(*positional, **named)
                outcome = self._returned(value, method, called, durable)
            except BaseException as error:
                outcome = self._raised(error, durable)
            return _copied(outcome)

        self._overlapping = self._overlapping or _event_loop().OverlappingCalls()
        current.begin(self._node.work)
        ended = self._overlapping.run({row[1]: partial(call, *row) for row in step["calls"]}, step["overlap_s"])
        seeds = [row[1] for row in step["calls"]]
        unfinished = [position for position, seed in enumerate(seeds) if seed not in ended]
        value = self._value_piece([ended.get(seed) for seed in seeds], True)
        result: dict[str, Any] = {"value": value, "took_s": {}, "unfinished": unfinished}
        return result | {"woken": []} if unfinished and _event_loop().is_stuck() else result

    def _value_piece(self, outcomes: list[steps.Outcome], are_copies: bool) -> str | File:
        if len(outcomes) != 1:
            return self._node.outcomes_piece(outcomes)
        if type(only := outcomes[0]) is not tuple:
            return self._node.piece(blobs.VALUE, *blobs.dumps_simple(blobs.out_of_band(only)), "value")
        buffers = [memoryview(each) for each in steps.buffers_of(only)] if are_copies else only[2]
        return self._node.piece(only[0], only[1], buffers, "value")

    def _method(self, name: str, setup: Sequence[Any]) -> Any:
        """Return a method, after loading the code that its arguments need."""
        if setup and (key := tuple(setup)) not in self._setups:
            with self._outside.accepting():
                self._node.worker.extend(*setup)
            self._setups.add(key)
        return getattr(self._object, name)

    def _arguments(self, method: str, blob: Any, check: Check | None) -> Any:
        arguments = self._node.worker.load(blob)
        self._node.worker.check_paths(None, *arguments)
        if check is not None:
            check.add(f"{method}(<argument>)", fingerprints.ExactTraversal().digest(arguments, 0), None)
        return arguments

    def _returned(self, value: Any, method: str, called: object, durable: bool) -> steps.Outcome:
        if type(value) in (types.GeneratorType, types.AsyncGeneratorType):
            raise TypeError(f"the method {method} is a generator: return a list, or use Executor.stream")
        self._node.worker.check_state()
        return (
            value if type(value) in blobs.SIMPLE else (blobs.VALUE, *self._node.pickle_result(value, called, durable))
        )

    def _raised(self, error: BaseException, durable: bool) -> steps.Outcome:
        steps.leave_if_forked(self._process, 1)
        self._node.worker.other_python.on_raised(error)
        self._node.work.note_error(error)
        if self._node.work.unfit:  # The call has declined this machine, or could not reach the script from it.
            raise TaskFailed(self._node.work.unfit)
        return blobs.ERROR, self._node.pickle_error(error, durable), []

    def _invoke(self, step: Step, called: Callable[..., Any], seed: int, arguments: Any) -> Any:
        positional, named = arguments
        if (directory := self._node.worker.directory) is not None:
            directory.begin_trail()
        self._node.work._seed(seed)
        current.begin(self._node.work)
        with self._noticing_seeds(step):
            with self._loop_if_async():
                value = called(*positional, **named)
            if type(value) is types.CoroutineType:
                value = self._await(value, seed, may_suspend=step.get("may_suspend", False))
        if current.nested is not None:
            current.nested.complete(value)
        steps.leave_if_forked(self._process, 0)
        return value

    def _await(self, coroutine: Any, seed: int, *, may_suspend: bool) -> Any:
        self._is_async, event_loop = True, _event_loop()
        if not may_suspend or event_loop.expects_callbacks(type(self._object)):
            return event_loop.the_loop().run_until_complete(coroutine)
        event_loop.run_while_able([task := event_loop.start(coroutine)])
        if task.done():
            return event_loop.result_of(task)
        self._suspended[seed] = task
        return _WAITS

    def _noticing_seeds(self, step: Step) -> AbstractContextManager[None]:
        return users_seeds if self._keeps_seeds and step["op"] != steps.READ else _NO_CONTEXT

    def _loop_if_async(self) -> AbstractContextManager[None]:
        context: AbstractContextManager[None] = _event_loop().as_current() if self._is_async else _NO_CONTEXT
        return context

    def _next_token(self, token: str, check: str) -> str:
        found = xxh3_128(f"{token} {self._node.work.task} {check}".encode()).hexdigest()
        return "".join((found, *token.partition(":")[1:]))

    def _with_state(self, result: dict[str, Any]) -> dict[str, Any]:
        """Add the saved object to the result of calls, if the log can have both. The calls then never run again.

        Otherwise the caller sends a step that saves. So it does after a failed try, for which saving may be to blame.
        A replay does not save, because it must report the same fingerprints as the first run.
        """
        work, value = self._node.work, result["value"]
        is_short = type(value) is str and len(value) <= steps.JOINED_CHARS
        if work.tries or work.is_rerun or "woken" in result or not is_short or isinstance(result.get(FILES), File):
            return result
        saved = self._save(Step(if_small=True))
        if type(saved.get("saved")) is not dict:
            return result
        return result | saved | {"took_s": result["took_s"] | {steps.SAVE_TIME: saved["took_s"]}}

    def _save(self, step: Step) -> dict[str, Any]:
        """Pickle the object. If that is impossible, the step changes nothing, and the earlier steps stay needed."""
        began_s, began_cpu_s = monotonic(), process_time()
        result: dict[str, Any] = {"token": self._token, "check": SAVE_CHECK}
        if self._suspended:
            return result | {"state": "", "unsaved": SUSPENDED, "took_s": {steps.SAVE_TIME: 0.0}, "unfinished": []}
        limit_bytes = self._limit_bytes(step)
        self._is_cheap &= limit_bytes < sys.maxsize
        try:
            work = _event_loop().background_work() if self._is_async else ""
            pickled, buffers = self._saver.save(self._object, limit_bytes=limit_bytes, running=work)
        except Exception as error:
            is_ours = isinstance(error, actor_state.NotSaveable | actor_state.TooLarge)
            text = str(error) if is_ours else describe_error(error)[0]
            return result | {"state": "", "unsaved": _brief(text), "took_s": {steps.SAVE_TIME: monotonic() - began_s}}
        self._is_cheap = len(pickled) + sum(each.nbytes for each in buffers) <= steps.cheap_bytes(self._work_s)
        state = self._node.piece(blobs.VALUE, pickled, buffers, "state")
        restores = {"step": {"op": steps.RESTORE, "version": steps.VERSION, "token": self._token, "state": state}}
        result |= {"state": state, "saved": restores if isinstance(state, str) else True}
        took_s = {steps.SAVE_TIME: monotonic() - began_s, "cpu": process_time() - began_cpu_s, "calls": self._work_s}
        return result | {"took_s": {name: _rounded(each) for name, each in took_s.items()}}

    def _limit_bytes(self, step: Step) -> int:
        """Return the size at which a save is given up.

        The first state that calls have made too large is saved whole. Only that shows whether the object can be saved
        at all, and so whether the calls may be replayed once they have been answered.
        """
        if step.get("if_cheap"):
            return sys.maxsize if self._is_cheap and self._work_s else steps.cheap_bytes(self._work_s)
        return blobs.SMALL_BYTES if step.get("if_small") else sys.maxsize


def _keeping_generators() -> AbstractContextManager[None]:
    """Return the context of a read-only call. It is not replayed, so it must not advance a seeded generator."""
    return _refusing_draws() if users_seeds.modules or torch_seeds.is_users else _NO_CONTEXT


@contextmanager
def _refusing_draws() -> Iterator[None]:
    has_torch = torch_seeds.is_users

    def states() -> tuple[dict[str, bytes], bytes | None]:
        return users_seeds.states(), tensors.generator_state() if has_torch else None

    seeded, of_torch = before = states()
    try:
        yield
    finally:
        if states() != before:
            users_seeds.restore(seeded)
            if of_torch is not None:
                tensors.set_global_state(of_torch)
            raise RuntimeError(READ_DRAWS)


def _rounded(seconds: float) -> float:
    """With sixteen digits, both the node and its client would have to search the result for unsafe numbers."""
    return round(seconds, 9)


def _brief(text: str) -> str:
    return text[:REASON_CHARS].encode(errors="replace").decode()


def _event_loop() -> Any:
    """Import `event_loop`, which most actors do not need, and which imports asyncio."""
    from tasksprint.worker.actors import event_loop

    return event_loop


def _has_async_methods(kind: object) -> bool:
    members = (each for base in getattr(kind, "__mro__", ()) for each in vars(base).values())
    return any(type(each) is types.FunctionType and each.__code__.co_flags & _COROUTINE for each in members)


def _copied(outcome: steps.Outcome) -> steps.Outcome:
    return steps.copied(*outcome) if type(outcome) is tuple else outcome
