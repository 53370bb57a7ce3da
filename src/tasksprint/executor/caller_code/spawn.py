"""The script's side of `Executor(state="spawn")`: it sends the script's code, and none of its values."""

import io
import os
import sys
from collections.abc import Callable, Iterable, Sequence
from types import CodeType
from typing import NamedTuple

from tasksprint.executor.caller_code import main_module
from tasksprint.executor.caller_code.archives import Store
from tasksprint.executor.caller_code.imported_code import code_of_file, file_of, top_level
from tasksprint.executor.caller_code.sender import Checked, ContextPart, GlobalsTable, installing_source
from tasksprint.executor.caller_code.user_modules import UserModules
from tasksprint.executor.pickling.pickles import Arrays, Pickled, Pickler, pickled
from tasksprint.pickling import bytecode, stored_code
from tasksprint.pickling.module_locations import SPAWNED, may_be_user_module
from tasksprint.worker.caller_code.guard import UNGUARDED
from tasksprint.worker.caller_code.spawn import SpawnedScript, install

NO_FILE = (
    'with state="spawn", each worker imports the script, but a notebook or an interactive session has no script: '
    "run the code as a file, or leave out `state`"
)
_NO_GLOBALS = GlobalsTable()


class Script(NamedTuple):
    code: bytes  # See `SpawnedScript`.
    top_level: CodeType  # It is part of every cache key.
    modules: set[str]  # The user modules that its import may need.


def read_script() -> Script:
    """Return the script as it was started. Raise RuntimeError if a worker cannot import it.

    This recognizes only a script that has no guard at all. A worker finds any other unguarded Executor.
    """
    main = sys.modules["__main__"]
    frame, file = top_level(main), file_of(main)
    if "get_ipython" in vars(main) or not file or file.startswith("<"):
        raise RuntimeError(NO_FILE)
    code = frame.f_code if frame and frame.f_code.co_filename == file else code_of_file(main, file)
    package = vars(main).get("__package__") or ""
    if any("'__main__'" in repr(each.co_consts) for each in bytecode.nested(code)):
        modules = set(filter(may_be_user_module, {*bytecode.imports(code, package), *filter(None, [package])}))
        return Script(stored_code.dumps(code), code, modules)
    if os.path.basename(file) == "__main__.py":  # Such a file needs no guard, because `spawn` never imports one.
        return Script(b"", code, set())
    raise RuntimeError(UNGUARDED)


class SpawnSender:
    """Implements `sender.StateSender`."""

    sends_settings = sends_loggers = False
    method_pickler = Pickler

    def __init__(self, script: Script, modules: UserModules) -> None:
        self._script, self._modules = script, modules
        sys.modules[SPAWNED] = sys.modules["__main__"]  # This is the module of the script's classes in a worker.

    def look_for_changes(self) -> None:
        pass

    def configured_libraries(self) -> dict[str, Sequence[str] | None]:
        return {"": None}  # It stands for all.

    def for_initializer(self, initializer: object, made: Pickled) -> GlobalsTable:
        return _NO_GLOBALS

    def for_call[Context](
        self, pickles: list[Pickled], checked: Checked, context_for: Callable[[set[str]], Context]
    ) -> tuple[GlobalsTable, set[str], Context]:
        modules = set[str]().union(*[each.modules for each in pickles])
        return _NO_GLOBALS, modules, context_for(modules)

    def for_key(self, made: Pickled, checked: Checked) -> GlobalsTable:
        return _NO_GLOBALS

    def update(self, modules: set[str]) -> bool:
        return self._modules.update(modules | self._script.modules)

    def for_context(self, store: Store, *, has_loggers: bool) -> ContextPart:
        return ContextPart(SpawnedScript(self._script.code))

    def for_job(self, value: object, what: str) -> tuple[str, Pickled]:
        made, modules = pickled(value, None, lambda: what, pickler=_NamingPickler), UserModules()
        modules.update(made.modules | self._script.modules)
        process = main_module.attributes(), sys.argv, os.getcwd()
        return installing_source(install, modules, self._script.code, *process), made

    def redefined(self, names: Iterable[str], checked: Checked) -> list[str]:
        return []


class _NamingPickler(Pickler):
    """Refers to the script's functions and globals by name, although the pickle belongs to no Executor."""

    def __init__(self, stream: io.BytesIO, made: Pickled, owner: None, arrays: Arrays) -> None:
        super().__init__(stream, made, owner, arrays)
        self._main = sys.modules["__main__"]
