"""A job's environment variables, which may be credentials. They travel in its commands, as `env NAME=VALUE ...`.

No process gets such a command line: `programs.command_variables` takes the values out first.
"""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any

HIDDEN = "(hidden)"


def with_variables(command: Sequence[str], assignments: Sequence[str]) -> list[str]:
    """Return a command that sets these variables, each given as NAME=VALUE."""
    return ["env", *assignments, *command] if assignments else list(command)


def hidden(command: Sequence[str]) -> list[str]:
    """Return a command without the values of its variables. Other programs may be wrapped around `env`."""
    words, is_assignment = [], False
    for word in command:
        name, sign, _ = word.partition("=")
        words.append(f"{name}={HIDDEN}" if is_assignment and sign else word)
        is_assignment = word == "env" or (is_assignment and bool(sign))
    return words


def has_variables(command: Sequence[str]) -> bool:
    """Return whether a command sets variables, even if their values are hidden."""
    return any(word == "env" and "=" in after for word, after in pairwise(command))


def hidden_in_status(status: Mapping[str, Any]) -> dict[str, Any]:
    """Return a job's status without the values of its variables."""
    return {key: hidden(value) if key in ("scheduler", "node") else value for key, value in status.items()}
