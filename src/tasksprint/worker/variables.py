"""Gives a worker the variables that its script has set, and refuses to tell the user's code that another is unset.

`executor.caller_code.variables` has the rules. Only a request by name can be refused: a lookup in `os.environ`, or a
command line. A library, another program, and code that copies the environment see the worker's own variables.
"""

import os
import posix
import subprocess
import sys
import time
import zlib
from collections.abc import Mapping
from functools import wraps
from types import FrameType
from typing import Any, NoReturn

from tasksprint.basics.refusals import refusal
from tasksprint.pickling import call_inputs
from tasksprint.pickling.module_locations import SCRIPT_NAMES, may_be_user_module

CHECKSUM_BYTES = 4
# The packages through which the user's code asks. `posixpath` has `expandvars`.
GO_BETWEENS = ("os", "collections", "_collections_abc", "posixpath", "subprocess", "asyncio")
# The modules that call the user's function, which may be `os.getenv` or `os.system` itself.
CALLERS = (
    "tasksprint.worker.calls", "tasksprint.worker.nested_calls", "tasksprint.worker.integrations.pool_functions",
    "tasksprint.executor.map.map_iterator", "joblib.parallel", "dask._task_spec",
)  # fmt: skip
_Environ: Any = type(os.environ)


class _Refusals:
    def __init__(self) -> None:
        self.unsent: set[bytes] = set()
        self.latest = ""  # The error of the running call, which it may have caught.
        # Whether a call has returned after such an error. The process may have kept a wrong default since then.
        self.is_tainted = False


_refusals = _Refusals()


def checksum(name: bytes) -> bytes:
    return zlib.crc32(name).to_bytes(CHECKSUM_BYTES)


def apply(assigned: Mapping[str, str | None] | int, unsent: bytes) -> None:
    """Apply the script's `Variables`. A number is that of the upload with the assigned ones."""
    values = call_inputs.result(assigned)[0] if isinstance(assigned, int) else assigned
    for name, value in values.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value
    time.tzset()
    wanted = {unsent[start : start + CHECKSUM_BYTES] for start in range(0, len(unsent), CHECKSUM_BYTES)}
    _refusals.unsent = wanted - set(map(checksum, os.environb))
    if _refusals.unsent:
        _check_lookups()
        _check_commands()


def check_return() -> None:
    """Raise the error that the running call has caught, if there is one."""
    if _refusals.latest:
        _refusals.is_tainted = True
        raise refusal(_refusals.latest)


def on_raised() -> None:
    if not _refusals.is_tainted:
        _refusals.latest = ""


def is_tainted() -> bool:
    return _refusals.is_tainted


def _check_lookups() -> None:
    """Patch the class of `os.environ` and `os.environb`. All of its other methods that take a name use these two."""
    get, delete = _Environ.__getitem__, _Environ.__delitem__

    def checked_get(environment: Any, name: Any) -> Any:
        try:
            return get(environment, name)
        except KeyError:
            if checksum(os.fsencode(name)) not in _refusals.unsent or not _is_asked_by_user(sys._getframe(1)):
                raise
        _refuse(os.fsdecode(name))

    def checked_delete(environment: Any, name: Any) -> None:
        if (key := checksum(os.fsencode(name))) in _refusals.unsent:
            _refusals.unsent.remove(key)
            environment[name] = name
        delete(environment, name)

    _Environ.__getitem__, _Environ.__delitem__ = checked_get, checked_delete


def _check_commands() -> None:
    """Patch the two ways to start a program. An audit hook would slow down every call."""
    system, start = os.system, subprocess.Popen.__init__

    @wraps(system)
    def checked_system(command: Any) -> int:
        _check_command(command, is_line=True, environment=None)
        return system(command)

    @wraps(start)
    def checked_start(process: Any, args: Any, *others: Any, **options: Any) -> None:
        _check_command(args, is_line=bool(options.get("shell")), environment=options.get("env"))
        start(process, args, *others, **options)

    os.system = posix.system = checked_system
    subprocess.Popen.__init__ = checked_start  # type: ignore[assignment, method-assign]


def _check_command(command: Any, *, is_line: bool, environment: Mapping[Any, Any] | None) -> None:
    words = command if isinstance(command, list | tuple) else [command]
    are_texts = words and all(isinstance(each, str | bytes | os.PathLike) for each in words)
    if not (are_texts and _is_asked_by_user(sys._getframe(2))):
        return
    from tasksprint.worker import command_lines

    words, own = list(map(os.fsdecode, words)), set(os.environ)
    given = own if environment is None else set(map(os.fsdecode, environment))
    if len(own & given) * 2 <= len(own):  # It is no copy of the environment, and would lack the variable in a pool too.
        return
    for name in command_lines.names_in_line(words[0]) if is_line else command_lines.names_in_words(words):
        if name not in given and checksum(os.fsencode(name)) in _refusals.unsent:
            _refuse(name)


def _refuse(name: str) -> NoReturn:
    _refusals.latest = (
        f"the script has the environment variable {name} from its shell, and the worker on {os.uname().nodename} "
        f"does not: pass it with Executor(environment={{{name!r}: os.environ[{name!r}]}})"
    )
    raise refusal(_refusals.latest)  # A KeyError would make the user's code take its default.


def _is_asked_by_user(frame: FrameType | None) -> bool:
    while frame is not None and str(frame.f_globals.get("__name__")).partition(".")[0] in GO_BETWEENS:
        frame = frame.f_back
    module = None if frame is None else frame.f_globals.get("__name__")
    return isinstance(module, str) and (module in (*SCRIPT_NAMES, *CALLERS) or may_be_user_module(module))
