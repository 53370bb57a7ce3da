"""What the steps of actors and streams have in common: their format, and the encoding of their outcomes.

A step is a task whose arguments have the key `step` (see `Step`). `executor.actors.step_tasks` builds these tasks, and
`tasksprint.view.actors` explains how they are placed and replayed. The format is stored in the log.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypedDict

from tasksprint.pickling import blobs
from tasksprint.sdk.files import File
from tasksprint.sdk.task_context import TaskContext
from tasksprint.worker.caller_code.context import Blob
from tasksprint.worker.process import Worker

READ_ONLY = "__tasksprint_read_only__"  # The attribute that `tasksprint.read_only` gives a method.
# The operations of a step. CHANGE and READ call methods, RESTORE returns a small saved state that is part of its
# arguments, and TAKE returns the next items of a stream.
CREATE, CHANGE, READ, SAVE, RESTORE, TAKE = "create", "change", "read", "save", "restore", "take"
MAIL = "mail"  # This task belongs to no actor. It puts letters in order with the log (see `post_office`).
# The format of what a cluster stores for an actor: its description, its steps and its saved states. Whatever has no
# version has version 1.
VERSION = 1
SAVE_TIME = ""  # The key of a save's duration in the piece "took_s". No method can have this name.
# A save is cheap if the state has at most CHEAP_BYTES, or takes COST_FACTOR times less time than the actor's calls.
CHEAP_BYTES, COST_FACTOR = 1 << 20, 10
JOINED_CHARS = 12 << 10  # A step saves the object itself only if its value is this short, so that its report has both.
STORED_BYTES_PER_S = 200e6  # The assumed rate at which a saved state is hashed and copied.

# The outcome of one of several calls or items: a value of a type in `blobs.SIMPLE`, or else (kind, pickle, buffers).
Outcome = Any


class Step(TypedDict, total=False):
    """The description of a step."""

    op: str
    version: int
    # The (context, table of globals) pairs to apply if this process does not have the object yet.
    setups: list[tuple[Blob, Blob]]
    # For each call: the method, the seed, the pickled arguments, and optionally a context and a table for them. For
    # CREATE and TAKE, the method is replaced by the pickled class or function.
    calls: list[list[Any]]
    inline: dict[str, str]  # The small results of other actors' calls, by input number.
    kept: list[int]  # With `setups`: the inputs with data from `put`, to which saved states may refer.
    torch_seeds: list[int]  # With `setups`: torch's seed if the Executor was given a seed, and otherwise.
    keeps_seeds: bool  # With `setups`: whether the actor's own seeds last. They do not if release 0.4 has created it.
    code: int  # With `setups`: a number that changes when the actor is restarted.
    new_class: Blob  # For the first step with new code, the pickled class.
    may_differ: bool  # Whether an argument is a result that may have been recomputed when the step is replayed.
    overlap_s: float  # For READ, if its calls are `async` and overlap: how long to wait for one of them.
    may_suspend: bool  # For CHANGE, whether an `async` call that waits for a later call may outlast the step.
    cancels: list[int]  # For CHANGE, the seeds of the suspended calls to cancel.
    saves: bool  # For CHANGE, whether to save the object too if it fits into the log.
    direct: bool  # Whether this is no task, but a call that the script has sent straight to the node.
    if_small: bool  # For SAVE, whether to give up unless the state fits into the log,
    if_cheap: bool  # or else is within `cheap_bytes`. See `ActorNode._limit_bytes`.
    token: str  # For RESTORE, the token of the state. For a direct call, that which the object must have.
    state: str  # For RESTORE, the pickled object.
    position: int  # For TAKE, the number of items that the caller has received.
    fingerprint: str  # For TAKE, the fingerprint of those items.
    limit: int  # For TAKE, the number of items that the generator may have made until the next step.


def cheap_bytes(work_s: float) -> int:
    """Return the size of the largest state that is worth saving after each step, if a step takes `work_s`."""
    return max(CHEAP_BYTES, round(work_s / COST_FACTOR * STORED_BYTES_PER_S))


def why_unreadable(stored: Mapping[str, Any]) -> str:
    """Return the reason why this release cannot read a step or an actor's description, or ""."""
    version = stored.get("version", 1)
    if isinstance(version, int) and version <= VERSION:
        return ""
    return (
        f"it was saved in format version {version}, but this release of TaskSprint reads only up to version "
        f"{VERSION}: install the later release"
    )


class NodeServices(NamedTuple):
    """The parts of the node that steps use."""

    work: TaskContext
    worker: Worker
    piece: Callable[[str, bytes, blobs.Buffers, str], str | File]  # Turns a pickle into the piece of the given name.
    pickle_result: Callable[[Any, object, bool], tuple[bytes, blobs.Buffers]]
    pickle_error: Callable[[BaseException, bool], bytes]
    blames_machine: Callable[[BaseException], bool]

    def outcomes_piece(self, outcomes: list[Outcome]) -> str | File:
        return self.piece(blobs.VALUE, *blobs.dumps_simple(outcomes), "value")

    def set_up(self, step: Step) -> None:
        """Load the caller's code. Only the first step in a process may restart that process."""
        for context, table in step.get("setups", ()):
            self.worker.extend(context, table)

    def begin_files(self, *, is_new: bool) -> None:
        """Prepare the directory for a new object or generator, which must not find the files of an earlier one."""
        if not is_new and (directory := self.worker.directory) is not None and directory.copy is not None:
            directory.copy.forget_steps()
            directory.show(self.worker.request)

    def written(self) -> dict[str, Any]:
        """Return the pieces with what the step has changed in a copy of the script's directory."""
        return {} if self.worker.directory is None else self.worker.directory.keep()


def copied(kind: str, pickled: bytes, buffers: blobs.Buffers) -> Outcome:
    """Return an outcome that stays the same when the user's code later changes the arrays in it."""
    return kind, pickled, [(bytes(buffer), buffer.readonly) for buffer in buffers]


def buffers_of(outcome: Outcome) -> list[bytes | bytearray]:
    """Return private copies of the buffers of an outcome from `copied`."""
    return [data if is_read_only else bytearray(data) for data, is_read_only in outcome[2]]


def leave_if_forked(process: int, exit_code: int) -> None:
    """End this process if it is a child that the user's code has forked. Only the node itself may reply."""
    if os.getpid() != process:
        os._exit(exit_code)
