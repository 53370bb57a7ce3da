"""The state of a worker process, which is updated to match the calling script's state before each call."""

import math
import os
import pickle
import sys
import traceback
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from time import monotonic
from types import TracebackType
from typing import TYPE_CHECKING, Any

from tasksprint.basics import refusals
from tasksprint.basics.exception_attributes import attributes_of
from tasksprint.observer import muting
from tasksprint.pickling import blobs, call_inputs, exceptions, notices, shared_memory
from tasksprint.sdk import inheritance
from tasksprint.sdk.machine_faults import reason_to_wait
from tasksprint.trees.scope import Scope
from tasksprint.worker import leaks, left_programs, lifecycle, settings, time_zone, variables
from tasksprint.worker.asked_variables import asked
from tasksprint.worker.caller_code import context
from tasksprint.worker.caller_code.context import Blob, Context, Setup
from tasksprint.worker.caller_code.loggers import ScriptLoggers
from tasksprint.worker.caller_code.main import install_main
from tasksprint.worker.caller_code.receiver import Host, StateReceiver, receiver_for
from tasksprint.worker.caller_code.spawn import SpawnReceiver
from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.current_call import current
from tasksprint.worker.directory import ScriptDirectory
from tasksprint.worker.file_requests import Request
from tasksprint.worker.other_python import OtherPython, without_installation
from tasksprint.worker.output import Output
from tasksprint.worker.packages import plan
from tasksprint.worker.unshared_files import UnsharedFiles

if TYPE_CHECKING:
    from tasksprint.legacy.worker.files_0_6.call_files import CallFiles as StoredCallFiles
    from tasksprint.legacy.worker.files_0_6.working_directory import JobDirectory
    from tasksprint.sdk.task_context import TaskContext
    from tasksprint.worker.uses.recorder import Recorder

    CallFiles = ScriptDirectory | StoredCallFiles

_IGNORE_ALL = ("ignore", None, Warning, None, 0)
_UNOBSERVED = nullcontext()
# Programs that a call starts must not inherit these variables.
_NOT_INHERITED = (
    inheritance.ENVIRONMENT, inheritance.DESCRIPTORS, inheritance.REPLACED, inheritance.OPTIONS, inheritance.PRINTED,
)  # fmt: skip


class MissingModule(ModuleNotFoundError):
    """A call needs a module that this machine lacks."""


class InitializerFailed(Exception):
    """The Executor's initializer raised an exception (see `__cause__`), so this process cannot run calls."""


class Worker:
    """Applies the caller's environment, code and globals to this process.

    The process restarts if they conflict with what it has already loaded.
    """

    def __init__(self, work: TaskContext) -> None:
        self._work = work
        work.exit_ms, work.at_exit = lifecycle.EXIT_MS, self._finish
        self._folder = os.getcwd()
        # The environment with which the client started this process, and the environment variables that the caller has
        # set on top of it. Both are preserved when the process restarts itself.
        self._base_environment: dict[str, str] = work.carried[0] if work.carried else dict(os.environ)
        self._environment: Mapping[str, str | None] = work.carried[1] if work.carried else {}
        self.output = Output(work)
        self.local = self.output.local
        for name in _NOT_INHERITED:
            os.environ.pop(name, None)
        asked.watch()
        self._caller: str | None = None  # The id of the Executor whose calls this process runs, from the first call on.
        self._code = UserCode(self._folder)
        self.other_python = OtherPython(work, Path(self._code.folder, "sources"))
        self._loggers = ScriptLoggers()
        self._state: StateReceiver = SpawnReceiver()  # It does nothing, and the first context replaces it.
        self._context: Blob | None = None
        self._table: Blob = ""
        self._packages: Sequence[str] = []  # The directory of the installed requirements, if there are any.
        self._unshared = UnsharedFiles(self._code)
        self.directory: ScriptDirectory | None = None
        self.request: Request | None = None  # The running task's version of the directory.
        self.is_named = False
        self.recorder: Recorder | None = None  # With `resume=`.
        # Legacy: a call of release 0.6 or earlier has one of these instead of `directory`.
        self._job_directory: JobDirectory | None = None
        self.outputs: StoredCallFiles | None = None
        self._filters_warnings = False
        self._may_restart = True
        self._is_initializing = self._has_loaded = False  # The latter is for the running task.
        self._refused: object = None  # The latest call whose state would have differed from the script's.
        self._calls, self._calls_limit = 0, math.inf
        # The exception of the requirements, the script's import or the initializer. All later calls fail with it too.
        self._failure: Exception | None = None
        self._import_traceback: TracebackType | None = None

    @property
    def folder(self) -> str:
        """The directory that the job's workers on this machine share."""
        return self._code.folder

    @property
    def files(self) -> CallFiles | None:
        """What collects the files that calls write."""
        return self.directory or self.outputs

    @property
    def is_spent(self) -> bool:
        """Whether a further call of the same batch needs `prepare` again."""
        return self._calls_limit != math.inf or leaks.watch.has_run_batch or variables.is_tainted()

    def prepare(self, blob: Blob, table: Blob) -> None:
        """Apply the caller's settings and code (`blob`), and load the globals of its script (`table`).

        This may restart the process.
        """
        if table and self._state.reset():
            self._table = ""
        if blob == self._context and table == self._table and not self.other_python.applies:
            self._prepare(blob, table)
            return
        with self.other_python.loading(is_setup=True):
            self._prepare(blob, table)

    def _prepare(self, blob: Blob, table: Blob) -> None:
        self._calls, self._has_loaded = self._calls + 1, False
        if (
            self._calls > self._calls_limit
            or leaks.watch.has_leaked()
            or (variables.is_tainted() and self._may_restart)
        ):
            self._finish()
            if left_programs.may_be_in_group():  # The client would kill them along with this process.
                self.start_over()
            self._work.retire()
        if self._failure is not None and self._may_restart and reason_to_wait(self._failure):
            self.start_over()  # The cause may have been removed, and another call may not have it.
        if blob == self._context and monotonic() > self._code.check_s:
            with self._work.using_disk("repair the script's modules and files"):
                was_damaged = self._code.repair(_archive_part)
            was_damaged = was_damaged or (self.outputs is not None and self.outputs.is_stale)
            if was_damaged and self._may_restart:  # This process may have loaded a damaged file.
                self._restart(self._environment)
        if blob == self._context and self.directory is not None and self._may_restart:
            self._show_files(self.directory)
        is_loaded = table == self._table or not (table or self._state.has_changes)
        if blob == self._context and is_loaded and self._failure is None:
            return
        if blob != self._context:
            loaded = self.load(blob, is_plain=True)
            new, outputs = (loaded, None) if isinstance(loaded, Context) else loaded
            try:
                self._apply(new, outputs, table)
            except Exception as error:
                if self._caller is not None and self._may_restart and reason_to_wait(error):
                    self._failure = error  # The process has a part of this context.
                raise
            self._context = blob
        self.raise_failure()
        self._load_table(table)
        # Reseed, so that a call's random numbers do not depend on whether setup code ran before it.
        self._reseed()

    def _show_files(self, directory: ScriptDirectory) -> None:
        if not directory.suits(self.request) or directory.show(self.request):
            self.start_over()
        directory.start_sentry()

    def extend(self, blob: Blob, table: Blob) -> None:
        """Like `prepare`, but for an actor, whose object would be lost in a restart.

        Only the first context may restart the process. Modules and globals that are already loaded stay as they are.
        """
        self._calls_limit = math.inf
        self.prepare(blob, table)
        self._may_restart = False
        self._state.freeze()

    def start_over(self) -> None:
        """Run the current task again in a new process."""
        self._restart(self._environment)

    def reserve(self, caller: str) -> bool:
        """Reserve the process for a caller that sends no context, and return whether this is its first call.

        The process restarts if it has run another caller's calls.
        """
        if self._caller not in (None, caller):
            self._restart({})
        is_first, self._caller = self._caller is None, caller
        return is_first

    def raise_failure(self) -> None:
        """Raise the exception of the requirements, the script's import or the initializer, if there was one."""
        if self._failure is not None:
            raise self._failure.with_traceback(self._import_traceback)

    def load(self, blob: Blob, *, is_plain: bool = False) -> Any:
        """Return the value of a pickle that the caller has sent. A plain one refers to none of the script's modules."""
        if type(blob) is str and blob[:1] == blobs.SIMPLE_VALUE:
            return blobs.read_text(blob)[1]
        if not self.other_python.applies:
            return self._load(blob, is_plain=is_plain)
        with self.other_python.loading():
            return self._load(blob, is_plain=is_plain)

    def _load(self, blob: Blob, *, is_plain: bool) -> Any:
        with self._loading(), nullcontext() if is_plain else self._state.loading():
            value = _read(blob)
        if not (is_plain or self._is_initializing):
            self._refuse_if_different(blob)
        return value

    def _refuse_if_different(self, blob: Blob) -> None:
        is_first, self._has_loaded = not self._has_loaded, True
        if error := self._state.refusal():
            call = self._context, self._table, blob
            if is_first and self._may_restart and self._refused not in (None, call):
                self.start_over()  # The difference may be in a module that only the earlier call has needed.
            self._refused = call
            raise error

    def offer_paths(self, called: object, positional: Any, named: Any, *, is_lasting: bool = False) -> None:
        """Let a call borrow the paths among its arguments. This may restart the process."""
        if self.directory is not None and not self.directory.offer(called, positional, named, is_lasting=is_lasting):
            self.start_over()

    def check_paths(self, called: object, positional: Any, named: Any) -> None:
        """Raise RuntimeError if a call has a path that does not lead to the script's file on this machine."""
        if self.directory is not None and (found := self.directory.unusable_in((called, positional, named))):
            raise vars(type(called)).get("error_for_path", _error_for_path)(*found)
        self._unshared.check_paths((called, positional, named))

    def on_raised(self, error: BaseException) -> None:
        """Prepare for collecting the files of a call that has raised."""
        traceback.clear_frames(error.__traceback__)  # This closes the files that the call has left open.

    def with_notices(self, value: Any) -> Any:
        """Look for effects of a call that the script must be warned of, and attach the warnings to the call's value."""
        if self._job_directory is not None:
            self._job_directory.warn_of_new_files()
        return notices.attach(value)

    def check_return(self) -> None:
        """Raise an error if the value that a call has returned, or its effect, is not what the script expects."""
        self.other_python.check_return()
        blobs.verify_mapped()
        variables.check_return()
        self._state.check_return()
        self._unshared.check_writes()
        self._unshared.check_paths()  # The call may have imported a module.

    def check_state(self) -> None:
        self.other_python.check_return()
        self._state.check_return()

    def advice_for(self, error: BaseException) -> str:
        """Return the text to add to a call's traceback. The exception itself must stay the same as in a pool."""
        variables.on_raised()
        cause = error.__cause__ if exceptions.FAILS_ONE_CALL in attributes_of(error) else error
        return self._state.advice(cause or error) + shared_memory.advice(error)

    def _reseed(self) -> None:
        self._work._seed(self._work.seed)

    def _load_table(self, table: Blob, later: Blob = "") -> None:
        """Load the globals in a table. Those in the table `later` are loaded only if a module's state needs them."""
        if table == self._table and not later:
            return
        self._table = ""
        definitions = self.load(table, is_plain=True) if table else {}
        offered = {**(self.load(later, is_plain=True) if later else {}), **definitions} if table or later else None
        with self._loading():
            self._state.load_table(definitions, offered)
        namespace = vars(self._state.main.module)
        values = {name: namespace.get(name) for name in definitions if not name.startswith("__")}
        self._unshared.on_table(list(values.values()), changes_modules=self._state.has_changes)
        if self.directory is not None:
            self.directory.check_globals(values)
        self._table = "" if later else table

    @contextmanager
    def _loading(self, failed: str = "the call's function or arguments cannot be unpickled") -> Iterator[None]:
        """Explain the errors in the block, and hide import warnings, which the caller has already seen."""
        filters = warnings.filters
        if self._filters_warnings:
            warnings.filters = [_IGNORE_ALL]
        try:
            with self._observed(), self._importing():
                yield
        except ModuleNotFoundError as error:
            # A library may raise this with its own text, as `importlib.metadata` does for a missing distribution.
            is_plain = type(error) is ModuleNotFoundError and error.name
            lacks = f"has no module {error.name!r}" if is_plain else f"lacks a package ({error})"
            missing = MissingModule(
                f"the node on {os.uname().nodename} {lacks}, which the call needs: "
                "install it for the script or there, or name its package in Executor(requirements=[...])",
                name=error.name,
            )
            raise refusals.marked(missing) from None
        except MemoryError, call_inputs.InputFailed, plan.NotInstalled:
            raise
        except (Exception, SystemExit) as error:  # Unpickling runs user code, which may raise anything.
            if refusals.is_marked(error):
                raise
            from concurrent.futures.process import BrokenProcessPool

            failure = BrokenProcessPool(f"{failed} on {os.uname().nodename}: {type(error).__name__}: {error}")
            # Mark the exception, so that the caller turns it into `CallFailed`, which belongs to the Executor.
            vars(failure)[exceptions.FAILS_ONE_CALL] = True
            raise failure from error
        finally:
            warnings.filters = filters

    def _observed(self) -> AbstractContextManager[None]:
        """Return the context in which the user's code prepares calls."""
        return _UNOBSERVED if self.recorder is None else self.recorder.running()

    def _importing(self) -> AbstractContextManager[None]:
        return _UNOBSERVED if self.directory is None else self.directory.loading()

    # --- Applying a new context ---

    def _apply(self, new: Context, outputs: Any, table: Blob) -> None:
        # The machine keeps the GPUs that the client has assigned, with their order, and what its operator has passed.
        kept = [*inheritance.GPU_VARIABLES] * (inheritance.ASSIGNED_GPUS in self._base_environment)
        kept += (name for name in new.setup.of_shell if inheritance.is_passed(name, self._base_environment))
        setup = new.setup._replace(environment={it: to for it, to in new.setup.environment.items() if it not in kept})
        is_first = self._caller is None
        if is_first:
            is_local, resets = self.local is not None, setup.resets_globals
            host = Host(self._code, self._loggers, setup.caller, is_local, self.start_over, self._reseed, resets)
            self._state, wanted = receiver_for(new.imports, host), setup.environment
            needs_restart = wanted != self._environment and any(os.getenv(name) != wanted[name] for name in wanted)
        else:
            is_reloaded = self._state.is_outdated(new.imports)
            needs_restart = setup.caller != self._caller or is_reloaded or self._code.is_outdated(new.modules)
        if needs_restart and self._may_restart:
            self._restart(setup.environment)
        if is_first and new.directory:
            setup = self._enter_directory(new, setup)
        elif self.directory is not None and self._may_restart:
            self._show_files(self.directory)
        if is_first and setup.watch:
            self._begin_recording(setup)
        with self._work.using_disk("unpack the script's modules"):
            tree, folders = self._code.unpack(new.archives, _archive_part)
            self._unshared.update(self.directory.scope.roots if self.directory else ())
        self._code.pin(new.modules)
        set_authkey(new.authkey)
        if is_first:
            enter(tree if any(not archive.origins for archive in new.archives) else setup.folder)
            packages = plan.among(setup.process_settings, setup.requirements)
            self._set_up(setup, packages)
            if self.directory is None and (outputs is not None or self.local is None):
                self._enter_as_0_6(outputs, tree)
        elif self.outputs is not None and outputs is not None:
            self.outputs.update(outputs)
        folders += self.directory.imports if self.directory is not None and not new.path else []
        wanted_path = [*filter(None, [tree]), *self._packages, *without_installation(new.path)]
        rest = [entry for entry in sys.path if entry not in wanted_path]
        sys.path[:] = [*wanted_path, *rest, *(folder for folder in dict.fromkeys(folders) if folder not in rest)]
        if self.directory is not None:
            self.directory.start_sentry()
        with self._observed(), self._importing():
            self._state.apply(new.imports, _archive_part)
        if is_first and self._failure is None:
            self._start_script()
        if is_first and setup.initializer is not None and self._failure is None:
            of_files = _UNOBSERVED if self.directory is None else self.directory.initializing()
            with self._state.initializing(), self._observed(), of_files:
                self.initialize(partial(self._call_initializer, *setup.initializer, table))

    def _enter_directory(self, new: Context, setup: Setup) -> Setup:
        """Return the setup with the script's paths as this process finds them."""
        self.is_named, request = new.is_named, self.request
        directory = ScriptDirectory(self._work, Scope(*new.directory), setup.caller, self._code.folder, request)
        self.directory, self._code.locate = directory, directory.local
        self._code.around_import = directory.importing
        directory.programs = setup.programs
        directory.show(request)
        directory.observe(setup.watch[1] if setup.watch else ())
        if not os.path.isabs(path := setup.main.get("__file__") or "") or directory.local(path) == path:
            return setup
        argv = [directory.local(each) if each == path else each for each in setup.argv]
        return setup._replace(main={**setup.main, "__file__": directory.local(path)}, argv=argv)

    def _begin_recording(self, setup: Setup) -> None:
        """Raises Unfit. The observer shares the process's mounts, so this comes after the copy has been entered."""
        from tasksprint.basics.home import home
        from tasksprint.worker.caller_code.requirements import user_folder
        from tasksprint.worker.uses.recorder import Recorder
        from tasksprint.worker.uses.watch import Watch

        if self.recorder is None:
            own = [os.path.dirname(os.path.dirname(self._work.job_folder)), str(home())]
            own.append(str(user_folder(self._base_environment)))
            copy = None if self.directory is None else self.directory.copy
            prefix, locate = ("", None) if copy is None else (copy.prefix, copy.local)
            self.recorder = current.recorder = Recorder(Watch(*setup.watch), own, prefix, locate)
            if copy is not None:
                self.recorder.count_lent(copy.is_lent)
            self.recorder.add_source(setup.main.get("__file__") or "")

    def _enter_as_0_6(self, outputs: Any, tree: str) -> None:
        """Legacy: prepare the working directory for calls of release 0.6 or earlier."""
        is_own = self.local is None and (folder := os.getcwd()) in (self._folder, tree)
        if outputs is not None:
            from tasksprint.legacy.worker.files_0_6.call_files import CallFiles

            inputs = None if not is_own else tree if folder == tree else ""
            self.outputs = CallFiles(self._work, self._code.folder, outputs, inputs)
        elif is_own:
            from tasksprint.legacy.worker.files_0_6.working_directory import JobDirectory

            self._job_directory = JobDirectory(folder)

    def _restart(self, wanted: Mapping[str, str | None]) -> None:
        # A new program would inherit the mounts, and the observer without a way to ask it.
        if muting.channel is not None or (self.directory is not None and self.directory.is_mounted):
            self._finish()
            self._work.retire()
        environment = _changed(self._base_environment, wanted)
        # Keep the original PYTHONPATH too, since TaskSprint itself may be imported from it.
        if "PYTHONPATH" in wanted and "PYTHONPATH" in self._base_environment:
            paths = [wanted["PYTHONPATH"], self._base_environment["PYTHONPATH"]]
            environment["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
        self._work.restart(environment, (self._base_environment, wanted))

    def _finish(self) -> None:
        if self._caller is not None:
            with nullcontext() if self.directory is None else self.directory.last_call():
                lifecycle.finish()
        self.output.flush()

    def _set_up(self, setup: Setup, packages: plan.PackagePlan) -> None:
        self._caller, self._environment = setup.caller, setup.environment
        notices.caller = setup.caller
        if setup.reads_output:
            self.output.relay()
        self._calls_limit = setup.calls_per_process or math.inf
        for name, value in setup.environment.items():
            if value is not None:
                os.environ[name] = value
        install_main(self._state.main, setup.main)
        sys.argv[:] = setup.argv
        lifecycle.become_child(setup.numbers_before + self._work.number)
        for_children = self.install(packages)
        asked.ignore_ended_children()
        settings.apply(setup.process_settings)
        for_children()  # The settings may have replaced PATH.
        if setup.time_zone is not None:
            with self._work.using_disk("store the script's time zone"):
                time_zone.apply(setup.time_zone, self._code.folder)
        if setup.warning_filters is not None:
            context.apply_filters(setup.warning_filters)
            self._filters_warnings = True
        self._loggers.apply(setup.loggers, setup.custom_loggers, setup.logging_disabled, self.output.handler_maker())

    def install(self, packages: plan.PackagePlan) -> Callable[[], None]:
        """Provide the packages, and return what passes them on to child processes. A failure fails all later calls."""
        if packages.installs or packages.contents:
            from tasksprint.worker.caller_code.requirements import provide, user_folder

            try:
                home = user_folder(self._base_environment)
                provided = provide(packages, home, Path(self._folder), _archive_part, current.task.job_folder)
            except plan.NotInstalled as error:
                self._failure = error
            else:
                self._packages = provided.path
                return provided.pass_on
        return lambda: None

    def _start_script(self) -> None:
        try:
            with self._loading("the import of the script has failed"), self._code.around_import():
                self._state.start()
        except Exception as error:  # The script's top level must not run a second time in this process.
            self._failure, self._import_traceback = error, (error.__context__ or error).__traceback__

    def _call_initializer(self, blob: Blob, table: Blob, of_call: Blob) -> None:
        self._load_table(table, of_call)
        initializer, arguments = self.load(blob)
        self.offer_paths(initializer, arguments, {}, is_lasting=True)
        try:
            self._state.initialize(initializer, arguments)
        finally:
            if self.directory is not None:
                self.directory.withdraw()

    def initialize(self, call: Callable[[], None]) -> None:
        """Run the initializer through `call`. If that fails, so do all later calls."""
        self._is_initializing = True
        try:
            call()
        except BaseException as error:
            self._failure = InitializerFailed()
            self._failure.__cause__ = error
        self._is_initializing = False


def _read(blob: Blob) -> Any:
    if isinstance(blob, int):
        return call_inputs.result(blob)
    if blob.startswith(blobs.LOCATION):
        return blobs.read_location(blob, own=True)
    if blob.startswith(blobs.PATH):
        return blobs.read_file(blob[1:], own=True)[1]
    return blobs.read_text(blob)[1]


def _error_for_path(path: str, reason: str) -> Exception:
    return refusals.refusal(reason)


def _archive_part(number: int) -> bytes:
    part: bytes = pickle.loads(call_inputs.raw(number)[0])
    return part


def _changed(environment: Mapping[str, str], changes: Mapping[str, str | None]) -> dict[str, str]:
    return {name: value for name, value in {**environment, **changes}.items() if value is not None}


def enter(folder: str) -> None:
    with suppress(OSError):  # The directory may have been deleted before a named Executor was resumed.
        os.chdir(folder)


def set_authkey(authkey: bytes) -> None:
    if authkey:
        from multiprocessing import current_process

        current_process().authkey = authkey
