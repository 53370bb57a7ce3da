"""The worker's side of `Executor(state="spawn")`: it imports the script once, and gets nothing else of its state.

See "The spawn and forkserver start methods" in https://docs.python.org/3/library/multiprocessing.html. The script's
code comes with the context, so its file need not exist on this machine.
"""

import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, chdir, nullcontext, suppress
from types import ModuleType
from typing import Any, NamedTuple

from tasksprint.pickling import stored_code
from tasksprint.pickling.module_locations import SCRIPT_NAMES, SPAWNED
from tasksprint.sdk import seeding
from tasksprint.worker.caller_code import guard, user_code
from tasksprint.worker.caller_code.main import install_main, name_in

_NOT_IMPORTED = (
    'With state="spawn", calls see only what an import of the script defines. Move the definition out of '
    '`if __name__ == "__main__":`, pass the value as an argument, or set it in the initializer.\n'
)


class SpawnedScript(NamedTuple):
    """The value of `Context.imports`. This is part of stored calls."""

    code: bytes  # The script's `stored_code`, or `b""` if it must not be imported.
    unused: bool = False  # Legacy: the stored calls of release 0.6 have this field.


class ImportedMain:
    """The `Main` that an import of the script fills."""

    def __init__(self) -> None:
        self.module = ModuleType("__main__")

    def value(self, name: str) -> Any:
        return getattr(self.module, name)

    def has(self, value: Any) -> bool:
        return False

    def has_imported(self, value: Any) -> bool:
        return bool(name_in(self.module, value))

    def fallback(self, value: Any) -> bytes:
        return b""

    def explain(self, error: BaseException) -> None:
        pass

    def run(self, code: bytes) -> None:
        self.module.__name__, guard.is_importing = SPAWNED, True
        try:
            exec(stored_code.loads(code) if code else "", vars(self.module))
        finally:
            guard.is_importing = False


class SpawnReceiver:
    """Implements `receiver.StateReceiver`."""

    has_changes = False

    def __init__(self) -> None:
        self.main, self._code = ImportedMain(), b""

    def is_outdated(self, part: object) -> bool:
        return False

    def apply(self, part: object, read: Callable[[int], bytes]) -> None:
        if isinstance(part, SpawnedScript):
            self._code = part.code

    def start(self) -> None:
        self.main.run(self._code)

    def reset(self) -> bool:
        return False

    def load_table(self, needed: Mapping[str, Any], offered: Mapping[str, Any] | None) -> None:
        pass

    def loading(self) -> AbstractContextManager[None]:
        return nullcontext()

    initializing = loading

    def initialize(self, initializer: Callable[..., object], arguments: tuple[Any, ...]) -> None:
        with seeding.users_seeds:
            initializer(*arguments)

    def refusal(self) -> None:
        pass

    check_return = freeze = refusal

    def advice(self, error: BaseException) -> str:
        is_of_script = type(error) is AttributeError and any(repr(name) in str(error) for name in SCRIPT_NAMES)
        is_missing = type(error) is NameError or is_of_script
        return _NOT_IMPORTED if is_missing and self._code else ""


def install(
    modules: Mapping[str, user_code.Module],
    archives: Sequence[user_code.Archive],
    code: bytes,
    attributes: Mapping[str, Any],
    argv: Sequence[str],
    folder: str,
) -> None:
    """Import the script in a program of a MapReduce job. Do nothing in a process that already has it."""
    if vars(sys.modules["__main__"]).get("__file__", "") == attributes.get("__file__"):
        return
    user_code.install(modules, archives)
    install_main(main := ImportedMain(), attributes)
    sys.argv[:] = argv
    with ExitStack() as stack:
        with suppress(OSError):  # This machine may lack the script's working directory.
            stack.enter_context(chdir(folder))
        main.run(code)
