"""Decides which of the script's environment variables its calls get on a cluster. `worker.variables` applies them.

A call gets the script's variables, except for these. `variable_kinds` has the lists.

1. Those that describe the machine stay the machine's. Unless they are search paths, GPUs or thread limits, the script
   can still set them itself.
2. The shell's value gives way to one that the machine has, as from `--pass-env` or from its login.
3. A credential of the shell is withheld. The worker learns only a checksum of its name, so that it can refuse a call
   that asks for it.
4. A guest withholds all of the shell's values, and those of rule 1 that the script has set.
"""

import os
from collections.abc import Container, Mapping
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from tasksprint.executor.caller_code import variable_kinds as kinds

_AT_IMPORT = dict(os.environ)


class Variables(NamedTuple):
    assigned: dict[str, str | None]  # What the script has set, changed or deleted. None stands for a deleted one.
    of_shell: dict[str, str]
    withheld: list[str]


def divided(first: Mapping[str, str], now: Mapping[str, str], given: Container[str], *, is_guest: bool) -> Variables:
    """Sort the variables of a script that was started with `first`, except those `given` in `environment=`."""
    found = Variables({}, {}, [])
    for name in sorted(first.keys() | now.keys()):
        value = now.get(name)
        if name in given or kinds.is_fixed(name, value):
            continue
        if value == first.get(name):
            _add_of_shell(found, name, now[name], is_guest=is_guest)
        elif not kinds.is_bound(name) or not (is_guest or kinds.is_in_environment(value)):
            found.assigned[name] = value
        elif is_guest and value is not None:
            found.withheld.append(name)
    return found


def _add_of_shell(found: Variables, name: str, value: str, *, is_guest: bool) -> None:
    is_setting = kinds.is_setting(name, value)
    if not is_setting and (kinds.is_among(name, kinds.OF_MACHINE) or (is_guest and name not in kinds.DECISIVE)):
        return
    is_place = kinds.is_among(name, kinds.OF_SOFTWARE) or kinds.is_in_environment(value)
    if is_guest or is_place or kinds.is_credential(name, value):
        found.withheld.append(name)
    else:
        found.of_shell[name] = value


@cache
def at_start() -> Mapping[str, str]:
    """Return the variables with which this process was started. See proc_pid_environ(5).

    Without that file, or if a new process title has overwritten it, what was set before this module was imported counts
    as the shell's. That errs on the side of sending less.
    """
    with suppress(OSError), open("/proc/self/environ", "rb") as file:
        *entries, rest = map(os.fsdecode, file.read().split(b"\0"))
        if entries and not rest and all("=" in each for each in entries):
            return {name: value for name, _, value in (each.partition("=") for each in reversed(entries))}
    return _AT_IMPORT
