"""Turns the script's variables, as they are at an Executor's first call, into the parts of a worker's setup."""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Protocol

from tasksprint.basics import process_role
from tasksprint.executor.caller_code import variables
from tasksprint.executor.caller_code.variable_kinds import is_fixed
from tasksprint.programs.site_variables import ScriptVariables
from tasksprint.worker import later_variables
from tasksprint.worker import variables as worker_variables
from tasksprint.worker.asked_variables import checksum_of
from tasksprint.worker.settings import ProcessSetting

# An interpreter reads these only when it starts, and they can change a result.
OF_INTERPRETER = (
    "PYTHONHASHSEED", "PYTHONOPTIMIZE", "PYTHONUTF8", "PYTHONIOENCODING", "PYTHONINTMAXSTRDIGITS", "PYTHONDEVMODE",
    "PYTHONWARNINGS", "PYTHON_LAZY_IMPORTS", "PYTHON_CONTEXT_AWARE_WARNINGS", "PYTHON_THREAD_INHERIT_CONTEXT",
)  # fmt: skip


class Destination(Protocol):
    """The cluster that gets the variables."""

    is_local: bool
    is_temporary: bool
    variables: ScriptVariables | None  # It is set if the script has started the cluster, and that is not local.

    @property
    def is_guest(self) -> bool: ...


class SentVariables:
    def __init__(self, given: Mapping[str, str], at_opening: Mapping[str, str], cluster: Destination) -> None:
        """`given` is `environment=`. The workers of a local cluster have inherited `at_opening`."""
        self._is_kept, now = not cluster.is_temporary, dict(os.environ)
        self._now = {name: value for name, value in now.items() if name not in given}
        self._sent: dict[str, str | None] = {}
        self._later: dict[str, tuple[str | None, str | None]] = {}
        self._withheld: list[str] = []
        self.from_start: dict[str, str | None]  # What a worker restarts for, unless it has these values.
        self.of_shell: list[str] = []  # The names whose values give way to the machine's.
        if cluster.is_local:
            self.from_start = {name: now.get(name) for name, _ in at_opening.items() ^ now.items()} | dict(given)
            self._seen = {name for name in now if not name.startswith("TASKSPRINT_")}  # The daemons set their own.
            return
        assigned, of_shell, self._withheld = variables.divided(
            variables.at_start(), now, given, is_guest=cluster.is_guest
        )
        if process_role.is_exec and "PYTHONHASHSEED" in self._withheld:  # Even a guest's pool may fork.
            self._withheld.remove("PYTHONHASHSEED")
            of_shell["PYTHONHASHSEED"] = now["PYTHONHASHSEED"]
        self._seen = {"TZ", *assigned, *of_shell}
        if (inherited := cluster.variables) is not None:
            changes = {name: each for name, each in inherited.changes().items() if name not in given}
            self._later = {name: each for name, each in changes.items() if is_fixed(name, each[1])}
            assigned |= {name: value for name, (_, value) in changes.items() if name not in self._later}
            self._seen |= {*inherited.first, *changes}
        self._sent, self.of_shell = of_shell | assigned, [name for name in of_shell if name not in assigned]
        self.from_start = {**{name: it for name in OF_INTERPRETER if (it := self._sent.get(name))}, **given}

    def settings(
        self, secret: Callable[[Mapping[str, str | None]], Any], hide: Callable[[Any], int]
    ) -> Iterator[ProcessSetting]:
        """Yield what a worker calls before anything of the user's. The two functions send values as `Contexts` does."""
        if self._later:
            yield later_variables.__name__, "apply", (hide(self._later),), {}
        if self._sent or self._withheld:
            more = _checksums(self._withheld), self.of_shell, process_role.is_exec
            yield worker_variables.__name__, "apply", (secret(self._sent), *more), {}

    def for_job(self, room: int) -> str:
        """Return the value of `worker.variables.IN_JOB`. If that exceeds `room`, the longest values are withheld."""
        sent, withheld = dict(sorted(self._sent.items(), key=lambda each: len(each[1] or ""))), list(self._withheld)
        while len(text := worker_variables.packed(sent, _checksums(withheld), self.of_shell)) > room and sent:
            withheld.append(sent.popitem()[0])
        return text

    def describe(self) -> dict[bytes, bytes]:
        """Return the description for the result cache, whose keys already cover `environment=`."""
        from tasksprint.executor.caller_code import variable_digests

        first, seen = variables.at_start(), {name: it for name, it in self._now.items() if name in self._seen}
        assigned = {name for name, value in seen.items() if value != first.get(name)}
        return variable_digests.describe(dict.fromkeys(self._withheld) | seen, assigned, is_kept=self._is_kept)


def _checksums(names: Iterable[str]) -> bytes:
    return b"".join(checksum_of(os.fsencode(name)) for name in names)
