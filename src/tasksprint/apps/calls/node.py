"""The node that runs the calls of an `Executor`: it loads a function and its arguments, and returns the outcome."""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from typing import Any

from tasksprint.apps.calls import blobs, by_value, given, inner, legacy
from tasksprint.apps.calls.context import Blob
from tasksprint.apps.calls.script import ResultPickler, dumps_error
from tasksprint.apps.calls.worker import InitializerFailed, Worker
from tasksprint.sdk import File, Node, task
from tasksprint.sdk.faults import DEEP, TaskFailed, cut, described

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
SIMPLE = frozenset([int, float, complex, bool, str, bytes, type(None)])  # plain pickle is faster for these


class Unfit(Exception):
    """This node cannot run the caller's calls."""


def _explained(error: BaseException) -> BaseException:
    """Add a message to a MemoryError.  Without memory, the interpreter may also raise a SystemError."""
    if cut(error) and isinstance(error, MemoryError | SystemError):
        text = f"out of memory, more than {DEEP:,} calls deep: a recursion without an end?"
        return MemoryError(text).with_traceback(error.__traceback__)
    if isinstance(error, MemoryError) and not error.args:
        error.args = ("out of memory: options(memory=...) gives a call more, or the machine has no more",)
    return error


def _blames_machine(error: BaseException) -> bool:
    """Return whether the call might succeed on a machine with other software."""
    from tasksprint.apps.calls.requirements import NotInstalled

    return any(isinstance(each, Unfit | ImportError | NotInstalled) for each in (error, error.__cause__))


class Calls(Node):
    def __init__(self) -> None:
        given.at_node = True
        self._process = os.getpid()
        self._worker = Worker(self._sprint)
        self._is_legacy = False  # the current call is in the format of release 0.2
        self._invoke: Callable[..., Any] | None = None

    @task
    def __call__(
        self,
        *inputs: str | File,
        function: Blob = "",
        arguments: Blob = "",
        context: Blob = "",
        script: Blob = "",
        python: str = PYTHON,
        given_by: tuple[int, ...] = (),
        gate: str = "",
        retries: int = 0,
        prints: bool = False,
        durable: bool = False,
        group: tuple[int, int] | None = None,
        spreads: int = 0,
        rounds: tuple[inner.Round, ...] = (),
        data: str = "",
        modules: int = 0,
        preparation: dict[str, Any] | None = None,
        authkey: str = "",
    ) -> dict[str, Any]:
        """Run one call.  The task has the name of the function.

        `context` is a `Context`, and `script` a table of the script's globals.  `given_by` has the numbers by which
        the pickles refer to the inputs.  `gate` names the start gate of a local caller.  A call that raises is tried
        again `retries` times, and then the exception is its result.  With `prints`, its output goes to the job's log
        even on a local cluster.  A `durable` result may be read by another script.  `group`, `spreads` and `rounds`
        concern the calls that calls make; see `inner`.  A task with `data` is not a call, and returns that data.
        The last three arguments come from release 0.2, which sends no `context`.
        """
        if data:
            return {"value": self._file(*blobs.unpacked(data), [])}
        worker, local, self._is_legacy = self._worker, self._worker.local, not context
        if local is not None and not local.may_start(gate, self._sprint.task):
            raise TaskFailed("cancelled")
        try:
            if python != PYTHON:
                raise Unfit(
                    f"the caller runs Python {python}, and the node on {os.uname().nodename} Python {PYTHON}: "
                    "functions travel between equal versions only"
                )
            given.take(dict(zip(given_by, inputs, strict=True)))
            if context:
                worker.prepare(context, script)
            else:
                worker.prepare_legacy(modules, preparation or {}, authkey)
            called, positional, named = (
                self._load(function, arguments) if group is None else (inner.run_group, group, {})
            )
            given.begin(self._sprint, spreads, rounds)
            with local.printing_to_job_log() if prints and local is not None else nullcontext():
                value = called(*positional, **named)
                if given.at_hand is not None:
                    given.at_hand.complete()
            if os.getpid() != self._process:
                os._exit(0)  # the function has forked, and this is the child; the parent answers
            return self._returned(value, called, durable)
        except BaseException as error:  # also SystemExit, which must not end the node
            if os.getpid() != self._process:
                os._exit(1)
            return self._raised(error, retries, durable)
        finally:
            if local is not None:
                local.flush()

    def debug(self, debugged: Callable[..., Any]) -> None:
        """Run the function as `debugged(function, *args, **kwargs)`."""
        self._invoke = debugged

    def _load(self, function: Blob, arguments: Blob) -> tuple[Callable[..., Any], tuple[Any, ...], dict[str, Any]]:
        """Load the function for each call, so that it gets a bound method or a closure as it was submitted."""
        called = self._worker.load(function)
        if self._is_legacy:
            legacy.complete_globals()
        positional, named = self._worker.load(arguments)
        return called if self._invoke is None else partial(self._invoke, called), positional, named

    def _returned(self, value: Any, called: object, durable: bool) -> dict[str, Any]:
        if type(value) in SIMPLE:
            return {"value": self._piece(blobs.VALUE, pickle.dumps(value, protocol=blobs.PROTOCOL), [])}
        try:
            pickler = partial(ResultPickler, outlives_caller=durable)
            pickled, buffers = legacy.dumps(value) if self._is_legacy else by_value.dumps(value, pickler)
        except Exception as error:
            name = getattr(called, "__qualname__", None) or type(called).__name__
            raise by_value.pickling_error(f"the result of {name}, of type {type(value).__name__},", error) from None
        return {"value": self._piece(blobs.VALUE, pickled, buffers)}

    def _raised(self, error: BaseException, retries: int, durable: bool) -> dict[str, Any]:
        self.mark_uncacheable()
        if given.left is not None:  # the exception was `inner.Elsewhere`, even if the call has caught that
            (pickled, buffers, groups), given.left = given.left, None
            return {"inner": self._piece(blobs.VALUE, pickled, buffers), "left": groups}
        kind = blobs.ERROR
        if isinstance(error, InitializerFailed) and error.__cause__ is not None:
            kind, error = blobs.BROKEN, error.__cause__
        error = _explained(error)
        if _blames_machine(error):
            self.mark_unfit(f"{type(error).__name__}: {error}")
        if kind == blobs.ERROR and self._sprint.tries < retries:
            raise TaskFailed(described(error)[0]) from None
        if isinstance(error, given.InputFailed):
            raised = error.error
        elif self._is_legacy:
            raised = (legacy.dumps_error(error), *described(error))
        else:
            raised = (dumps_error(error, outlives_caller=durable), *described(error))
        return {"value": self._piece(kind, pickle.dumps(raised), []), "raised": True}

    def _piece(self, kind: str, pickled: bytes, buffers: blobs.Buffers) -> str | File:
        return blobs.text(kind, pickled) if blobs.is_small(pickled, buffers) else self._file(kind, pickled, buffers)

    def _file(self, kind: str, pickled: bytes, buffers: blobs.Buffers) -> File:
        with open(self.folder / "value", "wb") as stream:
            blobs.write(stream, kind, pickled, buffers)
        return File("value")
