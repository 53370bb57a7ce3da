"""Builds the *context* of calls: the modules, files and settings that a worker process inherits from the caller.

`worker.caller_code.context` defines its format.
"""

from __future__ import annotations

import base64
import hashlib
import logging
import os
import pickle
import secrets
import sys
import threading
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from tasksprint import limits
from tasksprint.executor.caller_code import archives
from tasksprint.executor.caller_code.module_snapshots import ModuleSnapshots
from tasksprint.executor.caller_code.script_globals import GlobalsTable
from tasksprint.executor.caller_code.script_imports import ScriptImports
from tasksprint.executor.caller_code.user_modules import UserModules
from tasksprint.executor.pickling import pickles
from tasksprint.executor.pickling.pickles import Pickled, Shared, plain
from tasksprint.sdk.task_options import whole_number
from tasksprint.worker import coverage_measurement, settings, working_directory
from tasksprint.worker.caller_code.context import Blob, Context, Setup, describe_filters
from tasksprint.worker.caller_code.imported_modules import install, understood
from tasksprint.worker.caller_code.user_code import Archive

# If the pickled context (the modules, files and settings for the workers) is at most this large, it is embedded in
# every call instead of being uploaded once.
INLINE_BYTES = limits.KIB
# A ZIP archive of user files that is at most this large is embedded in the pickled context, instead of being uploaded
# separately.
INLINE_ARCHIVE_BYTES = 64 * limits.KIB
LOGGED_PART_BYTES = 512 * limits.KIB  # The largest chunk of data that is sent through the replicated log.
# An archive of at most this size is sent through the replicated log. The calls of a named Executor can then recover the
# archive even when the script is no longer connected.
LOGGED_BYTES = 4 * limits.MIB
STANDALONE_PACKAGE_BYTES = 4 * limits.MIB  # The size limit for a package that is embedded in a MapReduce job's file.


class ContextOwner(pickles.Owner, Protocol):
    """What `Contexts` needs in order to send a context to the cluster."""

    is_temporary: bool  # Whether the cluster and its files are removed when the Executor shuts down.

    def log(self, pickled: Pickled) -> Shared: ...

    def write(self, pickled: Pickled) -> str: ...


class Preparation:
    """The validated arguments of `Executor` that configure its worker processes."""

    def __init__(
        self,
        environment: Mapping[str, str] | None,
        requirements: Sequence[str],
        files: Sequence[str | os.PathLike[str]],
        max_tasks_per_child: int | None,
    ) -> None:
        self.calls_per_process = (
            0 if max_tasks_per_child is None else whole_number("max_tasks_per_child", max_tasks_per_child)
        )
        if max_tasks_per_child is not None and max_tasks_per_child < 1:
            raise ValueError("max_tasks_per_child must be >= 1")
        if isinstance(requirements, str):
            raise TypeError(f"requirements must be a list of packages: requirements=[{requirements!r}]")
        self.environment = dict(environment or {})
        if not all(isinstance(text, str) for pair in self.environment.items() for text in pair):
            raise TypeError(f"environment={environment!r}: names and values must be strings")
        for name, value in self.environment.items():
            if not name or "=" in name or "\0" in name + value:
                raise ValueError(f"environment: {name!r} is not a valid name, or its value has a null byte")
        self.requirements = list(map(os.fspath, requirements))
        self.files = archives.checked_paths(files)
        self.is_on_own_cluster = False  # If so, remote workers get the script's working directory and logging levels.
        self.seeds_torch = False  # Whether the workers seed torch's generator for each call.
        self.reports_draws = False  # Whether the workers report the calls that draw random numbers.


@dataclass(slots=True)
class SentContext:
    """A reference to a context (modules, files and settings) that was sent to the cluster.

    `given` holds the uploaded data that the context depends on.
    """

    blob: Blob
    given: dict[int, Any] = field(default_factory=dict)


@dataclass(slots=True)
class _ForCurrentNodes:
    """Unpickles as the context. A node of release 0.3 lacks the first module in it, and so passes the call on."""

    context: Context

    def __reduce__(self) -> Any:
        return understood, (self.context,)


class Contexts:
    """Provides the context (modules, files and settings) for each call.

    A new context is sent to the cluster when the required modules or their code change.
    """

    def __init__(self, owner: ContextOwner, preparation: Preparation) -> None:
        # Whether workers inherit the script's warning filters and process settings, as the workers of a forked
        # `multiprocessing` pool would. This is False for joblib and Dask.
        self.inherits_process_state = True
        self._owner, self._preparation = owner, preparation
        self.lock = threading.RLock()
        self.snapshots = ModuleSnapshots(owner)
        self._first_environment = dict(os.environ)  # The environment that a local cluster was started with.
        self._modules = UserModules()
        self._imports = ScriptImports(self._modules, self.snapshots)
        self._initializer: tuple[Pickled, GlobalsTable] | None = None
        self._setup: Setup | None = None
        self._path: list[str] = []
        self._authkey = b""
        # For each package name, the package's paths and module versions at the time of archiving, and the archive.
        self._archives: dict[str, tuple[Any, Archive]] = {}
        # For each archive's digest, the numbers of the uploads that hold the archive's chunks.
        self._uploaded: dict[str, tuple[bytes | int, ...]] = {}
        self._parts: dict[int, Shared] = {}
        # Every context that was sent. Their uploaded data must stay alive, because the cluster may have to rerun a
        # finished call.
        self._all: list[SentContext] = []
        self._is_outdated = True
        self._files: list[Archive] = []
        if preparation.files and not owner.is_local:
            self._files = [self._archive(archives.of_files(preparation.files), {})]

    def serve_library(self) -> None:
        """Prepare the workers for joblib or Dask, whose tasks inherit no process state and have their own seeds."""
        self.inherits_process_state = self._preparation.reports_draws = False

    def initialize_with(self, initializer: Pickled, table: GlobalsTable) -> None:
        self._initializer = (initializer, table)

    def current(self, modules: set[str]) -> SentContext:
        """Return the context (modules, files and settings) for a call that needs these modules."""
        with self.lock:
            if self._setup is None:
                modules = modules.union(*(each.modules for each in self._of_initializer()))
                self._setup = self._first_setup()
                self._imports.sends_settings = self.inherits_process_state
            self._is_outdated |= self._imports.update(modules)
            if self._owner.is_local and (sys.path != self._path or _authkey() != self._authkey):
                self._path, self._authkey, self._is_outdated = list(sys.path), _authkey(), True
            if self._is_outdated:
                self._all.append(self._send(self._setup))
                self._is_outdated = False
            return self._all[-1]

    def _of_initializer(self) -> list[Pickled]:
        initializer, table = self._initializer or (None, GlobalsTable())
        return [each for each in (initializer, table.pickled) if each is not None]

    def _first_setup(self) -> Setup:
        """Capture the script's state when it submits its first call, as a process pool would when it starts its
        workers.
        """
        main = vars(sys.modules["__main__"])
        attributes = {name: main[name] for name in ("__file__", "__package__") if isinstance(main.get(name), str)}
        calls = settings.changed() if self.inherits_process_state else []
        if self._preparation.seeds_torch:
            calls.append(("tasksprint.worker.actors.torch_seeding", "seed_each_call", (), {}))
        if self._preparation.is_on_own_cluster and not self._files:
            calls.append((working_directory.__name__, "enter_shared", (os.getcwd(), os.stat(".").st_ino), {}))
        setup = Setup(
            caller=secrets.token_hex(8),
            environment=self._preparation.environment,
            requirements=self._preparation.requirements,
            initializer=self._initializer and (self._initializer[0].blob, self._initializer[1].blob),
            main={**attributes, "__spec__": getattr(main.get("__spec__"), "name", None)},
            argv=list(sys.argv),
            calls_per_process=self._preparation.calls_per_process,
            warning_filters=describe_filters() if self.inherits_process_state else None,
            process_settings=calls,
        )
        if self._owner.is_local or self._preparation.is_on_own_cluster:
            loggers, disabled = _loggers(), logging.root.manager.disable
            custom = [name for name in loggers if type(logging.getLogger(name)).__module__ != "logging"]
            setup = setup._replace(loggers=loggers, custom_loggers=custom, logging_disabled=disabled)
        if not self._owner.is_local:
            return setup
        first, now = self._first_environment, dict(os.environ)
        changes = {name: now.get(name) for name in first.keys() | now.keys() if first.get(name) != now.get(name)}
        measured = coverage_measurement.settings()
        measuring = [(coverage_measurement.__name__, "start", (measured,), dict[str, Any]())] if measured else []
        return setup._replace(
            process_settings=[*setup.process_settings, *measuring],
            environment={**changes, **setup.environment},
            folder=os.getcwd(),
        )

    def _send(self, setup: Setup) -> SentContext:
        packages = [] if self._owner.is_local else [self._package(name) for name in sorted(self._modules.packages)]
        path = [os.path.abspath(entry) for entry in self._path if isinstance(entry, str)]
        packages += _metadata(self._modules.packages if packages else {})
        snapshot, uploads = self.snapshots.snapshot()
        chunks = () if not snapshot else (snapshot,) if self._owner.is_temporary else self._archive(snapshot, {}).parts
        imports = self._imports.described(chunks, reports_draws=self._preparation.reports_draws)
        context = Context(setup, path, self._modules.pinned, [*packages, *self._files], self._authkey, imports)
        parts = [*chunks, *(part for archive in context.archives for part in archive.parts)]
        given: dict[int, Any] = {number: self._parts[number] for number in parts if isinstance(number, int)} | uploads
        for each in self._of_initializer():
            given |= each.given
        made = plain(_ForCurrentNodes(context))
        if self._owner.is_temporary:
            return SentContext(self._owner.write(made), given)
        if len(made.data) <= INLINE_BYTES:
            return SentContext(made.blob, given)
        shared = self._owner.log(made) if len(made.data) <= LOGGED_PART_BYTES else self._owner.give(made)
        return SentContext(shared.number, {**given, shared.number: shared})

    def _package(self, name: str) -> Archive:
        """Return the archive of a package, rebuilding it if one of its modules has changed."""
        paths = self._modules.packages[name]
        versions = {it.version for each, it in self._modules.pinned.items() if each.partition(".")[0] == name} - {""}
        if name not in self._archives or self._archives[name][0] != (paths, versions):
            self._archives[name] = (paths, versions), self._archive(archives.of_package(name, paths), _origins(paths))
        return self._archives[name][1]

    def _archive(self, data: bytes, origins: dict[str, str]) -> Archive:
        """Describe an archive for the context, and upload it unless it is small enough to embed."""
        digest = _digest(data)
        if digest not in self._uploaded:
            if len(data) <= INLINE_ARCHIVE_BYTES:
                return Archive(digest, origins, (data,))
            if len(data) <= LOGGED_BYTES:
                starts = range(0, len(data), LOGGED_PART_BYTES)
                parts = [self._owner.log(plain(data[start : start + LOGGED_PART_BYTES])) for start in starts]
            else:
                parts = [self._owner.give(plain(data))]
            self._parts |= {part.number: part for part in parts}
            self._uploaded[digest] = tuple(part.number for part in parts)
        return Archive(digest, origins, self._uploaded[digest])

    def identity(self, digest: Callable[[Pickled, GlobalsTable], str]) -> str:
        """Return the part of a cache key that covers the initializer, environment, requirements and files.

        Return "" if the Executor has none of these.
        """
        preparation = self._preparation
        parts = [digest(*self._initializer)] if self._initializer else []
        if preparation.environment or preparation.requirements:
            parts.append(repr((sorted(preparation.environment.items()), sorted(preparation.requirements))))
        parts += [archive.digest for archive in self._files]
        return " ".join(parts)


def standalone_source(modules: set[str]) -> str:
    """Return Python source that makes the given user modules importable in the programs of another job."""
    user_modules = UserModules()
    imports = ScriptImports(user_modules, snapshots := ModuleSnapshots(None))
    imports.update(modules)
    packed = {
        name: archives.of_package(name, paths, STANDALONE_PACKAGE_BYTES)
        for name, paths in user_modules.packages.items()
    }
    packages = [Archive(_digest(data), _origins(user_modules.packages[name]), (data,)) for name, data in packed.items()]
    packages += _metadata(user_modules.packages)
    described = imports.described([data] if (data := snapshots.snapshot()[0]) else [], reports_draws=False)
    text = base64.b64encode(zlib.compress(pickle.dumps((user_modules.pinned, packages, described)), 1))
    return (
        "import base64, pickle, zlib\n"
        f"import {install.__module__} as imported_modules\n"  # This is the module's stored name.
        f"imported_modules.install(*pickle.loads(zlib.decompress(base64.b64decode({text!r}))))\n"
    )


def _metadata(packages: Mapping[str, Sequence[str]]) -> list[Archive]:
    """Return the archives with the metadata of those packages that are installed in editable mode."""
    found = archives.of_metadata(tuple(path for paths in packages.values() for path in paths)) if packages else {}
    # No machine has this origin, so a worker never adds the script's `site-packages` to its path.
    return [Archive(_digest(data), {f"{os.devnull}/{name}": name}, (data,)) for name, data in found.items()]


def _digest(archive: bytes) -> str:
    return hashlib.sha256(archive).hexdigest()[:32]


def _origins(paths: Sequence[str]) -> dict[str, str]:
    return {path: os.path.basename(path) for path in paths}


def _authkey() -> bytes:
    """Return the authentication key for `multiprocessing` managers, or b"" if the script does not use them."""
    if "multiprocessing.managers" not in sys.modules:
        return b""
    return bytes(sys.modules["multiprocessing"].current_process().authkey)


def _loggers() -> dict[str, tuple[int, bool, bool]]:
    """Return (level, propagates, has handlers) for each logger that the script has configured."""
    named = [each for each in list(logging.root.manager.loggerDict.values()) if isinstance(each, logging.Logger)]
    found = {}
    for logger in (logging.root, *named):
        has_handlers = any(not isinstance(handler, logging.NullHandler) for handler in logger.handlers)
        if (
            has_handlers
            or not logger.propagate
            or logger.level != (logging.NOTSET if logger.parent else logging.WARNING)
        ):
            found[logger.name] = (logger.level, logger.propagate, has_handlers)
    return found
