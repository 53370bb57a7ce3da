"""The state of the script that has sent a call under a name, for the later script that gets the call's report.

A report names variables, packages, modules and programs, and the sender cannot know which. Describing every installed
package would take too long. So the sender stores its variables and the time, and a later script describes the rest
itself, if those files have not been touched since.
"""

import os
import shutil
import sys
from collections.abc import Iterator, Mapping
from time import time_ns
from typing import Any, NamedTuple

from tasksprint.executor.resume.file_states import current_stamp_of
from tasksprint.executor.resume.process_state import ProcessState
from tasksprint.pickling.module_locations import Location, location_of
from tasksprint.trees.scope import BYTECODE
from tasksprint.worker.asked_variables import EVERY
from tasksprint.worker.packages import distributions
from tasksprint.worker.uses.facts import MODULE, PROGRAM, TICK_NS, UNKNOWN, VARIABLE, Fact


class Sender(NamedTuple):
    """An Executor at its first call. It is stored as a dictionary."""

    began_ns: int
    variables: dict[str, bytes]  # A digest of each value.
    counted: dict[str, bytes]  # Those that count although the user's own code has not asked for them.
    program_path: str
    module_path: list[str]
    argv: list[str]
    installed: list[str]
    required: list[str]
    settings: Mapping[str, bytes]
    sent: Any  # See `Dependencies`.


def of_this_script(given: Mapping[str, str], required: list[str], settings: Mapping[str, bytes], sent: Any) -> Sender:
    """It takes the arguments of `ProcessState`, and that of `Dependencies`."""
    began_ns, process, variables = time_ns() - TICK_NS, ProcessState(given, required, settings), {**os.environ, **given}
    digests = {name: process.completed((VARIABLE, os.fsencode(name), True))[2][1] for name in variables}
    counted = process.completed((VARIABLE, EVERY, False))[2][1]
    paths, installed = (variables.get("PATH", os.defpath), _module_path()), sorted(distributions.installed())
    return Sender(began_ns, digests, counted, *paths, sys.argv[1:], installed, required, settings, sent)


class SenderState(ProcessState):
    """Completes facts as the sender would have. One for which that is impossible never holds."""

    def __init__(self, sender: Sender) -> None:
        super().__init__({"PATH": sender.program_path}, sender.required, sender.settings)
        self._sender, self._untouched = sender, dict[tuple[int, bytes], bool]()

    def completed(self, fact: Fact) -> Fact:
        (kind, name, told), sender, shown = fact, self._sender, os.fsdecode(fact[1])
        if kind == VARIABLE:
            values = sender.variables if told else sender.counted
            if name.endswith(EVERY):
                return kind, name, (told, {key: it for key, it in values.items() if key.startswith(shown[:-1])})
            return kind, name, (told, values.get(shown))
        has_digest = kind == MODULE and told[1] is not None  # The file is then compared with what the worker has seen.
        if not has_digest and (kind, name) not in self._untouched:
            self._untouched[kind, name] = self._is_untouched(kind, shown)
        if not (has_digest or self._untouched[kind, name]):
            what = {MODULE: "module", PROGRAM: "program"}.get(kind, "package")
            return UNKNOWN, os.fsencode(f"the {what} {os.path.basename(shown)} has changed"), None
        told, state = super().completed(fact)[2]
        if kind == MODULE and state is not None and state[-1] is not None:  # The module's code reaches `sys.argv`.
            state = *state[:-1], sender.argv
        return kind, name, (told, state)

    def _is_untouched(self, kind: int, name: str) -> bool:
        sender = self._sender
        if kind == PROGRAM:
            program = shutil.which(os.path.basename(name), path=sender.program_path)
            return program is None or self._is_older(program)
        if _module_path() != sender.module_path:
            return False
        if (place := location_of(name)) is None:  # It was missing then too, unless it has been uninstalled.
            return set(sender.installed) <= distributions.installed().keys()
        return all(map(self._is_older, [place.file] if kind == MODULE else _files_of(place)))

    def _is_older(self, path: str) -> bool:
        return (stamp := current_stamp_of(os.fsencode(path))) is not None and stamp.changed_ns < self._sender.began_ns


def _module_path() -> list[str]:
    return [os.path.realpath(each) for each in sys.path if isinstance(each, str)]


def _files_of(place: Location) -> Iterator[str]:
    yield from filter(None, [place.file])
    for top in place.folders or ():
        for folder, inner, names in os.walk(top):
            inner[:] = [each for each in inner if each != BYTECODE]
            yield from (os.path.join(folder, each) for each in names)
