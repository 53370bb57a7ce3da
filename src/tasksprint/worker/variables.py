"""Gives a worker its script's variables, and refuses to tell the user's code that a withheld one is unset.

`executor.caller_code.variables` has the rules. Only a request by name can be refused: a lookup in `os.environ`, or a
command line. A library, another program, and code that copies the environment see the worker's own variables.
"""

import json
import os
import posix
import subprocess
import sys
import time
import zlib
from binascii import a2b_base64, b2a_base64
from collections.abc import Container, Mapping, Sequence
from functools import wraps
from typing import Any, NoReturn

from tasksprint.basics.refusals import refusal
from tasksprint.pickling import call_inputs
from tasksprint.worker.asked_variables import CHECKSUM_BYTES, asker, is_users_module
from tasksprint.worker.asked_variables import checksum_of as checksum

IN_JOB = "TASKSPRINT_SCRIPT_VARIABLES"
_Environ: Any = type(os.environ)


class _Refusals:
    def __init__(self) -> None:
        self.unsent: set[bytes] = set()
        self.latest = ""  # The error of the running call, which it may have caught.
        # Whether a call has returned after such an error. The process may have kept a wrong default since then.
        self.is_tainted = False
        self.is_exec = False  # Whether `tasksprint exec` runs the script.


_refusals = _Refusals()


def apply(
    sent: Mapping[str, str | None] | int, unsent: bytes, of_shell: Container[str] = (), is_exec: bool = False
) -> None:
    """Apply the script's `Variables`. Legacy: a number is that of the upload with the values."""
    values = call_inputs.result(sent)[0] if isinstance(sent, int) else sent
    for name, value in values.items():
        if name in of_shell and name in os.environ:
            continue
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value
    _refusals.is_exec = is_exec
    time.tzset()
    wanted = {unsent[start : start + CHECKSUM_BYTES] for start in range(0, len(unsent), CHECKSUM_BYTES)}
    _refusals.unsent = wanted - set(map(checksum, os.environb))
    if _refusals.unsent:
        _check_lookups()
        _check_commands()


def packed(sent: Mapping[str, str | None], unsent: bytes, of_shell: Sequence[str]) -> str:
    """Return the value of IN_JOB that stands for these arguments of `apply`."""
    return b2a_base64(zlib.compress(json.dumps([sent, unsent.hex(), of_shell]).encode()), newline=False).decode()


def apply_in_job() -> None:
    """Like `apply`, for the programs of a MapReduce job. The script loads the job's file too, but lacks IN_JOB."""
    if text := os.environ.pop(IN_JOB, ""):
        sent, unsent, of_shell = json.loads(zlib.decompress(a2b_base64(text)))
        apply(sent, bytes.fromhex(unsent), of_shell)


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
            if checksum(os.fsencode(name)) not in _refusals.unsent or not is_users_module(asker(sys._getframe(1))):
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
    if not (are_texts and is_users_module(asker(sys._getframe(2)))):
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
    option = f"--env {name}" if _refusals.is_exec else f"Executor(environment={{{name!r}: os.environ[{name!r}]}})"
    _refusals.latest = (
        f"the script has the environment variable {name}, and the worker on {os.uname().nodename} does not. "
        f"Credentials, places of software and a guest's variables are sent only if you name them: pass {option}"
    )
    raise refusal(_refusals.latest)  # A KeyError would make the user's code take its default.
