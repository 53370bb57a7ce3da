"""Builds the *context* of calls: the modules and settings that a worker process inherits from the caller.

`worker.caller_code.context` defines its format.
"""

import hashlib
import logging
import operator
import os
import secrets
import sys
import threading
import warnings
from collections.abc import Callable, Mapping
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from tasksprint import limits
from tasksprint.executor.caller_code import archives, main_module
from tasksprint.executor.caller_code.requirements import Requirements
from tasksprint.executor.caller_code.sender import GlobalsTable, StateSender
from tasksprint.executor.caller_code.sent_variables import Destination, SentVariables
from tasksprint.executor.caller_code.user_modules import UserModules
from tasksprint.executor.pickling import pickles
from tasksprint.executor.pickling.pickles import Pickled, Shared, plain
from tasksprint.executor.seeds import ScriptSeeds
from tasksprint.pickling import bytecode, secret_variables
from tasksprint.pickling.by_value import Call
from tasksprint.pickling.call_inputs import result as uploaded
from tasksprint.sdk.task_options import whole_number
from tasksprint.worker import coverage_measurement, settings
from tasksprint.worker.caller_code.context import Blob, Context, Setup, describe_filters
from tasksprint.worker.caller_code.loggers import DISABLED
from tasksprint.worker.caller_code.receiver import MIRROR, has_mirror
from tasksprint.worker.time_zone import Zone, describe
from tasksprint.worker.variables import IN_JOB

if TYPE_CHECKING:
    from tasksprint.executor.caller_code import spawn

# If the pickled context (the modules and settings for the workers) is at most this large, it is embedded in
# every call instead of being uploaded once.
INLINE_BYTES = limits.KIB
# A ZIP archive of user files that is at most this large is embedded in the pickled context, instead of being uploaded
# separately.
INLINE_ARCHIVE_BYTES = 64 * limits.KIB
LOGGED_PART_BYTES = 512 * limits.KIB  # The largest chunk of data that is sent through the replicated log.
# An archive of at most this size is sent through the replicated log. The calls of a named Executor can then recover the
# archive even when the script is no longer connected.
LOGGED_BYTES = 4 * limits.MIB
JOB_SOURCE = """
from tasksprint.worker.time_zone import apply_in_job as _apply_time_zone
from tasksprint.worker.variables import apply_in_job as _apply_variables
_apply_variables()
_apply_time_zone({zone!r})
"""


class ContextOwner(pickles.Owner, Destination, Protocol):
    """What `Contexts` needs in order to send a context to the cluster."""

    is_named: bool

    def log(self, pickled: Pickled, *, is_secret: bool = False) -> Shared: ...

    def write(self, pickled: Pickled) -> str: ...


class Preparation:
    """The validated arguments of `Executor` that configure its worker processes."""

    def __init__(
        self,
        environment: Mapping[str, str] | None,
        requirements: Requirements,
        max_tasks_per_child: int | None,
        state: str = "mirror",
    ) -> None:
        if state not in ("mirror", "spawn"):
            raise ValueError(f'state must be "mirror" or "spawn", not {state!r}')
        self.script: spawn.Script | None = None  # None selects the mirror.
        if state == "spawn" or not has_mirror():
            from tasksprint.executor.caller_code import spawn

            self.script = spawn.read_script()
        if self.script is None and sys.version_info[:2] > bytecode.NEWEST_PYTHON:
            raise RuntimeError(
                f"this release of TaskSprint may misread the code of Python 3.{sys.version_info.minor}, so that calls "
                'would lack a part of the script\'s state: upgrade TaskSprint, or pass state="spawn"'
            )
        self.calls_per_process = 0
        if max_tasks_per_child is not None:
            self.calls_per_process = whole_number("max_tasks_per_child", max_tasks_per_child)
            if max_tasks_per_child < 1:
                raise ValueError("max_tasks_per_child must be >= 1")
        self.environment = dict(environment or {})
        if not all(isinstance(text, str) for pair in self.environment.items() for text in pair):
            raise TypeError(f"environment={environment!r}: names and values must be strings")
        for name, value in self.environment.items():
            if not name or "=" in name or "\0" in name + value:
                raise ValueError(f"environment: {name!r} is not a valid name, or its value has a null byte")
        self.requirements = requirements
        self.seeds: ScriptSeeds | None = None  # None if the Executor has a `seed`.
        self.numbers_before = 0  # See `Setup`.

    def time_zone(self) -> Zone:
        """Return the zone that a local worker would have."""
        return describe(self.environment.get("TZ", os.environ.get("TZ")))

    def job_source(self) -> str:
        """Return the source that gives the programs of a MapReduce job their packages, variables and time zone."""
        return self.requirements.job_source() + JOB_SOURCE.format(zone=self.time_zone())

    def job_environment(self, cluster: Destination) -> dict[str, str]:
        """Return the variables of a MapReduce job on a cluster that is not local."""
        # Both of the job's commands have them, and need some room of their own.
        room = limits.COMMAND_BYTES * 3 // 8 - sum(len(each) for pair in self.environment.items() for each in pair)
        return {IN_JOB: SentVariables(self.environment, {}, cluster).for_job(room), **self.environment}

    @property
    def identity(self) -> str:
        """The part of a cache key that covers the environment and the requirements, or "" if there are none."""
        parts = sorted(self.environment.items()), sorted(self.requirements.identity)
        return repr(parts) if any(parts) else ""


class SentContext(NamedTuple):
    """A reference to a context that was sent to the cluster."""

    blob: Blob
    given: dict[int, Any]  # The uploaded data that the context depends on.
    initializer: Pickled | None = None  # With its arguments.
    variables: Callable[[], dict[bytes, bytes]] = dict  # It describes them to the result cache.


class Contexts:
    """Provides the context of each call, and sends a new one when the required modules or their code change."""

    def __init__(self, owner: ContextOwner, preparation: Preparation) -> None:
        self._owner, self._preparation = owner, preparation
        if sys.flags.bytes_warning:  # Reading the user's code compares constants of any type.
            warnings.filterwarnings("ignore", category=BytesWarning, module=r"tasksprint\.")
        self.lock = threading.RLock()
        self._modules = UserModules()
        self.state = _sender(preparation.script, owner, self._modules, self.lock)
        self.initializer: tuple[Pickled, GlobalsTable] | None = None
        self._first_environment = dict(os.environ)  # The environment that a local cluster was started with.
        self.caller = secrets.token_hex(8)
        self._setup: Setup | None = None
        self._variables: Callable[[], dict[bytes, bytes]] = dict
        self._of_packages: dict[int, Shared] = {}  # The uploads that the requirements need.
        self._hidden: dict[int, Shared] = {}  # The data of `_secret` and `_hide`.
        self._local: tuple[list[str], bytes] = [], b""  # On a local cluster, `sys.path` and the key for managers.
        self._uploads: dict[bytes, list[Shared]] = {}  # The chunks of each archive or snapshot, by its checksum.
        # Every context that was sent. Their uploaded data must stay alive, because the cluster may have to rerun a
        # finished call.
        self._all: list[SentContext] = []
        self._is_outdated = True
        self.resets_globals = False  # See `Setup`.
        self.directory: Callable[[], tuple[tuple[Any, ...], bool]] = lambda: ((), False)  # The fields of `Context`.
        self.watch: Callable[[], tuple[Any, ...]] = tuple  # The field of `Setup`.

    def serve_library(self) -> None:
        """Prepare the workers for joblib or Dask, whose tasks inherit no process state."""
        self.state.sends_settings = False

    def current(self, modules: set[str]) -> SentContext:
        """Return the context for a call that needs these modules."""
        with self.lock:
            if self._setup is None:
                self._setup = self._first_setup()
                modules = modules.union(*(it.modules for it in self._of_initializer()))
            self._is_outdated |= self.state.update(modules)
            if self._owner.is_local and (sys.path, _authkey()) != self._local:
                self._local, self._is_outdated = (list(sys.path), _authkey()), True
            if self._is_outdated:
                self._all.append(self._send(self._setup))
                self._is_outdated = False
            return self._all[-1]

    def _of_initializer(self) -> list[Pickled]:
        return list(filter(None, [self.initializer[0], self.initializer[1].pickled])) if self.initializer else []

    def _first_setup(self) -> Setup:
        """Capture the script's state at its first call, as a process pool would when it starts its workers."""
        preparation, inherits = self._preparation, self.state.sends_settings
        calls, is_local = [*settings.changed().values()] if inherits else [], self._owner.is_local
        seeds_torch: Any = "tasksprint.worker.actors.torch_seeding", "seed_each_call", (), {}
        calls.append(seeds_torch if preparation.seeds is None else preparation.seeds.setting())
        variables = SentVariables(preparation.environment, self._first_environment, self._owner)
        calls[:0], self._variables = variables.settings(self._secret, self._hide), cache(variables.describe)
        method = sys.modules["multiprocessing"].get_start_method(True) if "multiprocessing" in sys.modules else None
        if is_local and inherits and method not in (None, "fork"):  # Elsewhere, a child could not import the script.
            calls.append(("multiprocessing", "set_start_method", (method, True), {}))
        if inherits and getattr(warnings.showwarning, "__module__", "") == "logging":
            calls.append(("logging", "captureWarnings", (True,), {}))
        if is_local and (measured := coverage_measurement.settings()):
            calls.append((coverage_measurement.__name__, "start", (measured,), {}))
        return Setup(
            caller=self.caller,
            environment=self._secret(variables.from_start),
            requirements=(),
            initializer=self.initializer and (self.initializer[0].blob, self.initializer[1].blob),
            main=main_module.attributes(),
            argv=list(sys.argv),
            calls_per_process=preparation.calls_per_process,
            warning_filters=describe_filters() if inherits else None,
            process_settings=[*calls, *self._packages()],
            folder=os.getcwd() if is_local else "",
            reads_output=True,
            time_zone=None if is_local else preparation.time_zone(),
            resets_globals=self.resets_globals,
            watch=self.watch(),
            programs=b"" if is_local else _programs(),
            of_shell=variables.of_shell,
            numbers_before=preparation.numbers_before,
            **(_loggers() if self.state.sends_loggers else {}),
        )

    def _secret(self, values: Mapping[str, str | None]) -> Any:
        """Send the values of variables apart from the context, and return what is unpickled as them."""
        owner = self._owner
        if owner.is_temporary or not any(values.values()):
            return values
        pickled = plain(secret_variables.salted(values))
        # The calls of a named Executor must survive the loss of an upload while the script is not there.
        is_logged = owner.is_named and len(pickled.data) <= LOGGED_PART_BYTES
        shared = owner.log(pickled, is_secret=True) if is_logged else owner.give(pickled)
        shared.is_secret, self._hidden[shared.number] = True, shared
        return Call(secret_variables.load, shared.number, list(values))

    def _hide(self, value: Any) -> int:
        """Upload a value that may be secret, and return the number of the upload, whose first item it is."""
        upload = self._owner.give(plain(secret_variables.salted(value)))
        self._hidden[upload.number] = upload
        return upload.number

    def _packages(self) -> list[Any]:
        """Return what is unpickled as the settings that hold the plan for packages."""
        requirements, owner = self._preparation.requirements, self._owner
        if owner.is_local and not requirements.has_entries:  # The workers have the script's path.
            return []
        plan = requirements.plan(self._store)
        parts = {part for each in (*plan.files, *plan.copies.values()) for part in each.parts}
        self._of_packages = {it.number: it for each in self._uploads.values() for it in each if it.number in parts}
        if not plan.has_password:
            return [plan.as_setting()]
        return [Call(operator.getitem, Call(uploaded, self._hide(plan.as_setting())), 0)]

    def _send(self, setup: Setup) -> SentContext:
        owner, modules, (path, authkey) = self._owner, self._modules, self._local
        packed = [] if owner.is_local else modules.packed(self._store)
        store = archives.embed if owner.is_temporary else self._store
        state, chunks, given = self.state.for_context(store, has_loggers=bool(setup.loggers))
        path = [os.path.abspath(entry) for entry in path if isinstance(entry, str)]
        made = plain(Context(setup, path, modules.pinned, packed, authkey, state, *self.directory()))
        parts = {*chunks, *(part for archive in packed for part in archive.parts)}
        given = given | {it.number: it for each in self._uploads.values() for it in each if it.number in parts}
        given |= {number: it for each in self._of_initializer() for number, it in each.given.items()}
        given |= self._hidden | self._of_packages
        rest = None if self.initializer is None else self.initializer[0], self._variables
        if owner.is_temporary or len(made.data) <= INLINE_BYTES:
            return SentContext(owner.write(made) if owner.is_temporary else made.blob, given, *rest)
        shared = owner.log(made) if len(made.data) <= LOGGED_PART_BYTES else owner.give(made)
        return SentContext(shared.number, {**given, shared.number: shared}, *rest)

    def _store(self, data: bytes) -> tuple[bytes | int, ...]:
        """Upload data unless it is small enough to embed, and return its parts."""
        if len(data) <= INLINE_ARCHIVE_BYTES:
            return archives.embed(data)
        if (key := hashlib.sha256(data).digest()) not in self._uploads:
            is_logged = len(data) <= LOGGED_BYTES
            size, send = (LOGGED_PART_BYTES, self._owner.log) if is_logged else (len(data), self._owner.give)
            self._uploads[key] = [send(plain(data[start : start + size])) for start in range(0, len(data), size)]
        return tuple(part.number for part in self._uploads[key])


def _sender(
    script: spawn.Script | None, owner: ContextOwner, modules: UserModules, lock: threading.RLock
) -> StateSender:
    if script is not None:
        from tasksprint.executor.caller_code import spawn

        return spawn.SpawnSender(script, modules)
    sender: StateSender = import_module(f"{MIRROR}.sender").create(owner, modules, lock)
    return sender


def _programs() -> bytes:
    from tasksprint.trees import misses, stays_behind

    return misses.checksums_of(stays_behind.programs_here())


def _authkey() -> bytes:
    """Return the authentication key for `multiprocessing` managers, or b"" if the script does not use them."""
    if "multiprocessing.managers" not in sys.modules:
        return b""
    return bytes(sys.modules["multiprocessing"].current_process().authkey)


def _loggers() -> dict[str, Any]:
    """Return the fields of `Setup` that describe the loggers which the script has configured."""
    named, found = settings.named_loggers(), {}
    for each in (logging.root, *named):
        has_handlers = any(not isinstance(it, logging.NullHandler) for it in each.handlers)
        state = each.level + DISABLED * bool(each.disabled), each.propagate, has_handlers
        if state != (logging.NOTSET if each.parent else logging.WARNING, True, False):
            found[each.name] = state
    custom = [each.name for each in named if each.name in found and type(each).__module__ != "logging"]
    return {"loggers": found, "custom_loggers": custom, "logging_disabled": logging.root.manager.disable}
