"""Builds the tasks that are the steps of actors and streams. `worker.actors.steps` defines their format."""

import copy
import secrets
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from weakref import WeakKeyDictionary

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tasksprint import limits
from tasksprint.executor.actors.held_outcome import HeldOutcome
from tasksprint.executor.files.task_files import TaskFiles
from tasksprint.executor.futures import CallRequest
from tasksprint.executor.options import DEFAULTS, Options, prints_to_log
from tasksprint.executor.pickling.pickles import Shared
from tasksprint.executor.runtime.task_builder import INPUT, MODULES, STEP_PREFIX
from tasksprint.pickling import blobs
from tasksprint.pickling.translation import PYTHON
from tasksprint.view.operations import DefineActor, StartTask
from tasksprint.view.vocabulary import label_arguments
from tasksprint.wire import option_encoding
from tasksprint.wire.direct_calls import STOP_PREFIX
from tasksprint.worker.actors.steps import Step
from tasksprint.worker.caller_code.context import Blob
from tasksprint.worker.file_requests import FILES, WROTE

CRASH_RETRIES = 3  # How often a step is retried at least, if its process dies.
INLINE_CHARS = 200  # A longer part of an actor's code is stored in a task of its own, and not repeated in steps.
KEYS = ["value", "check", "took_s", "saved", "unsaved", "stale", "broken", "diverged", "unfinished", "woken", "direct"]
# The options that apply to actors and streams. The others are refused.
OPTIONS = ("cores", "memory", "gpus", "labels", "retries", "timeout_s", "side_effects", "prints", "saves")


def check_options(options: Options, what: str) -> None:
    """Raise ValueError if an option is set that has no meaning for actors or streams."""
    for name, default in DEFAULTS.items():
        if name not in OPTIONS and options[name] != default:
            raise ValueError(f"the option {name} does not apply to {what}")


class Inputs(Struct):
    """The inputs of a step besides the previous step."""

    tasks: dict[int, int] = {}  # The task that has each input, by input number.
    inline: dict[str, str] = {}
    files: dict[str, Any] | None = None  # For the calls of an earlier script, the files that they have asked for.

    def add(self, given: Mapping[int, Any], task_for: Callable[[int], int] = int) -> None:
        """Add futures and uploaded data. An outcome that is not on the cluster is sent inline.

        `task_for` may replace a task by another one with the same result.
        """
        for number, each in given.items():
            if isinstance(each, HeldOutcome) and not each.task:
                self.inline[str(number)] = each.inline()
            else:
                self.tasks[number] = task_for(each.task)


class Setups:
    """The code that a new process needs before it can load an actor's saved state.

    That is the code of the constructor's call, and of each later call whose arguments brought other classes or modules.
    """

    def __init__(self) -> None:
        self.pairs: dict[object, tuple[Blob, Blob]] = {}  # The (context, table of globals) pairs, oldest first.
        self.inputs = Inputs()
        self._kept: dict[int, Any] = {}  # Keeps the uploaded data of the pairs alive.
        self.put: dict[int, Shared] = {}  # The constructor's data from `put`, to which saved states may refer.
        self.stored: list[int] = []  # The tasks that `store` has started.
        self.may_have_handles = False  # Whether a script has pickled the handle of any actor.
        self.code = 0  # A number that each restart changes. A process that has loaded other code must be replaced.
        # The seed of torch if the Executor has a seed of the user's, and otherwise. A replay needs the same one.
        self.torch_seeds = [0, secrets.randbits(52)]
        self.keeps_seeds = True  # An actor that release 0.4 has created must be replayed as it has run there.

    def add(self, request: CallRequest, task_for: Callable[[int], int] = int) -> bool:
        """Add the code of a call. Return whether it was new."""
        key = (request.context.blob, request.table.digest)
        if key in self.pairs:
            return False
        self.pairs[key] = request.context.blob, request.table.blob
        given = request.context.given | (request.table.pickled.given if request.table.pickled is not None else {})
        self._kept |= given
        self.inputs.add(given, task_for)
        return True

    def keep_put(self, request: CallRequest) -> None:
        """Keep the data from `put` among the arguments, for as long as the actor lives."""
        given = request.arguments.given
        self.put = {number: each for number, each in given.items() if isinstance(each, Shared) and not each.is_private}
        if request.arguments.shared is not None:
            del self.put[request.arguments.shared.number]
        self.inputs.add(self.put)

    def store(self, start: Callable[[str], int]) -> bool:
        """Replace the long texts by inputs, whose tasks `start` starts. Return whether there were any."""
        count = len(self.stored)

        def short(blob: Blob) -> Blob:
            if not isinstance(blob, str) or len(blob) <= INLINE_CHARS or not blob.startswith(blobs.VALUE):
                return blob
            self.stored.append(task := start(blob))
            self.inputs.tasks[INPUT - task] = task
            return INPUT - task

        self.pairs = {key: (short(context), short(table)) for key, (context, table) in self.pairs.items()}
        return len(self.stored) > count

    def successor(self, code: int, request: CallRequest | None, task_for: Callable[[int], int]) -> Setups:
        """Return the setups of a restart, with the code of the request if there is one."""
        setups = copy.copy(self) if request is None else Setups()
        setups.code, setups.torch_seeds = code, self.torch_seeds
        setups.may_have_handles, setups.keeps_seeds = self.may_have_handles, self.keeps_seeds
        if request is not None:
            setups.put = self.put
            setups.inputs.add(self.put)
            setups.add(request, task_for)
        return setups

    def to_json(self) -> dict[str, Any]:
        return {
            "pairs": list(self.pairs.values()),
            "tasks": list(self.inputs.tasks.items()),
            "inline": self.inputs.inline,
            "stored": self.stored,
            "code": self.code,
            "handles": self.may_have_handles,
            "torch_seeds": self.torch_seeds,
            "keeps_seeds": self.keeps_seeds,
        }

    @classmethod
    def from_json(cls, data: dict[str, Any]) -> Setups:
        setups = cls()
        setups.pairs = {place: (context, table) for place, (context, table) in enumerate(data["pairs"])}
        setups.inputs = Inputs(dict(data["tasks"]), data["inline"])
        setups.stored, setups.code = data.get("stored", []), data.get("code", 0)
        setups.may_have_handles, setups.keeps_seeds = data.get("handles", False), data.get("keeps_seeds", False)
        setups.torch_seeds = data.get("torch_seeds", setups.torch_seeds)
        return setups


class StepFiles:
    """What the script knows about the files of one actor."""

    def __init__(self) -> None:
        self.version: TaskFiles | None = None  # The version of the script's directory for the next steps,
        self.uploads = Inputs()  # and its uploads.
        self.has_written = False  # Whether a step has changed files.
        self.delivered = 0  # The last step whose change has been applied.
        self.unsent = 0  # How many new versions have no tasks yet.
        self._steps = WeakKeyDictionary[TaskFiles, int]()

    def last_step_in(self, version: TaskFiles | None) -> int:
        """Return the last step whose change the version is known to have, or 0."""
        return 0 if version is None else self._steps.get(version, 0)

    def note_latest(self, version: TaskFiles) -> None:
        """Take note of a version that has been made just now."""
        self._steps[version] = self.delivered

    def serves(self, version: TaskFiles | None, wanted: TaskFiles) -> bool:
        """Return whether a call can run with another's version. An actor that has changed files gets a later one."""
        return version is wanted or (version is not None and self.delivered > 0 and version.number > wanted.number)


class StepTasks:
    """Builds the steps of one actor or stream."""

    def __init__(self, kind: str, options: Options, *, is_durable: bool, gate: str) -> None:
        self.kind, self.options = kind, options
        self.setups = Setups()
        self.files = StepFiles()
        self._fields: dict[str, Any] = option_encoding.log_fields(options) | {
            "retries": max(options["retries"], CRASH_RETRIES)
        }
        self._flags = {
            name: True for name, is_set in [("durable", is_durable), ("prints", prints_to_log(options))] if is_set
        }
        self._gate = gate

    def share_cores(self) -> None:
        """Reserve no slot. The actor must not have been defined on the cluster yet."""
        self.options, self._fields["cores"] = {**self.options, "cores": 0}, 0

    def definition(self, actor: int, name: str, description: bytes, *, is_stream: bool) -> DefineActor:
        cores, labels, memory = (self._fields[each] for each in ("cores", "labels", "memory"))
        return DefineActor(actor, name, self.kind[: limits.NAME_CHARS], cores, labels, memory, is_stream, description)

    def data(self, task: int, actor: int, blob: str) -> StartTask:
        """Return a step that only returns `blob`. It runs in the actor's node, so it needs no other process."""
        arguments = msgspec.json.encode({"data": blob})
        fields: dict[str, Any] = self._fields | {"timeout_ms": 0}
        return StartTask(task, MODULES, arguments, actor=actor, **fields)

    def stop(self, task: int, actor: int, call: int) -> StartTask:
        """Return a step that does nothing. When the actor's client gets it, it ends that direct call."""
        return replace(self.data(task, actor, blobs.text(blobs.VALUE, b"")), name=f"{STOP_PREFIX}{call}")

    def task(
        self,
        numbers: tuple[int, int],
        method: str,
        step: Step,
        inputs: Inputs,
        chain: Sequence[tuple[int, str]],
        *,
        with_setups: bool,
        label: str = "",
    ) -> StartTask:
        """Return a step.

        Parameters:
            numbers: The numbers of the task and of its actor.
            method: The name of the step's first method, or "".
            step: The operation and its calls.
            inputs: The futures and data that the calls need.
            chain: The pieces of the previous step.
            with_setups: Whether to add the actor's code, because the step may have to run in a new process.
            label: How the dashboard refers to the step's calls.
        """
        arguments: dict[str, Any] = {"step": step, **self._flags, **label_arguments(label)}
        earlier_files = inputs.files
        if with_setups:
            setups = self.setups
            step["setups"], step["torch_seeds"] = list(setups.pairs.values()), setups.torch_seeds
            step["keeps_seeds"] = setups.keeps_seeds
            if setups.put:
                step["kept"] = list(setups.put)
            if setups.code:
                step["code"] = setups.code
            inputs = Inputs(setups.inputs.tasks | inputs.tasks, setups.inputs.inline | inputs.inline)
            arguments |= {"python": PYTHON, "gate": self._gate}
        keys = KEYS
        if earlier_files is not None:
            arguments["files"], keys = earlier_files, [*KEYS, WROTE, FILES]
        elif (version := self.files.version) is not None and (with_setups or "calls" in step):
            arguments["files"] = {**version.request, "delivered": self.files.last_step_in(version)}
            inputs, keys = Inputs(inputs.tasks | self.files.uploads.tasks, inputs.inline), [*KEYS, WROTE, FILES]
        if inputs.inline:
            step["inline"] = inputs.inline
        if inputs.tasks:
            arguments["given_by"] = list(inputs.tasks)
        name = f"{STEP_PREFIX}{self.kind}{'.' * bool(method)}{method}"[: limits.NAME_CHARS]
        prerequisites = [*chain, *((task, "value") for task in inputs.tasks.values())]
        task, actor = numbers
        # The time limit is for calls. Saving the object may take longer.
        fields = self._fields if "calls" in step else self._fields | {"timeout_ms": 0}
        return StartTask(task, name, msgspec.json.encode(arguments), prerequisites, keys, actor=actor, **fields)
