"""Makes each module that a worker imports look as it does in the script, at the moment that it is imported.

Three things are done for a module: the script's imports that extend it are repeated, its objects are compared with the
script's (`module_state`), and its settings are applied (`settings`). A module that no call imports is
left alone.

The import need not see the globals and settings that the script's saw. Constants and the defaults of functions,
dataclasses, named tuples and attrs classes are corrected afterwards. Another value of an enum is an error. A default in
pydantic or msgspec, or `Field.default`, is not seen. A module runs at most once, even if its import fails.

If the script puts a setting such as the `decimal` context or the recursion limit back to its default after an import
has changed it, the worker's import undoes that. The same holds for any later value of an environment
variable, unless the cluster is local and the script spells out its name and its value.
"""

import os
import pickle
import sys
from abc import ABCMeta
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from importlib import import_module
from types import FunctionType, ModuleType
from typing import Any

from tasksprint.legacy.worker import mirror_0_6
from tasksprint.mirror import differences
from tasksprint.mirror.imports.description import FIRST, KEPT, PACKAGES, START, Imports
from tasksprint.mirror.imports.library_outlines import MissingConfiguration
from tasksprint.mirror.imports.protected_files import ProtectedFiles
from tasksprint.mirror.imports.subclass_lists import SubclassLists
from tasksprint.mirror.modules import object_graph
from tasksprint.mirror.modules.module_state import ModuleState
from tasksprint.mirror.modules.object_graph import Hints, Record, Records
from tasksprint.pickling import bytecode, unpickling
from tasksprint.pickling.layout import value_at
from tasksprint.pickling.module_locations import is_library, is_user_spec
from tasksprint.pickling.stored_code import is_foreign
from tasksprint.sdk.import_hook import ImportHook, being_imported, is_complete
from tasksprint.sdk.seeding import import_draws
from tasksprint.worker import settings
from tasksprint.worker.caller_code import user_code
from tasksprint.worker.caller_code.loggers import ScriptLoggers
from tasksprint.worker.caller_code.user_code import Archive, Module, UserCode
from tasksprint.worker.changed_settings import ChangedSettings


class ImportedModules:
    """Gives each module that this process imports the state that it has in the script."""

    def __init__(self, code: UserCode, loggers: ScriptLoggers, *, is_local: bool, has_calls: bool = True) -> None:
        self._code = code
        self._hook = ImportHook(self._importing, self._is_watched)
        self._protection = ImportHook(lambda _: self.files.protecting(), _may_be_users, is_user_spec)
        self._records = Records()
        self._state = ModuleState(self._records, code, is_local=is_local)
        self.files = ProtectedFiles(has_calls=has_calls)
        self.is_in_call = False  # Whether an import that reveals a difference must raise.
        self._is_importing_script = False
        self._failures: dict[str, BaseException] = {}  # The exception of each module's import.
        self.imports = Imports((), 0, (), {}, {}, {})
        self._subclasses = SubclassLists(lambda: self._user_imports > 0)
        self._configuration = MissingConfiguration()
        self.loggers = loggers
        self._first_packages: frozenset[str] | None = None  # The script's imported packages at its first call.
        self._of_initializer: set[str] = set()  # The keys of `settings.changed()` that it has caused.
        self._repeated: set[str] = set()
        self._just_imported = ""  # The module whose import has started the latest `catch_up`.
        self._settings: dict[str, dict[Any, Any]] = {}  # Those that have been applied.
        self._own_settings = ChangedSettings()
        self._user_imports = 0  # The number of user modules whose import is in progress.
        self._module_count = 0  # The size of `sys.modules` when all work was last done.

    def apply(self, imports: Imports, read: Callable[[int], bytes]) -> None:
        if imports.snapshot and imports.snapshot != self.imports.snapshot:
            stream = user_code.joined(imports.snapshot, read)
            snapshot = pickle.load(stream)
            hints: Any = ()
            with suppress(EOFError):
                hints = pickle.load(stream)
            if not imports.is_strict:
                hints, self._state.legacy = mirror_0_6.hints(hints, Hints._fields), mirror_0_6.KeptGlobals(self._code)
            if (code := next((it.code for it in self._code.modules.values() if it.code), b"")) and is_foreign(code):
                from tasksprint.legacy.bytecode_0_7.loading import default_protocol

                self._records.is_foreign, object_graph.protocol = True, default_protocol(code)
            known = set(self._records.roots)
            self._state.look_for(self._records.extend(snapshot, Hints(**hints)))
            if self._first_packages is not None:  # Until then, no code of the user's has run.
                self._state.in_use |= (self._records.roots.keys() - known - sys.stdlib_module_names) & {*sys.modules}
        if self._first_packages is None:
            self._own_settings.begin()
            self._first_packages = imports.late.get(PACKAGES, ([], frozenset()))[1]
        self.imports, self._module_count = imports, 0
        self._hook.install()
        self._protection.install()

    def _is_watched(self, name: str) -> bool:
        imports, roots, hints = self.imports, self._records.roots, self._records.hints
        is_listed = name in roots or name in imports.settings or any(name == it[0] for it in imports.missing)
        has_work = bool(imports.repeated or roots or hints.configured or hints.virtual_subclasses)
        return is_listed or ((has_work or self.loggers.is_protecting) and not self._is_inside_import())

    def _is_ready(self, name: str) -> bool:
        """Return whether a module's code has run. Its import counts as complete only after `_importing` ends."""
        return name in sys.modules and (name == self._just_imported or is_complete(name))

    def _is_inside_import(self, ignored: str = "") -> bool:
        """Return whether this thread is repeating an import that the script has made.

        A module that only a call imports must see the script's state, and no module of the script can need it.
        """
        # A comparison may need the modules of `legacy`, so it must not start while they are incomplete.
        return any(self._is_in_script(it) or it.startswith("tasksprint.legacy.") for it in being_imported() - {ignored})

    def _is_in_script(self, name: str) -> bool:
        """Return whether the script may have imported a module. Of a library, only the package is known."""
        packages, top = self.imports.late.get(PACKAGES, ([], None))[1], name.partition(".")[0]
        may_have_package = packages is None or top in packages or top in sys.stdlib_module_names
        return name in self._code.modules or (may_have_package and is_library(name))

    def _precedes_first_call(self, name: str) -> bool:
        """Return whether the script imported a module before its first call, and this is not a reload of it."""
        has_package = name.partition(".")[0] in (self._first_packages or ())
        return has_package and self._is_in_script(name) and not is_complete(name)

    def change(self, changes: Mapping[int, Record], *, is_frozen: bool) -> None:
        with self.working():
            self._state.change(changes, is_frozen=is_frozen)

    def import_configured(self, main: ModuleType) -> None:
        """Import the libraries that may lack a setup and that a function imports, so that this shows before it runs."""
        wanted = {name for name, *_ in self.imports.missing} | {str(it[0]) for it in self._records.hints.configured}
        if not (wanted := wanted - sys.modules.keys()):
            return
        functions = (each for each in list(vars(main).values()) if type(each) is FunctionType)
        tops = {name.partition(".")[0] for each in functions for name in bytecode.imports(each.__code__, "")}
        for name in sorted(it for it in wanted if it.partition(".")[0] in tops):
            with suppress(ImportError):
                import_module(name)

    def value(self, number: int) -> Any:
        """Return the object that a global of the script refers to."""
        if not self._user_imports:
            self._state.import_owner(number)
        with self.working():
            return self._state.value(number)

    def compare_builtins(self) -> None:
        """Set the script's built-ins before the first `catch_up`, because an import may need them."""
        if not self._module_count and "builtins" in self._records.roots:
            with self.working():
                self._state.compare("builtins")

    def catch_up(self, just_imported: str = "") -> None:
        """Do the work for all modules that have been imported since the last time."""
        self._register_subclasses()
        if len(sys.modules) == self._module_count or self._user_imports:
            return
        if self._is_inside_import(just_imported):  # This is called again when that import ends.
            return

        is_ready, self._just_imported = self._is_ready, just_imported
        with self.working():
            while len(sys.modules) != self._module_count:
                self._module_count = len(sys.modules)
                self._repeat_imports()
                waiting = filter(is_ready, self.imports.settings.keys() - self._settings.keys())
                failed = [name for name in waiting if self._apply_settings(name)]
                for name in filter(is_ready, list(self._records.roots)):
                    self._state.compare(name)
                for name in failed:  # A value may name something that has arrived just now, such as a template.
                    for text in self._apply_settings(name):
                        differences.note(text)
        self._subclasses.prepare(self._records.hints.subclasses, self._code.modules)
        self._configuration.compare(self._records.hints.configured, is_ready)
        for name, text, is_imported_too in self.imports.missing:
            if is_ready(name) and not (is_imported_too and self._state.has_script):
                differences.note(text, name)
        self._state.end_comparison()

    def _register_subclasses(self) -> None:
        """Register the classes that this worker has. Loading the others could run code that no call needs."""
        for routes in self._records.hints.virtual_subclasses:
            base, kind = map(value_at, routes)
            if issubclass(type(base), ABCMeta) and issubclass(type(kind), type):
                ABCMeta.register(base, kind)

    @contextmanager
    def initializing(self) -> Iterator[None]:
        """Run the initializer in the block. See `ModuleState.initializing`."""
        before = settings.changed()
        with self._state.initializing():
            yield
        self._of_initializer = settings.changed().keys() - before

    @contextmanager
    def importing_script(self) -> Iterator[None]:
        """Leave the modules alone while the script is imported in the block. They get its later changes afterwards."""
        self._is_importing_script = self._state.has_script = True
        try:
            with self.working(), self.files.protecting():
                yield
        finally:
            self._is_importing_script = False

    def defining_class(self, name: str, version: int) -> AbstractContextManager[None]:
        """Keep a module's metaclass or `__init_subclass__` from counting a class that the records already include."""
        # A later version is a redefinition, whose effects the records may lack.
        is_included = version == 1 and name in self._records.hints.early_classes and not self._user_imports
        return self._state.import_effects.not_doubled() if is_included else nullcontext()

    @contextmanager
    def working(self) -> Iterator[None]:
        """Keep the imports in the block from starting the same work again."""
        self._user_imports += 1
        try:
            yield
        finally:
            self._user_imports -= 1

    def _repeat_imports(self) -> None:
        for name, hosts in self.imports.repeated:
            is_due = name not in self._repeated and name not in sys.modules
            present = [host for host in hosts if host in sys.modules] if is_due else []
            if not present or not all(map(self._is_ready, present)):
                continue
            self._repeated.add(name)
            error = self._import(name, rewinds=True)
            if error and name not in self._code.modules:  # A library may need the script's changes to another.
                for host in filter(self._is_ready, [*self._records.roots]):
                    self._state.compare(host)
                error = self._import(name, rewinds=False)
            if error:
                differences.note(
                    f"the script imports {name}, which may extend {present[0]}, but on {os.uname().nodename} this "
                    f"import has failed with {type(error).__name__}: {error}"
                )

    def _import(self, name: str, *, rewinds: bool) -> BaseException | None:
        with self._keeping_state(name, rewinds=rewinds):
            try:
                import_module(name)
            except (Exception, SystemExit) as error:
                return error
        return None

    def _apply_settings(self, name: str) -> list[str]:
        """Apply a library's settings, and describe each failure."""
        try:
            values = self._settings[name] = unpickling.loads(self.imports.settings[name])
        except Exception as error:
            self._settings[name] = {}
            return [f"the settings of {name} cannot be unpickled in the workers: {error}"]
        # The script may have imported the library only after the initializer has configured it here.
        kept = self._own_settings.not_overruled(name, values) if name in settings.LIBRARIES else ()
        return settings.write(name, {key: each for key, each in values.items() if key not in kept})

    @contextmanager
    def _keeping_state(self, module: str, *, rewinds: bool, kept: Sequence[str] = ()) -> Iterator[None]:
        """Undo what an import in the block does to the state that has been applied, which includes its effects.

        With `rewinds`, the import does not see the script's changes, except for those to the `kept` libraries.
        """
        before = {name: settings.read_library(name, keys) for name, keys in self._settings.items()}
        variables = {name: os.environ[name] for name in self._records.hints.variables if name in os.environ}
        chosen = self._of_initializer.union(self._records.hints.settings) if rewinds else set()
        of_process = {key: each for key, each in settings.changed().items() if key in chosen} if chosen else {}
        with self._state.import_effects.undone(module, rewinds=rewinds, kept=kept):
            yield
        settings.apply(each for key, each in of_process.items() if key not in settings.changed())
        os.environ.update(variables)
        for name in self._settings:  # A library that the block has imported gets the script's settings again.
            settings.write(name, before.get(name, self._settings[name]))

    @contextmanager
    def _importing(self, name: str) -> Iterator[bool]:
        if self._is_importing_script:
            yield False
            return
        is_outermost, may_raise = not self._user_imports, self.is_in_call and not differences.remaining()
        with import_draws.set_apart():
            is_replaced = name not in self._failures and self._enters_cycle(name)
            with nullcontext() if is_replaced else self._as_in_script(name):
                yield is_replaced
        # Other settings wait for `catch_up`, because the rest of their package may not be imported yet.
        if name in settings.LIBRARIES and name in self.imports.settings and name not in self._settings:
            for text in self._apply_settings(name):
                differences.note(text)
        # The comparison waits for the user's other imports, which may still fill this module's registries.
        if is_outermost:
            self._module_count = 0
            self.catch_up(just_imported=name)
            if may_raise and (error := differences.error()):
                raise self._failures.setdefault(name, error) if name in self._code.modules else error

    def _enters_cycle(self, name: str) -> bool:
        """Start a circular import where the script started it. Return whether that has imported this module too.

        If `app` imports `models` at its end, and that has `from app import db`, the import must start at `app`.
        """
        starts = [each for each in self.imports.late.get(START + name, [()])[0] if each not in sys.modules]
        if not starts or is_complete(name):
            return False
        if any(starts[0].startswith(f"{each}.") for each in being_imported() - {self._just_imported}):
            return False  # A package runs before its modules in any process, so this is the script's order already.
        unexecuted = sys.modules.pop(name)
        try:
            import_module(starts[0])
        except Exception, SystemExit:  # The module either catches this error too, or fails with it.
            sys.modules[name] = unexecuted
        return sys.modules.setdefault(name, unexecuted) is not unexecuted

    @contextmanager
    def _as_in_script(self, name: str) -> Iterator[None]:
        """Execute a module in the block, in the state that it may have found in the script."""
        if name in self._failures:
            raise self._failures[name]
        is_outermost, late = not self._user_imports, self.imports.late.get(name)
        with ExitStack() as stack:
            if self.loggers.is_protecting and self._precedes_first_call(name):
                stack.enter_context(self.loggers.kept())
            if name in self._code.modules:
                stack.enter_context(self.working())
                if is_outermost:
                    kept = self.imports.late.get(KEPT + name, [()])[0]
                    stack.enter_context(self._keeping_state(name, rewinds=late is None, kept=kept))
                    for each in self.imports.late.get(FIRST + name, [()])[0]:
                        with suppress(Exception, SystemExit):  # `_repeat_imports` reports this.
                            import_module(each)
            if late and name not in self._repeated:
                self._prepare_late_import(*late)
            try:
                yield
            except (Exception, SystemExit) as error:
                self._failures.update({name: error} if name in self._code.modules else {})
                raise

    def _prepare_late_import(self, earlier: Sequence[str], used: frozenset[str]) -> None:
        """Set the globals that the script may have changed before it imported a module that reads them."""
        changed = {name: steps for name in earlier if (steps := self._records.data_among(name, used))}
        for name in earlier if changed else ():
            with suppress(Exception):
                import_module(name)
        for name in filter(is_complete, changed):
            self._state.assign_early(name, changed[name])


def _may_be_users(name: str) -> bool:
    return not is_library(top := name.partition(".")[0]) and top != "tasksprint"


def install(modules: Mapping[str, Module], archives: Sequence[Archive], imports: Imports) -> None:
    """Make the caller's modules importable in a job that does not use an Executor, such as MapReduce.

    Do nothing in the caller's own process, which has all of the modules.
    """
    if code := user_code.install(modules, archives):
        imported = ImportedModules(code, ScriptLoggers(), is_local=False, has_calls=False)
        imported.apply(imports, bytes)
        imported.catch_up()
        imported.is_in_call = imports.is_strict  # The program imports its modules later.
