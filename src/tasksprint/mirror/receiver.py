"""The entry point in a worker: the mirror's implementation of `worker.caller_code.receiver.StateReceiver`.

A worker first tries to do with copies. If a call needs more, and has brought a guarded script, the worker leaves a
mark on its machine and restarts. The new process imports the script before anything else. Whatever still differs after
that import and the initializer makes the call raise.
"""

import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import Any

from tasksprint.basics import refusals
from tasksprint.mirror import differences
from tasksprint.mirror.copies.resets import Resets
from tasksprint.mirror.copies.script import Script
from tasksprint.mirror.copies.script_classes import ScriptClasses
from tasksprint.mirror.copies.tables import CHANGES, DIFFERENCES
from tasksprint.mirror.imports.description import Imports
from tasksprint.mirror.imports.imported_modules import ImportedModules
from tasksprint.mirror.script_import.taken_globals import Source
from tasksprint.pickling import bytecode, call_inputs, notices, stored_code, unsendable
from tasksprint.pickling.by_value import UnpicklableType
from tasksprint.sdk import seeding
from tasksprint.worker import settings
from tasksprint.worker.caller_code.receiver import Host, StateReceiver


def create(host: Host) -> StateReceiver:
    return MirrorReceiver(host)


class MirrorReceiver:
    def __init__(self, host: Host) -> None:
        self._host, self._imported = host, ImportedModules(host.code, host.loggers, is_local=host.is_local)
        host.code.is_mirrored = True
        self.main = Script(call_inputs.raw, self._imported.value, ScriptClasses(self._imported.defining_class))
        unsendable.find_original = self.main.imported.original
        self._resets = Resets(self.main) if host.resets_globals else None
        self._changes = b""  # The digest of the script's changes to modules that are in effect.
        self.has_changes = False
        self._is_new = True  # Whether none of the user's code has run yet.
        self._mark = Path(host.code.folder, f"imports-script-{host.caller}")

    def is_outdated(self, part: object) -> bool:
        return isinstance(part, Imports) and part.generation != self._imported.imports.generation

    def apply(self, part: object, read: Callable[[int], bytes]) -> None:
        if isinstance(part, Imports):
            self._imported.apply(part, read)

    def start(self) -> None:
        pass

    def reset(self) -> bool:
        return self._resets is not None and self._resets.reset()

    def load_table(self, needed: Mapping[str, Any], offered: Mapping[str, Any] | None) -> None:
        self.main.offer(offered or {})
        self.main.hashes.restrict("")  # The imports of modules may hash texts.
        source = self.main.source()
        if source and self._is_new and (source.is_needed or self._mark.exists()):
            self._import_script(source)
        elif source and source.is_needed:
            self._restart_for_script()
        with self._running_users_code():
            self.has_changes = True  # The next call must replace this table, even if loading it fails.
            changes = needed.get(CHANGES)
            if (digest := changes.digest if changes else b"") != self._changes:
                records = self.main.open(changes).load() if changes else {}
                self._imported.change(records, is_frozen=self.main.is_frozen)
                self._changes = digest
            self._imported.catch_up()
            self.main.update(needed)
            self._imported.catch_up()
        for text, name in self.main.open(needed[DIFFERENCES]).load() if DIFFERENCES in needed else ():
            if not name:
                raise refusals.refusal(text)
            if type(value := vars(self.main.module).get(name)) is unsendable.Unsendable:
                raise refusals.marked(UnpicklableType(f"{unsendable.message_of(value)}. {unsendable.REMEDY}"))
        self.main.restrict_hashes()
        self.has_changes = bool(digest or source or self.main.hashed().names)

    def _import_script(self, source: Source) -> None:
        """Undo the script's effects on the process, whose settings include them and the script's later changes."""
        self._is_new, restore_generators = False, seeding.save_states()
        with self._imported.working():
            code = stored_code.loads(source.code)  # This may delete files, which the import must not.
        may_hash = self.main.hashed().names or "hash" in bytecode.names_in(code)
        hashes = self.main.hashes.importing_script() if may_hash else nullcontext()
        around = self._host.code.around_import(is_mirrored=True)
        try:
            with self._imported.importing_script(), settings.preserved(), around, hashes:
                self.main.imported.run(source, code)
        except (Exception, SystemExit) as error:
            if stored_code.is_foreign(source.code):  # The change of Python may be the cause, so the call waits.
                raise ImportError(f"a worker cannot import the script: {error}") from error
            cause = str(error) if refusals.is_marked(error) else f"{type(error).__name__}: {error}"
            differences.note(f"copies are not enough for this call, and a worker cannot import the script: {cause}")
            if refused := self.refusal():
                raise refused from error
        self._host.reseed()  # This is for the generators that the script has imported first.
        restore_generators()

    def _restart_for_script(self) -> None:
        """Run the task again in a process that imports the script. Return if that is impossible or would not help."""
        if not self.main.imported.has_run and not self.main.is_frozen and self.main.source():
            os.makedirs(self._mark.parent, exist_ok=True)
            self._mark.touch()
            with self._imported.working():  # The restart's own imports must not run the user's modules.
                self._host.restart()

    @contextmanager
    def _running_users_code(self) -> Iterator[None]:
        self._is_new = self._imported.is_in_call = False
        try:
            yield
        except MemoryError, call_inputs.InputFailed:
            raise
        except Exception, SystemExit:
            self._restart_for_script()
            raise

    @contextmanager
    def loading(self) -> Iterator[None]:
        with self._running_users_code():
            self._imported.compare_builtins()
            yield
            self._imported.catch_up()
            self._imported.import_configured(self.main.module)

    def initializing(self) -> AbstractContextManager[None]:
        return self._imported.initializing()

    def initialize(self, initializer: Callable[..., object], arguments: tuple[Any, ...]) -> None:
        for_resets = self._resets.initializing() if self._resets else nullcontext()
        try:
            with for_resets, seeding.users_seeds, self.main.initializer_stores.recording(initializer):
                initializer(*arguments)
        except Exception:
            if differences.remaining():
                self._restart_for_script()
            raise

    def refusal(self) -> Exception | None:
        self._imported.is_in_call = self._imported.imports.is_strict
        if (error := differences.error()) is None:
            return None
        if not self._imported.imports.is_strict:
            for text in differences.remaining():  # Legacy: the stored call of an earlier release must give its result.
                notices.warn(text)
            differences.clear()
            return None
        self._restart_for_script()
        return error

    def check_return(self) -> None:
        self.main.watched.check()
        self._imported.files.check()
        caught = unsendable.take_error() or self.main.hashes.take_error()
        if self._imported.imports.is_strict and (error := caught or differences.error()):
            raise refusals.marked(error)

    def advice(self, error: BaseException) -> str:
        unsendable.take_error()
        self.main.hashes.take_error()
        return ""

    def freeze(self) -> None:
        self.main.is_frozen = True
