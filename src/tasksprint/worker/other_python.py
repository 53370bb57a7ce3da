"""Runs the stored calls of an earlier Python, and lets them wait if that is impossible here.

Such a call may lack a package, or the source of one of its functions. That is no outcome of the call: it can still run
once the user has installed the package, or on its own Python.
"""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tasksprint.basics import refusals
from tasksprint.pickling import call_inputs, translation
from tasksprint.pickling.translation import PYTHON
from tasksprint.sdk.faults import TaskFailed, describe_error
from tasksprint.sdk.machine_faults import Unfit, UnfitForNow
from tasksprint.sdk.task_context import TaskContext
from tasksprint.worker.letters import sending

SCRIPT_PATIENCE_S = 10.0  # How long a worker waits for a script that may not be there.


class OtherPython:
    def __init__(self, work: TaskContext, folder: Path) -> None:
        """`folder` keeps the sources that are found for the code of earlier releases."""
        self._work = work
        self._is_foreign = False  # Whether the running task comes from another Python,
        self._has_foreign_code = False  # and whether this process has been set up by one.
        self._unproved = ""  # Why a source was not found while the task was being loaded.
        self._is_script_absent = False
        self.has_declined = False  # If so, the process has stubs, and must not run another task.
        translation.recovery = translation.Recovery(lambda: folder, self._ask_script, self._on_unproved)

    def begin(self, python: str, *, is_stored: bool) -> None:
        """Begin a task that this version of Python has submitted. Raises UnfitForNow."""
        self._is_foreign, self._unproved = python != PYTHON, ""
        translation.refusals.clear()
        if self._is_foreign and not (is_stored and _number(python) < _number(PYTHON)):
            raise UnfitForNow(
                f"the caller runs Python {python}, but the node on {os.uname().nodename} runs Python "
                f"{PYTHON}: functions can be sent only between equal Python versions"
            )

    @property
    def applies(self) -> bool:
        return self._is_foreign or self._has_foreign_code

    @contextmanager
    def loading(self, *, is_setup: bool = False, may_lack_code: bool = False) -> Iterator[None]:
        """Load a part of the task in the block. Raise UnfitForNow if that fails, and another Python has stored it."""
        before = translation.translations
        try:
            try:
                yield
            finally:
                self._has_foreign_code |= is_setup and translation.translations != before
        except TaskFailed, UnfitForNow, MemoryError, call_inputs.InputFailed:
            raise
        except Exception as error:
            if self.applies:
                raise self._declined(error) from error
            raise
        if self._unproved and self.applies and not may_lack_code:  # The call would otherwise stop halfway.
            raise self._declined(self._unproved)
        self._unproved = ""

    def check_return(self) -> None:
        """Raise UnfitForNow if the call has used code that cannot run, even if it has caught the error."""
        if translation.refusals and self.applies:
            raise self._declined(translation.refusals[0])

    def on_raised(self, error: BaseException) -> None:
        """Decline the task if the change of Python may have caused its exception."""
        is_lacking = isinstance(error, ImportError | Unfit) or refusals.is_marked(error)
        if self.applies and (is_lacking or translation.refusals):
            self._work.note_error(self._declined(error))

    def _declined(self, cause: BaseException | str) -> UnfitForNow:
        self.has_declined = True
        if translation.refusals or isinstance(cause, str | UnfitForNow):
            return UnfitForNow(translation.refusals[0] if translation.refusals else str(cause))
        return UnfitForNow(f"an earlier Python has stored the call, and on Python {PYTHON}: {describe_error(cause)[0]}")

    def _on_unproved(self, reason: str) -> None:
        self._unproved = self._unproved or reason

    def _ask_script(self, request: bytes) -> bytes | None:
        if self._is_script_absent:
            return None
        answer = sending.ask_if_present(self._work.job_folder, sending.SOURCE, request, SCRIPT_PATIENCE_S)
        self._is_script_absent = answer is None
        return answer


def _number(python: str) -> list[int]:
    return list(map(int, python.split(".")))


def without_installation(path: Sequence[str]) -> Sequence[str]:
    """Return a script's `sys.path` without the standard library and packages of its Python, if that is another one."""
    found = next(filter(None, (re.search(r"/python(3)(\d+)t?\.zip$", each) for each in path)), None)
    if found is None or (version := ".".join(found.groups())) == PYTHON:
        return path
    installed = re.compile(rf"/python{re.escape(version)}t?(/|$)|/dist-packages$")
    return [each for each in path if each != found.string and not installed.search(each)]
